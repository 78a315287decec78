//! What the planner tells its caller, and asks of it.

/// What stands in the way of a plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// No such backup, volume or standby exists.
    NotFound,
    /// Several series or clusters may be meant.
    Ambiguous,
    /// The repository, or the series, cannot be read.
    Unreadable,
    /// The volumes of a group would get different instants, or a very old one.
    Group,
    /// The other site may have writes that the backup lacks.
    NotFinal,
    /// Another volume has taken the place of the one that was backed up.
    Replaced,
    /// Anything else, such as a name that is taken.
    Other,
}

/// Why there is no plan until a person has decided or mended something.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Question {
    /// The cause, for programs.
    pub obstacle: Obstacle,
    /// The same for people.
    pub message: String,
    /// The possible answers.
    pub hint: Option<String>,
}

impl Question {
    pub(crate) fn new(obstacle: Obstacle, message: impl Into<String>) -> Self {
        Self { obstacle, message: message.into(), hint: None }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// Whoever has a plan carried out.
pub trait Caller {
    /// Why one of its requests has failed.
    type Error: From<Question> + Clone;

    /// The error's message, if its cause is that a backup lacks objects. Nothing else justifies older data.
    fn lacking(error: &Self::Error) -> Option<&str>;

    /// Says why the result may not be the expected one.
    fn warn(&self, text: &str);

    /// Asks before data is given up.
    ///
    /// # Errors
    /// The answer is no.
    fn confirm(&self, consequences: &str, question: &str) -> impl Future<Output = Result<(), Self::Error>>;
}

/// Agrees to everything. Each of its errors but those of an unreadable repository means that a backup lacks objects.
#[cfg(test)]
pub(crate) struct Agreeing;

#[cfg(test)]
impl Caller for Agreeing {
    type Error = Question;

    fn lacking(error: &Question) -> Option<&str> {
        (error.obstacle != Obstacle::Unreadable).then_some(&error.message)
    }

    fn warn(&self, _: &str) {}

    async fn confirm(&self, _: &str, _: &str) -> Result<(), Question> {
        Ok(())
    }
}
