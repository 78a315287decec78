//! Combines the output of several runs of a benchmark, so that each figure has its median and its range.

use std::collections::BTreeSet;

/// `None` unless all runs have printed as many lines.
pub(crate) fn combine(runs: &[String]) -> Option<String> {
    let lines = side_by_side(runs.iter().map(|run| run.lines().collect()))?;
    Some(lines.iter().map(|versions| line(versions) + "\n").collect())
}

/// The first items of all lists, the second ones, and so on. `None` if the lists differ in length.
fn side_by_side<'a>(lists: impl Iterator<Item = Vec<&'a str>>) -> Option<Vec<Vec<&'a str>>> {
    let lists = Vec::from_iter(lists);
    let length = lists.first()?.len();
    let at = |index: usize| lists.iter().map(|list| list[index]).collect();
    lists.iter().all(|list| list.len() == length).then(|| (0..length).map(at).collect())
}

fn line(versions: &[&str]) -> String {
    // The rule below a table's heading is as wide as that run's figures.
    if versions[0].starts_with("| -") {
        return versions[0].to_owned();
    }
    match side_by_side(versions.iter().map(|line| line.split('|').map(str::trim).collect())) {
        Some(cells) => {
            Vec::from_iter(cells.iter().map(|versions| cell(versions))).join(" | ").trim().to_owned()
        }
        None => alternatives(versions),
    }
}

fn cell(versions: &[&str]) -> String {
    match side_by_side(versions.iter().map(|cell| pieces(cell))) {
        Some(pieces) => {
            pieces.iter().map(|versions| figure(versions).unwrap_or_else(|| alternatives(versions))).collect()
        }
        None => alternatives(versions),
    }
}

/// Cuts a text into numbers such as `1,024.5`, and what lies between them.
fn pieces(mut text: &str) -> Vec<&str> {
    let mut pieces = Vec::new();
    while !text.is_empty() {
        let end = match text.find(|sign: char| sign.is_ascii_digit()) {
            Some(0) => {
                let rest = text.trim_start_matches(|sign: char| sign.is_ascii_digit() || ",.".contains(sign));
                text[..text.len() - rest.len()].trim_end_matches([',', '.']).len()
            }
            digit => digit.unwrap_or(text.len()),
        };
        pieces.push(&text[..end]);
        text = &text[end..];
    }
    pieces
}

/// `None` unless all are numbers. Of an even count, the lower median is taken, so that it is a measured figure.
fn figure(versions: &[&str]) -> Option<String> {
    let numbers = versions.iter().map(|text| Some((text.replace(',', "").parse::<f64>().ok()?, text)));
    let mut numbers: Vec<_> = numbers.collect::<Option<_>>()?;
    numbers.sort_by(|one, other| one.0.total_cmp(&other.0));
    let last = numbers.len() - 1;
    let [least, median, most] = [0, last / 2, last].map(|index| numbers[index].1);
    Some(if least == most { (*median).to_owned() } else { format!("{median} ({least}–{most})") })
}

fn alternatives(versions: &[&str]) -> String {
    let different = BTreeSet::from_iter(versions.iter().copied());
    if different.iter().all(|one| one.split_whitespace().eq(versions[0].split_whitespace())) {
        return versions[0].to_owned();
    }
    format!("[{}]", Vec::from_iter(different).join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_get_their_median_and_range_and_other_differences_are_listed() {
        let runs = [("1,200", "0.5", ""), ("900", "0.7", "missed"), ("1,000", "0.6", "")].map(
            |(rate, time, verdict)| {
                format!("2 cores\n| - | - | - |\n| 4 KiB, cold | {rate}/s, {time} ms. | {verdict} |\n")
            },
        );
        assert_eq!(
            combine(&runs).unwrap(),
            "2 cores\n| - | - | - |\n| 4 KiB, cold | 1,000 (900–1,200)/s, 0.6 (0.5–0.7) ms. | [; missed] |\n"
        );
        assert_eq!(combine(&["a\nb".to_owned(), "a".to_owned()]), None);
    }
}
