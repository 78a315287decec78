//! A cluster of the nodes `a`, `b` and `c`. The pods are on `a`, and the operator is on `c`.

mod api_server;
mod managers;

use api_server::Objects;
use axum::Router;
use axum::http::StatusCode;
use managers::Managers;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use quoin_cluster::policy::Policy;
use quoin_csi::{DRIVER, TOPOLOGY_ATTACH, VolumeHandle};
use quoin_kubernetes::{Duties, Kubernetes, operate};
use quoin_types::{ClusterId, VolumeId};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};

pub(crate) const AFTER_MS: u64 = 240;
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
pub(crate) const FAILED: &str = "csi.quoin.io/failed";

pub(crate) struct World {
    pub(crate) api: Arc<Mutex<Objects>>,
    pub(crate) kubernetes: Kubernetes,
    pub(crate) managers: Managers,
    pub(crate) check_claims_every: Duration,
    pub(crate) delete_leftovers: bool,
    pub(crate) keep_leftovers_for: Duration,
    /// The policies that the chart declares.
    pub(crate) policies: Vec<Policy>,
    /// What the node plugin's `/readyz` answers.
    pub(crate) readyz: Arc<Mutex<StatusCode>>,
    /// That of the operator that started last.
    registry: RefCell<Registry>,
    open_port: u16,
    /// Bound, so that nobody else gets its port, but not listening.
    closed: TcpSocket,
}

