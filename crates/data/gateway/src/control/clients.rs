//! Who uses a volume. The managers give a volume without clients to any gateway that asks for it, and name its clients
//! in `quoin volume show`.

use super::Control;
use crate::iscsi::{ARRIVAL, Link, Target};
use quoin_api::v1;
use quoin_types::{IscsiUsage, Moment, VolumeId};
use std::collections::BTreeMap;

/// The most clients that a report names for one volume.
const NAMED_MAX: usize = 16;

/// The clients of one volume.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Clients {
    nbd_connections: u32,
    iscsi: IscsiUsage,
    named: Vec<v1::Client>,
}

impl Clients {
    /// Counts a volume's clients. `nbd` names the peer of each NBD connection.
    pub fn new<'a, L: Link>(
        nbd: impl Iterator<Item = &'a str>,
        target: Option<&'a Target<L>>,
        now: Moment,
    ) -> Self {
        let mut connections = BTreeMap::<_, u32>::new();
        nbd.for_each(|name| *connections.entry(("nbd", name)).or_default() += 1);
        let nbd_connections = connections.values().sum();
        for name in target.into_iter().flat_map(Target::initiators) {
            *connections.entry(("iscsi", name)).or_default() += 1;
        }
        let named = connections.into_iter().take(NAMED_MAX).map(|((protocol, name), connections)| {
            v1::Client { protocol: protocol.to_owned(), name: name.to_owned(), connections }
        });
        let iscsi = target.map(|target| target.usage(now)).unwrap_or_default().beside(nbd_connections);
        Self { nbd_connections, iscsi, named: named.collect() }
    }

    pub(super) fn count(&self) -> u32 {
        self.nbd_connections + self.iscsi.clients
    }

    /// Adds them to their volume's report.
    pub(super) fn add_to(self, report: v1::AttachmentReport, serves_iscsi: bool) -> v1::AttachmentReport {
        v1::AttachmentReport {
            clients: self.count(),
            iscsi: serves_iscsi.then(|| self.iscsi.into()),
            client_list: self.named,
            ..report
        }
    }
}

impl Control {
    /// A5: the volume has just been attached for a login, which reaches its target only in a later step.
    pub(super) fn expect_login(&mut self, volume: VolumeId, now: Moment) {
        if let Some(attached) = self.attached.get_mut(&volume) {
            attached.login_expected_until = Some(now + ARRIVAL);
        }
    }

    /// Counts that login, until the target has had a session.
    pub(super) fn with_expected_login(&self, volume: VolumeId, mut clients: Clients, now: Moment) -> Clients {
        let until = self.attached(volume).and_then(|attached| attached.login_expected_until);
        if until.is_some_and(|until| now < until) && clients.iscsi.logins == 0 {
            clients.iscsi.clients = clients.iscsi.clients.max(1);
        }
        clients
    }
}
