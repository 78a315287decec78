//! H1 to H5: a healthy cluster gets one fault, which lasts. The status must name it in time, must promise nothing that it
//! cannot keep, and its advice must help.

use super::Subject;
use crate::queue::{MILLISECOND, SECOND};
use crate::run::step;
use crate::world::promises::{BEAT, FOR_EVER, UNNOTICED_MAX};
use crate::world::{Defect, Machine, Process, World};
use quoin_api::v1;
use quoin_cluster::Segment;
use quoin_types::mark;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lasting {
    /// A storage node never comes back with its disk.
    LostNode,
    Defect(Defect),
    /// No machine with data or a gateway reaches another. All reach the managers.
    Firewalls,
    /// The same between two machines.
    CutCable,
    KilledGateway,
    StoppedGateway,
    KilledManager,
    /// The nodes stop one after the other, and the first comes back. So all current copies are away.
    OnlyOldCopy,
}

const FAULTS: [Lasting; 13] = [
    Lasting::LostNode,
    Lasting::LostNode,
    Lasting::Defect(Defect::SyncsHang),
    Lasting::Defect(Defect::ReadsFail),
    Lasting::Defect(Defect::DataPortClosed),
    Lasting::Defect(Defect::CrashLoop),
    Lasting::Firewalls,
    Lasting::CutCable,
    Lasting::CutCable,
    Lasting::KilledGateway,
    Lasting::StoppedGateway,
    Lasting::KilledManager,
    Lasting::OnlyOldCopy,
];

impl World {
    pub(super) fn live_with_a_fault(&mut self, subject: &Subject) -> Result<(), String> {
        // Like mounted disks, the clients wait for their gateway. They ask seldom, to keep the run short.
        let timeout = std::mem::replace(&mut self.setup.client_timeout, 60 * SECOND);
        let gap = std::mem::replace(&mut self.setup.request_gap, 100 * MILLISECOND);
        self.follow_advice_to_the_end()?;
        self.raise_no_alarm(subject)?;

        let fault = self.fault_random.pick(&FAULTS);
        self.trace.line(self.now, || format!("lasting fault {fault:?}"));
        let needs_clients = matches!(
            fault,
            Lasting::StoppedGateway
                | Lasting::OnlyOldCopy
                | Lasting::Defect(Defect::SyncsHang | Defect::ReadsFail)
        );
        if !needs_clients && self.fault_random.one_in(2) {
            self.rest_volume(subject.id);
            step(self, 5 * BEAT)?;
        }
        let culprit = self.begin_lasting(fault, subject)?;
        self.workload.active = true;
        step(self, UNNOTICED_MAX)?;
        self.outlast(fault, &culprit).map_err(|why| format!("after the fault {fault:?}, {why}"))?;

        self.has_sound_disks = false;
        self.wake_volumes();
        self.read_all(subject)?;
        self.setup.client_timeout = timeout;
        self.setup.request_gap = gap;
        Ok(())
    }

    /// Neither work, nor a gateway that is stopped without clients, is a fault.
    fn raise_no_alarm(&mut self, subject: &Subject) -> Result<(), String> {
        self.workload.active = true;
        let idle = (self.wanted_gateway(subject.id) + 1) % self.gateways.len();
        self.stop_gateway(idle);
        for beat in 0..12 {
            if beat == 8 {
                self.kill(Process::Gateway(idle), 0);
            }
            step(self, BEAT)?;
            let status = self.status()?;
            if !status.healthy {
                return Err(format!("a cluster without faults raises an alarm: {:?}", status.causes));
            }
        }
        self.workload.active = false;
        self.await_all_copies()
    }

    /// Returns the words by which the first cause must name it.
    fn begin_lasting(&mut self, fault: Lasting, subject: &Subject) -> Result<String, String> {
        let gateway = self.wanted_gateway(subject.id);
        let here = self.gateways[gateway].machine;
        let node = subject.nodes[usize::from(self.nodes[subject.nodes[0]].machine == here)];
        match fault {
            Lasting::LostNode => _ = self.stop_node(node),
            Lasting::Defect(defect) => self.begin_defect(node, defect),
            Lasting::Firewalls => self.separate(&Vec::from_iter(0..self.nodes.len() + self.gateways.len())),
            Lasting::CutCable => self.separate(&[here, self.nodes[node].machine]),
            Lasting::KilledGateway => self.kill(Process::Gateway(gateway), FOR_EVER),
            Lasting::StoppedGateway => self.stop_gateway(gateway),
            Lasting::KilledManager => self.kill(Process::Manager(0), FOR_EVER),
            Lasting::OnlyOldCopy => {
                self.stop_node(node);
                self.write_all(subject)?;
                subject.nodes.iter().for_each(|node| _ = self.stop_node(*node));
                self.resume_node(node);
            }
        }
        Ok(match fault {
            // Such a block also holds up the answers to the gateway beside the node.
            Lasting::Defect(Defect::DataPortClosed) | Lasting::Firewalls | Lasting::CutCable => {
                "reach".to_owned()
            }
            Lasting::LostNode | Lasting::Defect(_) => format!("storage node {}", self.nodes[node].name),
            Lasting::KilledGateway | Lasting::StoppedGateway => {
                format!("gateway {}", self.gateways[gateway].name)
            }
            Lasting::KilledManager => "manager 1".to_owned(),
            Lasting::OnlyOldCopy => "storage node".to_owned(),
        })
    }

    pub(super) fn separate(&mut self, machines: &[Machine]) {
        for from in machines {
            machines.iter().for_each(|to| self.network.sever(*from, *to));
        }
    }

    fn outlast(&mut self, fault: Lasting, culprit: &str) -> Result<(), String> {
        let is_between = matches!(fault, Lasting::Firewalls | Lasting::CutCable);
        let status = self.status()?;
        let names_it =
            |cause: &v1::Cause| cause.text.contains(culprit) && (!is_between || cause.key == "network");
        // A spare node may have taken over by now.
        let is_replaced = self.nodes.iter().filter(|process| process.defect.is_some()).any(|process| {
            self.managers.segments().flat_map(Segment::voters).all(|copy| copy.node != process.id())
        });
        if (status.healthy && !is_replaced) || !status.causes.first().is_some_and(names_it) {
            return Err(format!("the status does not name it first: {:?}", status.causes));
        }
        self.has_sound_disks = is_between || fault == Lasting::Defect(Defect::DataPortClosed);
        if fault != Lasting::OnlyOldCopy {
            self.test_promise()?;
        }
        self.workload.active = false;
        // Most advice comes only when the managers stop waiting.
        for _ in 0..self.setup.replace_after.as_secs() {
            step(self, SECOND)?;
            let status = self.status()?;
            self.follow_advice(&status)?;
        }
        if fault == Lasting::LostNode {
            self.follow_advice_to_the_end()?;
        }
        // What no command can do.
        self.end_defects();
        if self.has_sound_disks && !is_between {
            // That has killed the node, which may be its third crash in a row.
            mark!("episodes.port_is_opened_by_a_crash");
            self.has_sound_disks = false;
        }
        self.start_lost_nodes();
        match fault {
            Lasting::KilledGateway | Lasting::StoppedGateway => self.restart_gateways(),
            Lasting::KilledManager => self.kill(Process::Manager(0), 0),
            _ => {}
        }
        self.follow_advice_to_the_end()
    }
}
