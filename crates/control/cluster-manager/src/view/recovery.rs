//! What recovered managers wait for, in words (rule C10).

use super::View;
use super::excluded::first_few;
use crate::findings::Awaited;
use crate::remark::Remark;

impl View<'_> {
    /// Why volumes can be neither changed nor attached, if a recovery is not finished.
    pub(crate) fn unfinished_recovery(&self) -> Option<Remark> {
        let lost = &self.state.adoption()?.lost;
        let repeat = |nodes: &[String], more: &str| {
            let mut all = [lost.as_slice(), nodes].concat();
            all.sort();
            all.dedup();
            format!(
                "stop this manager, and repeat `quoin manager recover` with `--lost {}{more}`",
                all.join(",")
            )
        };
        let (why, advice) = match self.duties.awaited {
            None => ("the disks are being examined".to_owned(), "that takes a few seconds".to_owned()),
            Some(Awaited::Nodes(nodes)) => (
                format!("these storage nodes have not said what their disks have: {}", first_few(nodes)),
                format!(
                    "start them, and upgrade any that run 0.5.0. If they are lost for good, {}",
                    repeat(nodes, "")
                ),
            ),
            Some(Awaited::Consent(volumes)) => (
                format!("the last writes of {} may be only on {}", first_few(volumes), first_few(lost)),
                format!(
                    "start those storage nodes. To do without the writes, {}",
                    repeat(&[], " --accept-loss")
                ),
            ),
            Some(Awaited::Writers(volumes)) => (
                format!(
                    "a gateway that does not follow these managers still writes to {}",
                    first_few(volumes)
                ),
                "stop that gateway".to_owned(),
            ),
        };
        Some(Remark {
            text: format!("the recovery is not finished, because {why}"),
            advice,
            ..Remark::default()
        })
    }
}
