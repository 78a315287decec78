//! Finds out who makes a call, and refuses it before its body is read if the caller's role does not allow the method.

use crate::route::{to_status, unavailable};
use quoin_api::v1;
use quoin_cluster_manager::member::{Audience, Caller};
use quoin_identity::{Origin, Security, Unvouched, Voucher};
use quoin_rpc::connections::Visitor;
use quoin_rpc::{DELEGATION, Refusal, headers};
use quoin_service::refusals;
use quoin_types::identity::{Certified, Principal, Role};
use std::fmt;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status};

/// The header in which a manager says whose call it forwards.
pub(crate) const CALLER: &str = "quoin-caller-bin";
/// Anybody can ask for a review, and must not be able to flood the API server with them.
static REVIEWS: Semaphore = Semaphore::const_new(16);

/// A caller, and where it is.
#[derive(Clone, Debug)]
pub(crate) struct Asker {
    pub(crate) caller: Caller,
    address: String,
}

impl fmt::Display for Asker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.caller, self.address)
    }
}

impl Asker {
    /// Who has made a call that was [admitted](admit).
    pub(crate) fn of<Q>(request: &Request<Q>) -> &Self {
        request.extensions().get().expect("every call has been admitted")
    }

    /// Somebody whose certificate was revoked. Every revocation covers the serial number 0.
    pub(crate) fn revoked(principal: Principal, visitor: &Visitor) -> Self {
        let caller = Caller::Known(Certified { principal, serial: 0, public_key: Vec::new() });
        Self { caller, address: visitor.address.to_string() }
    }

    pub(crate) fn to_message(&self) -> v1::ForwardedCaller {
        let base = v1::ForwardedCaller { address: self.address.clone(), ..Default::default() };
        match self.caller.clone() {
            Caller::Known(Certified { principal, serial, public_key }) => {
                v1::ForwardedCaller { principal: principal.to_string(), serial, public_key, ..base }
            }
            Caller::Vouched(principal) => {
                v1::ForwardedCaller { principal: principal.to_string(), vouched: true, ..base }
            }
            Caller::Anonymous | Caller::Leader => base,
        }
    }

    fn from_message(
        v1::ForwardedCaller { principal, serial, public_key, vouched, address }: v1::ForwardedCaller,
    ) -> Self {
        let caller = match principal.parse() {
            Ok(principal) if vouched => Caller::Vouched(principal),
            Ok(principal) => Caller::Known(Certified { principal, serial, public_key }),
            Err(_) => Caller::Anonymous,
        };
        Self { caller, address }
    }
}

/// Who may call a method. Those that are not requests of the member's table are listed here.
fn audience(path: &str) -> Audience {
    match path {
        "/quoin.v1.Cluster/DescribeManager" => Audience::Admins,
        "/quoin.v1.Cluster/HandAuthority" => Audience::KnownAdmins,
        "/quoin.v1.Cluster/GetUsage" => Audience::Viewers,
        "/quoin.v1.Cluster/ClaimAlerts" => Audience::Hosts,
        "/quoin.v1.Cluster/TryPorts" => Audience::Machines,
        "/quoin.v1.Agent/WatchReplicas" => Audience::Nodes,
        "/quoin.v1.Agent/WatchGateway" => Audience::Gateways,
        "/quoin.v1.Identity/WatchTrust" => Audience::Members,
        _ if path.starts_with("/quoin.v1.Raft/") => Audience::Managers,
        // A later version's method, about which its callers must learn that it is not implemented.
        _ => Audience::of_path(path).unwrap_or(Audience::Viewers),
    }
}

/// The name of the method in a path, which anybody can make as long as they like.
fn method_of(path: &str) -> &str {
    const BYTES_MAX: usize = 40;
    let method = path.rsplit_once('/').map_or(path, |(_, method)| method);
    &method[..method.floor_char_boundary(BYTES_MAX)]
}

/// Checks a call, and adds its [`Asker`].
pub(crate) fn admit(
    security: &Security,
    request: &mut http::Request<Body>,
    visitor: &Visitor,
) -> Result<(), Status> {
    let is_manager = visitor.origin.principal().is_some_and(|principal| principal.role == Role::Manager);
    let forwarded = headers::get(request.headers_mut(), CALLER).filter(|_| is_manager);
    let asker = forwarded.map(Asker::from_message).unwrap_or_else(|| {
        let caller = if let Origin::Known(peer) = &visitor.origin {
            Caller::Known(peer.certified.clone())
        } else {
            Caller::Anonymous
        };
        Asker { caller, address: visitor.address.to_string() }
    });
    let (audience, trust) = (audience(request.uri().path()), security.trust());
    let method = method_of(request.uri().path());
    let asker = match request.headers().contains_key(DELEGATION) {
        true => delegator(security, request.headers(), &asker, method, audience)?,
        false => asker,
    };
    // Once there is a CA, all managers have it, even while the cluster is open to everybody else.
    let is_required =
        trust.message().required || (audience == Audience::Managers && !trust.message().signer.is_empty());
    asker.caller.may_call(method, audience, is_required).map_err(to_status)?;
    request.extensions_mut().insert(asker);
    Ok(())
}

/// The person in whose name a console makes a call.
fn delegator(
    security: &Security,
    headers: &http::HeaderMap,
    console: &Asker,
    method: &str,
    audience: Audience,
) -> Result<Asker, Status> {
    let signed = MetadataMap::from_headers(headers.clone())
        .get_bin(DELEGATION)
        .and_then(|value| value.to_bytes().ok());
    let verified = match (console.caller.principal(), signed) {
        _ if !audience.admits_delegations() => Err(format!("a console may not call {method} for anybody")),
        (Some(holder), Some(signed)) => security
            .trust()
            .verify_delegation(&signed, holder, quoin_os::clock::unix_ms())
            .map_err(|error| error.to_string()),
        _ => Err("a login needs a console with a certificate".to_owned()),
    };
    match verified {
        Ok(delegated) => {
            let address = format!("{}, through {}", console.address, console.caller);
            Ok(Asker { caller: Caller::Known(delegated.person.certified), address })
        }
        Err(message) => {
            let (code, hint) =
                ("invalid_login".to_owned(), "log in again, with `quoin console login`".to_owned());
            Err(Refusal { code, message, hint }.into_status(Code::PermissionDenied))
        }
    }
}

/// Has a newcomer's service account token reviewed, if it has one. The token goes no further.
pub(crate) async fn vouch(
    voucher: Option<&dyn Voucher>,
    request: &mut Request<v1::JoinRequest>,
) -> Result<(), Status> {
    let token = std::mem::take(&mut request.get_mut().service_account);
    if token.is_empty() {
        return Ok(());
    }
    let reviewed = match (voucher, REVIEWS.try_acquire()) {
        (None, _) => Err(Unvouched::Refused("this manager has no `join_namespace`".to_owned())),
        (_, Err(_)) => Err(Unvouched::Unavailable("too many are joining at once".to_owned())),
        (Some(voucher), Ok(_turn)) => voucher.review(&token).await,
    };
    let asker = Asker::of(request).clone();
    match reviewed {
        Ok(principal) => {
            request.extensions_mut().insert(Asker { caller: Caller::Vouched(principal), ..asker });
        }
        Err(Unvouched::Unavailable(why)) => return Err(unavailable("no_review", &why, "")),
        Err(Unvouched::Refused(why)) => {
            let (code, message) = ("service_account", format!("the service account token is refused: {why}"));
            refusals::record(code, asker, &message);
            return Err(Refusal { code: code.to_owned(), message, hint: String::new() }
                .into_status(Code::PermissionDenied));
        }
    }
    Ok(())
}
