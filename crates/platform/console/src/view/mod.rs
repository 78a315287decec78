//! The parts that all screens are made of. They hold plain text, which the templates escape.

mod chart;
mod table;

pub(crate) use chart::{Bar, Chart, Series};
pub(crate) use table::{Cell, Table};

use askama::Template;
use quoin_diagnosis::states::Mood;

/// The longest text in one place. Members choose some texts, and a page's size must not depend on them.
const TEXT_BYTES_MAX: usize = 600;

/// The screens in the navigation, each with its link.
const TABS: [(&str, &str); 9] = [
    ("Overview", "./"),
    ("Volumes", "volumes"),
    ("Machines", "machines"),
    ("Space", "space"),
    ("Schedules", "schedules"),
    ("Backups", "backups"),
    ("Standbys", "standbys"),
    ("Members", "members"),
    ("Activity", "activity"),
];

/// A screen, with what surrounds all of them.
#[derive(Template)]
#[template(path = "frame.html")]
pub(crate) struct Frame<'a> {
    pub(crate) page: Page,
    /// The cluster's name; empty until a manager has answered.
    pub(crate) cluster: String,
    pub(crate) verdict: Prose,
    /// What is missing or stale.
    pub(crate) warnings: Vec<String>,
    /// What the last action has printed.
    pub(crate) outcome: Option<String>,
    /// The path under which a proxy serves the console, or nothing.
    pub(crate) prefix: &'a str,
    pub(crate) home: &'a str,
    pub(crate) person: &'a str,
    pub(crate) form_token: &'a str,
}

#[derive(Template)]
#[template(path = "login.html")]
pub(crate) struct Login<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) trouble: Option<String>,
    /// The command that prints a link, if it is a shared console.
    pub(crate) command: Option<String>,
}

#[derive(Default)]
pub(crate) struct Page {
    /// One of [`TABS`], or empty.
    pub(crate) tab: &'static str,
    pub(crate) title: String,
    pub(crate) lead: Option<Prose>,
    pub(crate) actions: Vec<Link>,
    pub(crate) sections: Vec<Section>,
    /// A form is not updated while somebody fills it in.
    pub(crate) is_form: bool,
}

impl Page {
    pub(crate) fn new(tab: &'static str, title: impl Into<String>) -> Self {
        Self { tab, title: clip(title), ..Self::default() }
    }
}

#[derive(Default)]
pub(crate) struct Section {
    /// May be empty.
    pub(crate) title: &'static str,
    /// What its figures mean.
    pub(crate) note: String,
    pub(crate) links: Vec<Link>,
    /// Whether it shares a row with another one on a wide screen.
    pub(crate) is_half: bool,
    pub(crate) parts: Vec<Part>,
}

impl Section {
    pub(crate) fn new(title: &'static str, parts: impl IntoIterator<Item = Part>) -> Self {
        Self { title, parts: parts.into_iter().collect(), ..Self::default() }
    }

    pub(crate) fn note(self, note: impl Into<String>) -> Self {
        Self { note: note.into(), ..self }
    }

    pub(crate) fn links(self, links: impl IntoIterator<Item = Link>) -> Self {
        Self { links: links.into_iter().collect(), ..self }
    }

    pub(crate) fn half(self) -> Self {
        Self { is_half: true, ..self }
    }
}

