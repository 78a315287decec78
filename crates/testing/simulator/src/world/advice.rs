//! H5: an operator who runs whatever the status suggests, without asking whether its "if" applies. The only exceptions
//! are the commands that say that they give up data.

use super::World;
use super::promises::BEAT;
use crate::run::{HEALING_MAX, step, until};
use quoin_api::v1::{self, NodeMode};
use quoin_cluster_manager::member::{Answer, Reply, Request};
use quoin_types::mark;

impl World {
    /// Runs the first command in a status that changes something.
    pub(super) fn follow_advice(&mut self, status: &v1::ClusterStatus) -> Result<(), String> {
        for finding in status.findings.iter().filter(|finding| !finding.command.is_empty()) {
            let fails = |why| format!("the advice {:?} fails: {why}", finding.text);
            if self.run_command(&finding.command).map_err(fails)? {
                self.trace.line(self.now, || format!("the operator has run `{}`", finding.command));
                break;
            }
        }
        Ok(())
    }

    /// Follows the advice until the cluster is healthy.
    pub(super) fn follow_advice_to_the_end(&mut self) -> Result<(), String> {
        let end = self.now + 2 * HEALING_MAX;
        loop {
            let status = self.status()?;
            self.follow_advice(&status)?;
            if status.healthy {
                return Ok(());
            }
            if self.now >= end {
                return Err(format!("the advice does not lead to a healthy cluster: {:?}", status.causes));
            }
            step(self, BEAT)?;
        }
    }

    /// Returns whether it has tried to change something. After a refusal, the next status decides again.
    fn run_command(&mut self, command: &str) -> Result<bool, String> {
        let words: Vec<&str> = command.split(' ').skip(1).collect();
        let request = match words[..] {
            ["disk", "replace", _] if self.has_sound_disks => return Err("only the network has had a fault".into()),
            ["disk", "replace", name] => return self.replace_disk(name).map(|()| true),
            ["node", "remove", name] => return self.remove_node(name).map(|()| true),
            ["node", "drain", name] => set_mode(name, NodeMode::Draining),
            ["node", "cordon", name] => set_mode(name, NodeMode::Cordoned),
            ["node", "uncordon", name] => set_mode(name, NodeMode::Open),
            ["node", "clear-errors", name] => Request::ClearDiskErrors(v1::ClearDiskErrorsRequest { name: name.into() }),
            ["gateway", "forget", name] => {
                Request::ForgetGateway(v1::ForgetGatewayRequest { name: name.into(), keep_certificate: false })
            }
            ["volume", "set-copies", name, count] => {
                let replicas = count.parse().map_err(|_| "that is no number")?;
                Request::SetReplicas(v1::SetReplicasRequest { volume: name.into(), replicas })
            }
            ["volume", "verify", name] => {
                let volume = self.managers.volume_named(name).and_then(|volume| self.volume_ref(volume.id));
                Request::VerifyVolume(v1::VerifyVolumeRequest { volume })
            }
            // These say that they give up data.
            ["volume", "salvage" | "delete", ..] | ["volume", "set", _, "--forget-source"]
            // These only show something, or leave it to the operator what they apply to.
            | ["status" | "events"] | ["volume", "show" | "why-slow", _] | [_, _]
            // These are about backups, whose own operator keeps changing them.
            | ["backup" | "standby", ..] => return Ok(false),
            _ => return Err("the operator does not know this command".into()),
        };
        self.inquire(request).map(|_| true)
    }

    fn node_called(&self, name: &str) -> Result<usize, String> {
        self.nodes
            .iter()
            .position(|process| process.name == name)
            .ok_or_else(|| format!("there is no node {name}"))
    }

    /// The steps of `quoin disk replace`.
    fn replace_disk(&mut self, name: &str) -> Result<(), String> {
        let index = self.node_called(name)?;
        self.stop_node(index);
        self.inquire(set_mode(name, NodeMode::Draining))?;
        let end = self.now + HEALING_MAX;
        loop {
            let answer = self
                .inquire(Request::GetNode(v1::GetNodeRequest { name: name.into(), rehearse_drain: false }))?;
            let node = if let Some(Answer::Reply(Reply::GetNode(node))) = answer { Some(node) } else { None };
            let is_open = node.as_ref().is_some_and(|node| node.mode() == NodeMode::Open);
            let drain = node.and_then(|node| node.drain);
            match drain {
                Some(drain) if drain.refillable == Some(true) => break,
                _ if self.now >= end => return Err(format!("the old disk is still needed: {drain:?}")),
                // All nodes are opened some seconds after the faults, to end the drains among those.
                _ if is_open => _ = self.inquire(set_mode(name, NodeMode::Draining))?,
                _ => step(self, BEAT)?,
            }
        }
        mark!("advice.disk_is_replaced");
        self.start_with_new_disk(index)?;
        self.inquire(set_mode(name, NodeMode::Open)).map(drop)
    }

    /// The rest of the run needs all nodes, so a new one takes its place.
    fn remove_node(&mut self, name: &str) -> Result<(), String> {
        if let Some(Answer::Reply(_)) =
            self.inquire(Request::RemoveNode(v1::RemoveNodeRequest { name: name.into() }))?
        {
            mark!("advice.node_is_removed");
            let index = self.node_called(name)?;
            self.stop_node(index);
            self.start_with_new_disk(index)?;
        }
        Ok(())
    }

    fn start_with_new_disk(&mut self, index: usize) -> Result<(), String> {
        let process = &mut self.nodes[index];
        process.disk = process.disk.wiped();
        process.disk.set_reads_fail(false);
        process.defect = None;
        self.lost_disks.extend(process.disk_id.take());
        self.resume_node(index);
        until(self, HEALING_MAX, "the new disk is not accepted", |world| world.nodes[index].node.is_some())
    }
}

fn set_mode(name: &str, mode: NodeMode) -> Request {
    Request::SetNodeMode(v1::SetNodeModeRequest { name: name.into(), mode: mode.into() })
}
