//! The steps of an action: first its form, then its effect and its command.

use super::sentence;
use crate::Trouble;
use crate::actions::Asked;
use crate::fields::Field;
use crate::http::{link, secret};
use crate::view::{Form, FormKind, Input, Link, Page, Part, Prose, Section, Style};
use quoin_diagnosis::states::Mood;
use quoin_diagnosis::words::capitalised;

pub(crate) fn show(asked: Option<&Asked<'_>>, trouble: Option<&Trouble>, stays: Option<String>) -> Page {
    let mut parts = Vec::from_iter(
        trouble.map(|trouble| Part::Text(Prose::new(Mood::Bad, capitalised(&sentence(&trouble.message))))),
    );
    parts.extend(trouble.and_then(|trouble| without_flags(trouble.hint.as_deref()?)).map(Part::text));
    parts.extend(stays.map(|text| Part::Warning(Prose::new(Mood::Watch, text))));
    parts.extend(
        asked
            .and_then(Asked::caution)
            .map(|text| Part::Warning(Prose::new(Mood::Watch, capitalised(&sentence(text))))),
    );
    let mut page = Page {
        is_form: true,
        ..Page::new("", asked.map_or("That did not work", |asked| asked.action.title))
    };
    let may_be_wrong = |asked: &Asked<'_>| !asked.action.fields.is_empty() && asked.typed().is_none();
    match asked {
        Some(asked) if !asked.is_filled_in() || trouble.is_some() && may_be_wrong(asked) => {
            parts.push(fields(asked));
        }
        Some(asked) => parts.extend(review(asked).into_iter().flatten()),
        None => {}
    }
    page.lead = asked
        .map(Asked::subject)
        .filter(|subject| !subject.is_empty())
        .map(|subject| Prose::new(Mood::Plain, subject));
    page.sections.push(Section::new("", parts));
    page
}

/// A command's hint, without the advice to give a flag that the form does not have. Whole commands stay.
fn without_flags(hint: &str) -> Option<String> {
    let names_flag = |clause: &str| clause.split('`').step_by(2).any(|words| words.contains("--"));
    let clauses: Vec<&str> = hint.split("; ").filter(|clause| !names_flag(clause)).collect();
    (!clauses.is_empty()).then(|| capitalised(&sentence(&clauses.join("; "))))
}

fn hidden(asked: &Asked<'_>, with_fields: bool) -> Vec<(&'static str, String)> {
    asked
        .kept(with_fields)
        .into_iter()
        .chain([("filled", "yes")])
        .map(|(key, value)| (key, value.to_owned()))
        .collect()
}

fn fields(asked: &Asked<'_>) -> Part {
    let input = |field: &Field| {
        let value =
            Some(asked.params.text(field.key)).filter(|value| !value.is_empty()).unwrap_or(field.default);
        Input {
            key: field.key,
            label: field.label.to_owned(),
            help: field.help,
            value: value.to_owned(),
            is_optional: field.is_optional,
        }
    };
    Part::Form(Form {
        kind: FormKind::Ask,
        hidden: hidden(asked, false),
        inputs: asked.action.fields.iter().map(input).collect(),
        submit: Link::new("Continue", "do").styled(Style::Primary),
        others: vec![Link::new("Cancel", asked.origin())],
    })
}

fn review(asked: &Asked<'_>) -> Option<[Part; 4]> {
    let typed = asked.typed().map(|name| Input {
        key: "typed",
        label: format!("Type {name} to confirm"),
        help: "",
        value: String::new(),
        is_optional: false,
    });
    let back = (!asked.action.fields.is_empty()).then(|| Link::new("Back", link("do", &asked.kept(true))));
    let form = Form {
        kind: FormKind::Change,
        hidden: [hidden(asked, true), vec![("once", secret().ok()?)]].concat(),
        submit: Link::new(asked.action.title, "do").styled(if typed.is_some() {
            Style::Dangerous
        } else {
            Style::Primary
        }),
        inputs: typed.into_iter().collect(),
        others: back.into_iter().chain([Link::new("Cancel", asked.origin())]).collect(),
    };
    Some([
        Part::text(asked.effect()),
        Part::text("It is the same as this command:"),
        Part::Command(asked.command()?),
        Part::Form(form),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_does_not_advise_a_flag() {
        let hints =
            ["stop its clients; --force deletes it anyway", "add --now", "see `quoin volume list --all`"];
        let expected = [Some("Stop its clients."), None, Some("See `quoin volume list --all`.")];
        assert_eq!(hints.map(without_flags), expected.map(|hint| hint.map(str::to_owned)));
    }
}
