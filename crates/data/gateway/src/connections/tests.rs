use super::*;
use crate::control::AttachmentInfo;
use crate::nbd::export_info;
use quoin_types::{ClusterId, Epoch};

const NAME: ConnectionName = ConnectionName { client: [1; 16], process: 7, number: 2 };

impl HasConnection for Connection {
    fn connection(&self) -> &Connection {
        self
    }
}

fn described(id: u64, epoch: u64, unbroken_since: u64) -> Description {
    let attachment = AttachmentInfo {
        cluster: ClusterId([1; 16]),
        volume: VolumeId(id),
        epoch: Epoch(epoch),
        unbroken_since: Epoch(unbroken_since),
    };
    Description {
        id: VolumeId(id),
        size_bytes: 4096,
        read_only: false,
        is_encrypted: false,
        is_shared: false,
        attachment,
    }
}

fn named(name: ConnectionName, export: &str, read_only: bool) -> Terms {
    let negotiated = Negotiated { connection: Some(name), ..Negotiated::default() };
    Terms::nbd("local", &export_info(export, 4096, read_only, None), &negotiated, false)
}

fn keeping() -> Terms {
    Terms { keeps_data: true, ..Terms::default() }
}

#[test]
fn a_change_of_a_volume_closes_the_connections_that_it_concerns() {
    let mut connections = Connections::<Connection>::default();
    let clients = [
        (described(1, 3, 1), named(NAME, "v", false)),
        (described(1, 3, 1), keeping()),
        (described(1, 3, 3), keeping()),
        (described(2, 3, 1), keeping()),
    ];
    let ids = clients.map(|(told, terms)| {
        let connection = Connection::to_volume(&told, Some(told), terms).unwrap();
        connections.add(Rc::new(connection)).0
    });
    let open = |all: &Connections<Connection>| ids.map(|id| all.get(&id).map(|one| one.is_open()));
    assert!(connections.on_resized(VolumeId(2)).is_empty());
    assert_eq!(connections.on_resized(VolumeId(1)).len(), 1);
    assert!(!connections.on_lossy(VolumeId(1))[0].is_open());
    assert_eq!(open(&connections), [Some(false), None, Some(true), Some(true)]);
    assert_eq!(connections.on_fenced(VolumeId(1)).len(), 2);
    assert_eq!(open(&connections), [Some(false), None, Some(false), Some(true)]);
}

#[test]
fn a_loss_in_a_later_turn_closes_a_connection_from_the_first() {
    let told = Description { is_shared: true, ..described(1, 3, 3) };
    let mut connections = Connections::default();
    let (id, _) = connections.add(Rc::new(Connection::to_volume(&told, Some(told), keeping()).unwrap()));
    assert_eq!(connections.on_lossy(VolumeId(1)).len(), 1);
    assert!(connections.get(&id).is_none());
}

#[test]
fn a_client_counts_while_it_is_on_its_way() {
    let mut connections = Connections::<Connection>::default();
    let client = Arriving::from("local");
    connections.expect(VolumeId(1), Arc::downgrade(&client));
    assert_eq!([1, 2].map(|id| connections.nbd_peers().contains_key(&VolumeId(id))), [true, false]);
    drop(client);
    assert!(connections.nbd_peers().is_empty());
}

#[test]
fn a_connection_replaces_its_predecessor_and_a_new_process_replaces_all() {
    let former = named(NAME, "v", false);
    let replaces = |name| named(name, "v", false).replaces(&former);
    assert!(replaces(NAME));
    assert!(!replaces(ConnectionName { number: 1, ..NAME }));
    assert!(replaces(ConnectionName { process: 8, number: 1, ..NAME }));
    assert!(!replaces(ConnectionName { client: [2; 16], ..NAME }));
    assert!(!replaces(ConnectionName { client: [2; 16], process: 8, ..NAME }));
    assert!(!named(NAME, "other", false).replaces(&former));
    assert!(!named(NAME, "v", true).replaces(&former), "a reader must not disconnect a writer");
    assert!(!Terms::default().replaces(&Terms::default()));
}

#[test]
fn a_change_during_the_handshake_ends_the_clients_that_it_would_have_disconnected() {
    let told = described(1, 3, 1);
    let lossy = described(1, 3, 3);
    let grown = Description { size_bytes: 8192, ..told };
    let changes = [Some(told), Some(lossy), Some(grown), Some(described(1, 4, 1)), None];
    let ends = |terms: Terms| changes.map(|current| terms.is_outdated(&told, current));
    assert_eq!(ends(Terms::default()), [false, false, false, true, true]);
    assert_eq!(ends(keeping()), [false, true, false, true, true]);
    assert_eq!(ends(named(NAME, "v", false)), [false, false, true, true, true]);
}

#[test]
fn a_handshake_for_a_shared_volume_outlives_its_turn_but_not_its_run() {
    let told = Description { is_shared: true, ..described(1, 3, 1) };
    let changes = [described(1, 5, 1), described(1, 5, 3), described(1, 5, 4)];
    let ends = |terms: Terms| changes.map(|current| terms.is_outdated(&told, Some(current)));
    assert_eq!(ends(Terms::default()), [false, false, true]);
    assert_eq!(ends(keeping()), [false, true, true]);
}