pub(crate) enum Part {
    Text(Prose),
    Warning(Prose),
    /// Says why there is nothing to show.
    Empty(Prose),
    Problems(Vec<Problem>),
    /// A few large figures.
    Figures(Vec<(&'static str, Cell)>),
    Facts(Vec<(&'static str, Cell)>),
    Table(Table),
    /// A table that is narrow enough to stay one on a phone.
    Compact(Table),
    Bar(Bar),
    Charts(Vec<Chart>),
    /// Which rows are shown, and the links to the others.
    Pager(String, Vec<Link>),
    Command(String),
    Form(Form),
}

impl Part {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(Prose::new(Mood::Plain, text))
    }

    pub(crate) fn empty(text: impl Into<String>) -> Self {
        Self::Empty(Prose::new(Mood::Plain, text))
    }

    pub(crate) fn unknown() -> Self {
        Self::empty("This is not known yet.")
    }
}

/// Sentences, in which commands stand between backticks.
pub(crate) struct Prose {
    pub(crate) mood: Mood,
    pub(crate) text: String,
    pub(crate) link: Option<Link>,
}

impl Prose {
    pub(crate) fn new(mood: Mood, text: impl Into<String>) -> Self {
        Self { mood, text: clip(text), link: None }
    }
}

/// Something that is wrong, with what follows from it folded away.
pub(crate) struct Problem {
    pub(crate) headline: Prose,
    pub(crate) advice: Option<Prose>,
    pub(crate) consequences: Vec<Prose>,
}

impl From<Prose> for Problem {
    fn from(headline: Prose) -> Self {
        Self { headline, advice: None, consequences: Vec::new() }
    }
}

pub(crate) struct Link {
    pub(crate) text: String,
    /// Relative, and made by [`crate::http::link`].
    pub(crate) to: String,
    pub(crate) style: Style,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    Primary,
    Dangerous,
    /// The chosen one of several.
    Current,
}

impl Link {
    pub(crate) fn new(text: impl Into<String>, to: impl Into<String>) -> Self {
        Self { text: clip(text), to: to.into(), style: Style::Plain }
    }

    pub(crate) fn styled(self, style: Style) -> Self {
        Self { style, ..self }
    }

    pub(crate) fn current_if(self, is_current: bool) -> Self {
        self.styled(if is_current { Style::Current } else { Style::Plain })
    }
}

pub(crate) struct Form {
    pub(crate) kind: FormKind,
    pub(crate) hidden: Vec<(&'static str, String)>,
    pub(crate) inputs: Vec<Input>,
    /// The button. Its link is where the form goes.
    pub(crate) submit: Link,
    pub(crate) others: Vec<Link>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FormKind {
    Search,
    /// Leads to another page, and changes nothing.
    Ask,
    /// Is sent with the session's token.
    Change,
}

pub(crate) struct Input {
    pub(crate) key: &'static str,
    pub(crate) label: String,
    pub(crate) help: &'static str,
    pub(crate) value: String,
    pub(crate) is_optional: bool,
}

fn clip(text: impl Into<String>) -> String {
    let mut text = text.into();
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push('…');
    }
    text
}

/// What a style sheet calls something.
trait Class {
    fn class(&self) -> &'static str;
}

impl Class for Mood {
    fn class(&self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Plain => "plain",
            Self::Watch => "watch",
            Self::Bad => "bad",
        }
    }
}

impl Class for Style {
    fn class(&self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Primary => "primary",
            Self::Dangerous => "dangerous",
            Self::Current => "current",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_stays_text_in_every_part() {
        const BAD: &str = "\"'><bad>`<bad>`";
        let link = || Link::new(BAD, BAD);
        let prose = || Prose { link: Some(link()), ..Prose::new(Mood::Bad, BAD) };
        let cell = || Cell { actions: vec![link()], ..Cell::state((Mood::Bad, BAD)).to(BAD).note(BAD) };
        let form = |kind| {
            let inputs = vec![Input {
                key: "key",
                label: BAD.into(),
                help: "",
                value: BAD.into(),
                is_optional: false,
            }];
            Part::Form(Form {
                kind,
                hidden: vec![("key", BAD.into())],
                inputs,
                submit: link(),
                others: vec![link()],
            })
        };
        let series = Series { colour: "read", label: BAD.into(), values: vec![Some(1)] };
        let parts = [
            Part::Text(prose()),
            Part::Warning(prose()),
            Part::Empty(prose()),
            Part::Problems(vec![Problem {
                headline: prose(),
                advice: Some(prose()),
                consequences: vec![prose()],
            }]),
            Part::Facts(vec![("", Cell::code(BAD))]),
            Part::Figures(vec![("", cell())]),
            Part::Facts(vec![("", cell())]),
            Part::Table(Table::new(&[BAD], [vec![cell()]])),
            Part::Bar(Bar::new(vec![("used", BAD.into(), 1)])),
            Part::Charts(vec![Chart::new("", &[1000], &[series], |_| BAD.into())]),
            Part::Pager(BAD.into(), vec![link()]),
            Part::Command(BAD.into()),
            form(FormKind::Search),
            form(FormKind::Change),
        ];
        let sections = vec![Section::new("a", parts).note(BAD).links([link()])];
        let page = Page { lead: Some(prose()), actions: vec![link()], sections, ..Page::new("", BAD) };
        let (warnings, outcome) = (vec![BAD.into()], Some(BAD.into()));
        let frame = Frame {
            page,
            cluster: BAD.into(),
            verdict: prose(),
            warnings,
            outcome,
            prefix: BAD,
            home: "/",
            person: BAD,
            form_token: BAD,
        };
        let login = Login { prefix: BAD, trouble: Some(BAD.into()), command: Some(BAD.into()) };
        for html in [frame.render().unwrap(), login.render().unwrap()] {
            assert!(html.contains("bad&#62;") && !html.contains("<bad") && !html.contains("\"'"), "{html}");
        }
    }

    #[test]
    fn a_long_text_is_cut_between_two_characters() {
        assert_eq!(clip("a".to_owned() + &"ä".repeat(300)), "a".to_owned() + &"ä".repeat(299) + "…");
        assert_eq!(clip("ä".repeat(300)), "ä".repeat(300));
    }
}
