//! An alert, and its words.

use crate::Level;
use crate::problem::{Problem, one_line, shortened, summary};
use serde::Serialize;

const SUBJECT_BYTES_MAX: usize = 200;

/// What has changed since the last alert, and what has not.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Alert {
    /// Also those whose rank has changed.
    pub(crate) new: Vec<Problem>,
    pub(crate) lasting: Vec<Problem>,
    pub(crate) ended: Vec<Problem>,
}

/// An alert for people, and as JSON for programs.
#[derive(Debug, Serialize)]
pub struct Message {
    /// How bad the worst present problem is.
    pub level: Level,
    /// One line of printable ASCII, which is safe in a mail's header and is never taken for an option.
    pub subject: String,
    /// All of it. No line begins with a name, so none is an escape of `mail` or the end of a mail.
    pub text: String,
    about: String,
    sender: String,
    test: bool,
    #[serde(flatten)]
    alert: Alert,
}

impl Alert {
    pub(crate) fn present(&self) -> impl Iterator<Item = &Problem> {
        self.new.iter().chain(&self.lasting)
    }

    /// `about` is the cluster or the machine that was watched, and `sender` the machine that has watched it.
    pub fn message(&self, about: &str, sender: &str) -> Message {
        let level = Level::of(self.present());
        let heading = format!("Quoin {}, {}", level.label(), one_line(about));
        let ended = || summary(&self.ended).map(|text| format!("ended: {text}"));
        let news = summary(&self.new).or_else(ended).or_else(|| summary(&self.lasting)).unwrap_or_default();
        let mut text = format!("{heading}\n");
        for (title, problems, is_present) in [
            ("New or changed", &self.new, true),
            ("Ended", &self.ended, false),
            ("Still there", &self.lasting, true),
        ] {
            if !problems.is_empty() {
                text += &format!("\n{title}:\n");
            }
            for problem in problems {
                text += &format!("  {} {}\n", if is_present { '!' } else { '-' }, problem.text);
                text.extend(
                    problem
                        .advice
                        .iter()
                        .filter(|_| is_present)
                        .map(|advice| format!("    hint: {advice}\n")),
                );
            }
        }
        let sender = one_line(sender);
        text += &format!("\n`quoin status` on {sender} shows the details.\n");
        let subject = subject(&format!("{heading}: {news}"));
        Message { level, subject, text, about: one_line(about), sender, test: false, alert: self.clone() }
    }
}

impl Message {
    /// The message of `quoin alerts test`.
    pub fn test(sender: &str) -> Self {
        let empty = Alert::default().message(&format!("machine {sender}"), sender);
        let subject = subject(&format!("Quoin TEST, {}", empty.about));
        let text = format!(
            "{subject}\n\nAlerts from this machine reach you. This says nothing about the cluster.\n"
        );
        Self { subject, text, test: true, ..empty }
    }

    /// The input of `sendmail`, which adds the sender and the date.
    pub fn mail_to_root(&self) -> String {
        format!(
            "To: root\nSubject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
             Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n{}",
            self.subject, self.text
        )
    }
}

fn subject(text: &str) -> String {
    shortened(text.replace(|c: char| !c.is_ascii(), "?"), SUBJECT_BYTES_MAX)
}
