//! H2: something happens to the copies of a detached volume, which no client or gateway sees.

use super::Subject;
use crate::queue::{MILLISECOND, SECOND};
use crate::run::{HEALING_MAX, step, until};
use crate::world::World;
use quoin_types::mark;

impl World {
    pub(super) fn harm_an_idle_volume(&mut self, subject: &Subject) -> Result<(), String> {
        match self.fault_random.below(3) {
            0 => self.set_back_at_rest(subject)?,
            1 => self.cut_power_long_after_release(subject)?,
            _ => {
                // The nodes do not hear that they are released.
                self.rest_volume(subject.id);
                self.cut_power_of(subject);
            }
        }
        self.test_first_promise()?;
        self.await_all_copies()?;
        self.observer.harm.may_be_set_back = false;
        Ok(())
    }

    fn cut_power_of(&mut self, subject: &Subject) {
        subject.nodes.iter().for_each(|node| self.lose_power(self.nodes[*node].machine, 100 * MILLISECOND));
    }

    /// This must cost nothing, however many such volumes there are.
    fn cut_power_long_after_release(&mut self, subject: &Subject) -> Result<(), String> {
        self.rest_volume(subject.id);
        step(self, 3 * SECOND)?;
        let epoch = |world: &World| world.managers.volume(subject.id).map(|volume| volume.epoch);
        let before = epoch(self);
        self.cut_power_of(subject);
        step(self, SECOND)?;
        self.follow_advice_to_the_end()?;
        if epoch(self) != before {
            return Err(
                "a power cut makes a volume need a steward, although it was released long before".into()
            );
        }
        mark!("episode.released_copies_need_no_check");
        Ok(())
    }

    /// A disk goes back to an image from before the last attachment.
    fn set_back_at_rest(&mut self, subject: &Subject) -> Result<(), String> {
        let node = subject.nodes[0];
        self.rest_volume(subject.id);
        step(self, 2 * SECOND)?;
        let image = self.nodes[node].disk.process_crash();
        self.wake_volumes();
        self.write_all(subject)?;
        step(self, SECOND)?;
        self.rest_volume(subject.id);
        until(self, HEALING_MAX, "a volume is not detached", |world| {
            world.managers.volumes().all(|volume| volume.attachment.is_none() && !volume.dirty)
        })?;
        self.stop_node(node);
        self.nodes[node].disk = image;
        self.observer.reverted(self.place_of(subject.id, 0, 0, node).ok_or("the node has no copy")?.replica);
        self.resume_node(node);
        Ok(())
    }
}