impl World {
    /// The pod `db` has volume 1.
    pub(crate) async fn new() -> Self {
        let (api, readyz) = (Arc::<Mutex<Objects>>::default(), Arc::new(Mutex::new(StatusCode::OK)));
        let mut config = kube::Config::new(api_server::serve(api.clone()).await);
        config.root_cert = Some(Vec::new());
        let (open, closed) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpSocket::new_v4().unwrap());
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (open_port, status) = (open.local_addr().unwrap().port(), readyz.clone());
        let ready = axum::routing::get(move || async move { *status.lock() });
        tokio::spawn(axum::serve(open, Router::new().route("/readyz", ready)).into_future());
        let (kubernetes, (managers, registry)) = (Kubernetes::new(config).unwrap(), Default::default());
        let check_claims_every = Duration::from_secs(3600);
        let world = Self {
            api,
            kubernetes,
            managers,
            check_claims_every,
            delete_leftovers: false,
            keep_leftovers_for: Duration::from_secs(24 * 3600),
            policies: Vec::new(),
            readyz,
            registry,
            open_port,
            closed,
        };
        ["a", "b", "c"].into_iter().for_each(|name| world.node(name));
        world.pod("db", &[1]);
        world
    }

    /// Runs an operator during `script`, and ends it abruptly.
    pub(crate) async fn operating(&self, script: impl Future<Output = ()>) {
        let duties = Duties {
            namespace: "quoin".to_owned(),
            node: Some("c".to_owned()),
            failover_after: Some(Duration::from_millis(AFTER_MS)),
            local_classes: [("own".to_owned(), "/var/lib/quoin/storage".to_owned())].into(),
            check_claims_every: self.check_claims_every,
            delete_leftovers: self.delete_leftovers,
            keep_leftovers_for: self.keep_leftovers_for,
            policies: self.policies.clone(),
        };
        self.registry.take();
        let work = operate(duties, &self.kubernetes, &self.managers, &mut self.registry.borrow_mut());
        tokio::select! {
            () = work => panic!("the operator has ended"),
            () = script => {}
        }
    }

    pub(crate) async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = quoin_os::clock::now() + Duration::from_secs(60);
        while !holds() {
            assert!(quoin_os::clock::now() < deadline, "waited in vain for {what}: {}", self.get("nodes/a"));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) async fn until_event(&self, object: &str, reason: &str) {
        self.until(reason, || self.event(object, reason).is_some()).await;
    }

    /// Lets the operator look at the gateways for twice as long as a failover takes.
    pub(crate) async fn give_it_time(&self) {
        let enough = self.managers.polls.get() + 24;
        self.until("more polls", || self.managers.polls.get() >= enough).await;
    }

    pub(crate) fn get(&self, key: &str) -> Value {
        self.api.lock().get(key)
    }

    pub(crate) fn apply(&self, key: &str, patch: Value) {
        self.api.lock().apply(key, patch);
    }

    /// Adds a healthy node, or brings one back.
    pub(crate) fn node(&self, name: &str) {
        let labels = json!({ TOPOLOGY_ATTACH: "true", "kubernetes.io/hostname": format!("host-{name}") });
        let status = json!({
            "addresses": [{ "type": "InternalIP", "address": "127.0.0.1" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        });
        self.apply(&format!("nodes/{name}"), json!({ "metadata": { "labels": labels }, "status": status }));
        self.kubelet(name, true);
        self.managers.hear(name, 0, false);
    }

    pub(crate) fn kubelet(&self, node: &str, answers: bool) {
        let endpoints = json!({ "kubeletEndpoint": { "Port": self.port(answers) } });
        self.apply(&format!("nodes/{node}"), json!({ "status": { "daemonEndpoints": endpoints } }));
    }

    pub(crate) fn plugin(&self, answers: bool) {
        let port = json!({ "name": "csi-node-admin", "containerPort": self.port(answers) });
        let spec = json!({ "nodeName": "a", "containers": [{ "name": "plugin", "ports": [port] }] });
        self.apply("pods/quoin/node", json!({ "spec": spec, "status": { "podIP": "127.0.0.1" } }));
    }

    fn port(&self, answers: bool) -> u16 {
        if answers { self.open_port } else { self.closed.local_addr().unwrap().port() }
    }

    /// Kubernetes has not heard from the node for long.
    pub(crate) fn give_up(&self, node: &str) {
        let status = json!({ "conditions": [{ "type": "Ready", "status": "Unknown" }] });
        self.apply(&format!("nodes/{node}"), json!({ "status": status }));
        self.managers.hear(node, 5 * AFTER_MS, false);
    }

    pub(crate) fn kill(&self, node: &str) {
        self.kubelet(node, false);
        self.managers.hear(node, AFTER_MS, false);
    }

    /// Adds a StatefulSet's pod whose Quoin volumes are mounted.
    pub(crate) fn pod(&self, name: &str, volumes: &[u64]) {
        let (mut sources, mut in_use) = (vec![json!({ "name": "token", "projected": {} })], self.in_use());
        for volume in volumes {
            let (name, csi) =
                (format!("v{volume}"), json!({ "driver": DRIVER, "volumeHandle": handle(*volume) }));
            self.apply(
                &format!("persistentvolumes/{name}"),
                json!({ "spec": { "csi": csi, "accessModes": ["ReadWriteOnce"] } }),
            );
            self.apply(
                &format!("persistentvolumeclaims/app/{name}"),
                json!({ "spec": { "volumeName": name } }),
            );
            sources.push(json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }));
            in_use.push(unique_name(*volume));
        }
        let spec = json!({ "nodeName": "a", "volumes": sources });
        self.apply(&format!("pods/app/{name}"), json!({ "metadata": owned_by("StatefulSet"), "spec": spec }));
        self.set_in_use(&in_use);
    }

    pub(crate) fn in_use(&self) -> Vec<String> {
        serde_json::from_value(self.get("nodes/a")["status"]["volumesInUse"].take()).unwrap_or_default()
    }

    pub(crate) fn set_in_use(&self, names: &[String]) {
        self.apply("nodes/a", json!({ "status": { "volumesInUse": names } }));
    }

    pub(crate) fn pods(&self) -> Vec<Value> {
        self.api.lock().list("pods/app").iter().map(|pod| pod["metadata"]["name"].clone()).collect()
    }

    pub(crate) fn taints(&self) -> Vec<Value> {
        self.get("nodes/a")["spec"]["taints"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|taint| taint["key"].clone())
            .collect()
    }

    pub(crate) fn fenced(&self) -> Vec<u64> {
        self.managers.withdrawn.borrow().iter().copied().collect()
    }

    /// The event's message.
    pub(crate) fn event(&self, object: &str, reason: &str) -> Option<String> {
        let events = self.api.lock().list("events");
        let event = events
            .iter()
            .find(|event| event["involvedObject"]["name"] == object && event["reason"] == reason)?;
        Some(event["message"].to_string())
    }

    pub(crate) fn requests(&self, prefix: &str) -> usize {
        self.api.lock().requests.iter().filter(|request| request.starts_with(prefix)).count()
    }

    pub(crate) fn metric(&self, name: &str) -> u64 {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry.borrow()).unwrap();
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    }
}

pub(crate) fn owned_by(kind: &str) -> Value {
    json!({ "ownerReferences": [{ "kind": kind, "controller": true }] })
}

pub(crate) fn handle(volume: u64) -> String {
    VolumeHandle { cluster: ClusterId::default(), volume: VolumeId(volume) }.to_string()
}

pub(crate) fn unique_name(volume: u64) -> String {
    format!("kubernetes.io/csi/{DRIVER}^{}", handle(volume))
}
