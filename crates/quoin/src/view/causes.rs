//! The top of `quoin status`: what is wrong, cause by cause.

use super::paint::{Mood, Paint};
use super::words;
use quoin_api::v1::{Cause, ClusterStatus, FindingRank};

/// `healthy` or how many problems there are, and then the lines about them.
pub(super) fn render(status: &ClusterStatus, paint: Paint) -> String {
    let causes = &status.causes;
    let mut lines = vec![summary(status.healthy, causes, paint)];
    let repeats_first = |verdict: &str| {
        let verdict = verdict.trim_end_matches('.').to_lowercase();
        causes.first().is_some_and(|cause| cause.text.to_lowercase().starts_with(&verdict))
    };
    let verdict = status.verdict.as_ref().filter(|verdict| !repeats_first(&verdict.text));
    lines.extend(verdict.map(|verdict| format!("  {}", verdict.text)));
    for cause in causes {
        let mood = if is_warning(cause) { Mood::Watch } else { Mood::Bad };
        lines.push(format!("  {} {}", paint.mood(mood, "!"), cause.text));
        if !cause.advice.is_empty() {
            lines.push(format!("    hint: {}", cause.advice));
        }
        lines.extend(cause.consequences.iter().map(|finding| format!("    - {}", finding.text)));
    }
    lines.extend(status.notes.iter().map(|note| format!("  note: {}\n    hint: {}", note.text, note.advice)));
    lines.join("\n") + "\n"
}

fn is_warning(cause: &Cause) -> bool {
    cause.rank() == FindingRank::Notable
}

fn summary(is_healthy: bool, causes: &[Cause], paint: Paint) -> String {
    let warnings = causes.iter().filter(|cause| is_warning(cause)).count();
    let health = match causes.len() - warnings {
        _ if is_healthy => paint.mood(Mood::Good, "healthy"),
        0 => paint.mood(Mood::Bad, "not healthy"),
        problems => paint.mood(Mood::Bad, &words::count(problems, "problem", "problems")),
    };
    if warnings == 0 {
        health
    } else {
        format!("{health}, {}", words::count(warnings, "warning", "warnings"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::{Finding, Verdict};

    #[test]
    fn a_cause_is_told_once_and_before_its_consequences() {
        let text = "host-3 is down; 1 volume has no spare copy";
        let down = Cause {
            rank: FindingRank::Endangered.into(),
            text: text.into(),
            advice: "start it".into(),
            consequences: vec![Finding { text: "a copy is missing".into(), ..Finding::default() }],
            ..Cause::default()
        };
        let note = Cause { rank: FindingRank::Notable.into(), text: "a note".into(), ..Cause::default() };
        let verdict = Some(Verdict { text: format!("{text}."), ..Verdict::default() });
        let status = ClusterStatus { causes: vec![down, note], verdict, ..ClusterStatus::default() };
        assert_eq!(
            render(&status, Paint::none()),
            format!(
                "1 problem, 1 warning\n  ! {text}\n    hint: start it\n    - a copy is missing\n  ! a note\n"
            )
        );
    }
}
