//! Refuses managers that are too old for this program, before they get a request. They would ignore the fields that they
//! do not know, and so create a volume in the wrong pool, for example.
//!
//! It does not check the other direction: the managers refuse roles that are too old.

use crate::headers::Link;
use crate::{ClusterClient, Refusal, is_unreachable};
use quoin_api::v1::{ListManagersRequest, Manager, ManagerRole};
use quoin_types::ReleaseNumber;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::{Code, Status};

/// The code of the refusal.
pub(crate) const OLD_MANAGERS: &str = "old_managers";

/// Whether a client has seen that its managers are new enough. Until then, it asks before each call.
#[derive(Default, Debug)]
pub(crate) struct Versions {
    have_passed: AtomicBool,
}

impl Versions {
    /// Every role may list the managers, and every version answers that, even without a leader.
    pub(crate) async fn check(&self, link: Link) -> Result<(), Status> {
        if self.have_passed.load(Ordering::Relaxed) {
            return Ok(());
        }
        match ClusterClient::new(link).list_managers(ListManagersRequest {}).await {
            Ok(reply) => _ = self.have_passed.fetch_or(judge(&reply.get_ref().managers)?, Ordering::Relaxed),
            Err(status) if is_unreachable(&status) => return Err(status),
            // A caller that may not even look is refused its own request too, and in better words.
            Err(_) => {}
        }
        Ok(())
    }
}

/// `false` if the list has no member that runs, as that of a manager which has not joined yet. Followers count too, because
/// they drop unknown fields when they forward a request.
fn judge(managers: &[Manager]) -> Result<bool, Status> {
    let running =
        Vec::from_iter(managers.iter().filter(|one| one.reachable && one.role() != ManagerRole::Waiting));
    let is_old = |one: &&&Manager| {
        ReleaseNumber::of(&one.version).is_some_and(|release| release < ReleaseNumber::OLDEST)
    };
    let found = match running.iter().find(is_old) {
        Some(old) => format!("the cluster manager at {} runs version {}", old.address, old.version),
        // A manager may not know the versions of the others yet, but it names its own.
        None if running.is_empty() || running.iter().any(|one| !one.version.is_empty()) => {
            return Ok(!running.is_empty());
        }
        None => "the cluster managers run a version before 0.3.0".to_owned(),
    };
    let refusal = Refusal {
        code: OLD_MANAGERS.to_owned(),
        message: format!("{found}, and this program needs {} or later", ReleaseNumber::OLDEST),
        hint: ReleaseNumber::way_to_upgrade("the cluster"),
    };
    Err(refusal.into_status(Code::FailedPrecondition))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Managers;
    use quoin_api::v1::{CheckSharingReply, CheckSharingRequest, ListManagersReply};
    use std::convert::Infallible;
    use std::future::{Ready, ready};
    use std::sync::{Arc, Mutex};
    use std::task::{Context, Poll};
    use tonic::body::Body;
    use tonic::codegen::{BoxFuture, Service, http};
    use tonic::server::{Grpc, UnaryService};
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    fn running(version: &str) -> Manager {
        Manager {
            version: version.to_owned(),
            reachable: true,
            address: "m:1".to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn only_members_that_run_an_old_version_are_refused() {
        let down = Manager { reachable: false, ..running("0.4.0") };
        let waiting = Manager { role: ManagerRole::Waiting.into(), ..running("0.4.0") };
        for (managers, expected) in [
            (vec![running("0.5.0+abc"), running("0.10.0"), running("1.0.0"), running("")], Some(true)),
            (vec![running("0.5.0"), down.clone(), waiting], Some(true)),
            (vec![running("0.5.0"), running("0.4.0+abc")], None),
            (vec![running(""), running("")], None),
            (vec![down], Some(false)),
            (Vec::new(), Some(false)),
        ] {
            assert_eq!(judge(&managers).ok(), expected, "{managers:?}");
        }
    }

    /// A manager of some version, which notes the methods that it is asked.
    #[derive(Clone, Default)]
    struct Fake(Arc<Mutex<(&'static str, Vec<String>)>>);

    /// Other methods take this for an empty reply, since they do not know its fields.
    impl UnaryService<ListManagersRequest> for Fake {
        type Response = ListManagersReply;
        type Future = Ready<Result<tonic::Response<ListManagersReply>, Status>>;

        fn call(&mut self, _: tonic::Request<ListManagersRequest>) -> Self::Future {
            let managers = vec![running(self.0.lock().unwrap().0)];
            ready(Ok(ListManagersReply { managers, ..Default::default() }.into()))
        }
    }

    impl Service<http::Request<Body>> for Fake {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = BoxFuture<Self::Response, Infallible>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            self.0.lock().unwrap().1.extend(request.uri().path().rsplit('/').next().map(str::to_owned));
            let fake = self.clone();
            Box::pin(
                async move { Ok(Grpc::new(tonic_prost::ProstCodec::default()).unary(fake, request).await) },
            )
        }
    }

    #[tokio::test]
    async fn an_old_manager_gets_no_request_and_a_new_one_is_checked_once() {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let managers = Managers::new(&[incoming.local_addr().unwrap().to_string()]).unwrap();
        let fake = Fake::default();
        tokio::spawn(Server::builder().serve_with_incoming(fake.clone(), incoming));
        let ask = async || crate::ask!(managers, check_sharing, CheckSharingRequest {}).await;

        fake.0.lock().unwrap().0 = "0.4.0";
        let Refusal { code, message, hint } = Refusal::from(&ask().await.unwrap_err());
        assert!(code == OLD_MANAGERS && message.contains("m:1 runs version 0.4.0"), "{message}");
        assert!(hint.contains("to 0.5.0 first") && hint.contains("stop the whole cluster"), "{hint}");
        assert!(managers.check_accepted().unwrap_err().contains(&hint));

        fake.0.lock().unwrap().0 = "0.5.0";
        for _ in 0..2 {
            assert_eq!(ask().await.unwrap(), CheckSharingReply {});
        }
        assert_eq!(managers.check_accepted(), Ok(()));
        assert_eq!(
            fake.0.lock().unwrap().1,
            ["ListManagers", "ListManagers", "CheckSharing", "CheckSharing"]
        );
    }
}
