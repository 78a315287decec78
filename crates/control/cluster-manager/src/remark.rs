//! Words for people, with the command that they suggest as a field. They may quote what members or users have said, and
//! that never counts as a suggestion.

/// A sentence, or a part of one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Remark {
    pub(crate) text: String,
    /// What to do, if that is kept apart so that consequences can be told before it.
    pub(crate) advice: String,
    /// Empty if it suggests none.
    pub(crate) command: String,
}

impl Remark {
    /// Puts a command in backticks, between other words.
    pub(crate) fn suggest(before: &str, command: &str, after: &str) -> Self {
        Self { text: format!("{before}`{command}`{after}"), command: command.to_owned(), ..Self::default() }
    }

    /// For the hint of a job, which movers send and the state stores as plain text. Its last command counts.
    pub(crate) fn from_stored_hint(hint: &str) -> Self {
        let command = hint.rsplit('`').skip(1).step_by(2).find(|quoted| quoted.starts_with("quoin "));
        Self { command: command.unwrap_or_default().to_owned(), ..hint.into() }
    }

    pub(crate) fn prefixed(mut self, words: &str) -> Self {
        self.text.insert_str(0, words);
        self
    }

    /// Appends more words. The last command counts.
    pub(crate) fn then(mut self, more: Self) -> Self {
        self.text += &more.text;
        Self { command: if more.command.is_empty() { self.command } else { more.command }, ..self }
    }

    /// Makes these words the advice for a fact.
    pub(crate) fn as_advice_for(&self, fact: String) -> Self {
        Self { text: fact, advice: self.text.clone(), command: self.command.clone() }
    }

    /// The text with its advice.
    pub(crate) fn in_full(&self) -> String {
        if self.advice.is_empty() { self.text.clone() } else { format!("{}; {}", self.text, self.advice) }
    }
}

impl From<String> for Remark {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

impl From<&str> for Remark {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}
