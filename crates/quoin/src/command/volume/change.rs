//! Waits for changes of a volume's copies, whichever command began them.

use super::lookup;
use crate::client::Client;
use crate::command::wait::{NoWaitArgs, Progress, wait_until};
use crate::failure::Failure;
use crate::units::size::Size;
use quoin_api::v1::{Replica, ReplicaRole, ReplicaState, Segment, Volume};

/// The length of the bar of one segment.
const STEPS: u64 = 1000;
/// How much of that is for filling the new copies. The rest is for making them count.
const FILLING: u64 = 950;

/// The change of one segment that was begun: the copies that come and go.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Begun {
    segment: u32,
    add: Vec<u64>,
    remove: Vec<u64>,
}

/// Waits until the changes that `answer` shows are done, or have ended otherwise. If the command is interrupted, they
/// continue.
pub(super) async fn wait(client: &Client, answer: Volume, args: &NoWaitArgs) -> Result<Volume, Failure> {
    let begun = begun(&answer);
    if args.no_wait || begun.is_empty() {
        return Ok(answer);
    }
    let name = &answer.name;
    let mut bar = Progress::new(client.output, "{bar:30} {percent:>3} %, {elapsed} {msg}");
    let volume = wait_until(async || {
        let volume = lookup::get(client, name).await?;
        let (steps, words) = progress(&volume, &begun);
        bar.show(steps, STEPS * begun.len() as u64, words);
        Ok((!begun.iter().any(|begun| is_in_progress(&volume, begun))).then_some(volume))
    })
    .await?;
    if begun.iter().all(|begun| is_done(&volume, begun)) {
        return Ok(volume);
    }
    Err(Failure::failed(format!("the change of volume {name} was cancelled"))
        .hint(format!("see `quoin volume show {name}`; a storage node may have been replaced")))
}

fn begun(volume: &Volume) -> Vec<Begun> {
    let changing = |segment: &Segment| {
        let change = segment.change.as_ref()?;
        Some(Begun { segment: segment.index, add: change.add.clone(), remove: change.remove.clone() })
    };
    volume.segments.iter().filter_map(changing).collect()
}

fn segment_of<'a>(volume: &'a Volume, begun: &Begun) -> Option<&'a Segment> {
    volume.segments.iter().find(|segment| segment.index == begun.segment)
}

/// Whether this very change is still in progress; a later one may have followed it.
fn is_in_progress(volume: &Volume, begun: &Begun) -> bool {
    let change = segment_of(volume, begun).and_then(|segment| segment.change.as_ref());
    change.is_some_and(|change| change.add == begun.add && change.remove == begun.remove)
}

/// Whether all added copies count, and all removed ones are gone.
fn is_done(volume: &Volume, begun: &Begun) -> bool {
    let Some(segment) = segment_of(volume, begun) else { return false };
    let counts = |replica: &&Replica| {
        replica.state() != ReplicaState::Dropping && replica.role() != ReplicaRole::Learner
    };
    let is_there = |id: &u64| segment.replicas.iter().filter(counts).any(|replica| replica.id == *id);
    begun.add.iter().all(is_there) && !begun.remove.iter().any(is_there)
}

/// How far all these changes are, in steps and in words.
fn progress(volume: &Volume, begun: &[Begun]) -> (u64, String) {
    let (mut steps, mut done, mut bytes, mut bytes_total) = (0, 0, 0, 0);
    for begun in begun {
        let Some(segment) = segment_of(volume, begun).filter(|_| is_in_progress(volume, begun)) else {
            (steps, done) = (steps + STEPS, done + 1);
            continue;
        };
        let added = segment.replicas.iter().filter(|replica| begun.add.contains(&replica.id));
        let (of_it, total) = added.fold((0, 0), |(done, total), replica| {
            let of_it = replica.resync_done_bytes.min(replica.resync_total_bytes);
            (done + of_it, total + replica.resync_total_bytes)
        });
        (bytes, bytes_total) = (bytes + of_it, bytes_total + total);
        let is_joint = segment.change.as_ref().is_some_and(|change| change.joint);
        steps += match total {
            _ if is_joint => FILLING,
            0 => 0,
            _ => {
                u64::try_from(u128::from(of_it) * u128::from(FILLING) / u128::from(total)).unwrap_or(FILLING)
            }
        };
    }
    let mut words = match begun.len() {
        1 => String::new(),
        all => format!("{done} of {all} segments"),
    };
    if bytes_total > 0 {
        let gap = if words.is_empty() { "" } else { ", " };
        words = format!("{words}{gap}{} of {}", Size(bytes), Size(bytes_total));
    }
    if volume.attachment.is_none() {
        words = "waiting for a gateway that is online".to_owned();
    }
    (steps, words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::examples::a_changing_volume;

    #[test]
    fn the_bar_follows_the_copies_that_are_filled() {
        let mut volume = a_changing_volume();
        let begun = begun(&volume);
        assert_eq!(begun, [Begun { segment: 0, add: vec![14], remove: vec![13] }]);
        assert!(is_in_progress(&volume, &begun[0]) && !is_done(&volume, &begun[0]));
        assert_eq!(progress(&volume, &begun), (237, "25 MiB of 100 MiB".to_owned()));
        volume.segments[0].change.as_mut().unwrap().joint = true;
        assert_eq!(progress(&volume, &begun).0, FILLING);
        volume.attachment = None;
        assert!(progress(&volume, &begun).1.contains("gateway"));
    }

    #[test]
    fn a_cancelled_change_does_not_count_as_done() {
        let mut volume = a_changing_volume();
        let begun = begun(&volume);
        volume.segments[0].change = None;
        volume.segments[0].replicas[3].set_state(ReplicaState::Dropping);
        assert!(!is_in_progress(&volume, &begun[0]) && !is_done(&volume, &begun[0]));
        let mut volume = a_changing_volume();
        volume.segments[0].change = None;
        volume.segments[0].replicas[3].set_role(ReplicaRole::Voter);
        volume.segments[0].replicas.remove(2);
        assert!(is_done(&volume, &begun[0]));
        assert_eq!(progress(&volume, &begun).0, STEPS);
    }
}
