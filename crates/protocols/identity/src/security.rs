//! What a process knows now about itself and its cluster. Its connections follow every change.

use crate::{Credentials, Error, Peer, Trust, Untrusted};
use quoin_api::v1;
use quoin_types::NodeId;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// Who is at the other end of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A process of this machine, behind a Unix socket that only the same user can open.
    Local,
    /// Somebody without a certificate.
    Anonymous,
    /// Somebody with a certificate that was valid at the handshake.
    Known(Peer),
    /// Somebody with a certificate that was not. The handshake is completed only to tell it why.
    Untrusted(Untrusted),
}

impl Origin {
    /// Who it has proven to be.
    pub fn principal(&self) -> Option<&Principal> {
        if let Self::Known(peer) = self { Some(&peer.certified.principal) } else { None }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("local"),
            Self::Known(peer) => peer.certified.principal.fmt(f),
            Self::Untrusted(Untrusted::Revoked(principal)) => f.write_str(principal),
            Self::Anonymous | Self::Untrusted(_) => f.write_str("anonymous"),
        }
    }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Known {
    pub(crate) credentials: Option<Credentials>,
    pub(crate) trust: Arc<Trust>,
}

/// A process's credentials and trust. Clones share them. By default there are none, and everything is plain text.
#[derive(Clone, Default, Debug)]
pub struct Security {
    known: watch::Sender<Known>,
    node_names: Arc<Mutex<BTreeMap<NodeId, String>>>,
}

impl Security {
    /// Takes new credentials and trust. Connections that they no longer allow end.
    pub fn set(&self, (credentials, trust): (Option<Credentials>, Trust)) {
        self.known.send_replace(Known { credentials, trust: Arc::new(trust) });
    }

    /// Allows no connection at all, until there are credentials.
    pub fn forbid_plain_text(&self) {
        let trust = Trust::new(v1::Trust { required: true, ..v1::Trust::default() }).expect("it has no CA");
        self.set((None, trust));
    }

    pub(crate) fn known(&self) -> Known {
        self.known.borrow().clone()
    }

    /// The present credentials.
    pub fn credentials(&self) -> Option<Credentials> {
        self.known.borrow().credentials.clone()
    }

    /// The present trust.
    pub fn trust(&self) -> Arc<Trust> {
        self.known.borrow().trust.clone()
    }

    /// Whether connections without a certificate are refused.
    pub fn is_required(&self) -> bool {
        self.known.borrow().trust.message().required
    }

    /// Whether this process knows a CA, so that it can begin connections with TLS.
    pub fn has_authority(&self) -> bool {
        !self.known.borrow().trust.message().authorities.is_empty()
    }

    /// Ends when a connection must be closed, because the terms on which it was accepted have changed. Call this before
    /// checking [`Security::is_required`], so that no change falls between the two.
    pub fn until_shut_out(&self, origin: &Origin) -> impl Future<Output = ()> + Send + use<> {
        let origin = origin.clone();
        // A manager that records its first CA stops talking to the other managers in plain text.
        let terms = |trust: &v1::Trust| (trust.required, trust.signer.is_empty());
        let before = terms(self.trust().message());
        self.until(move |Known { trust, .. }| match &origin {
            Origin::Known(peer) => trust.still_trusts(peer).is_err(),
            Origin::Anonymous => terms(trust.message()) != before,
            Origin::Local | Origin::Untrusted(_) => false,
        })
    }

    /// Ends when this process has another certificate than now, or its first one.
    pub fn until_renewed(&self) -> impl Future<Output = ()> + Send + use<> {
        let first = |known: &Known| known.credentials.as_ref().map(|own| own.certificates()[0].clone());
        let before = first(&self.known.borrow());
        self.until(move |known| first(known) != before)
    }

    fn until<F: Fn(&Known) -> bool + Send>(&self, is_so: F) -> impl Future<Output = ()> + Send + use<F> {
        let security = self.clone();
        async move { drop(security.known.subscribe().wait_for(is_so).await) }
    }

    /// Notes what the managers call some storage nodes, so that no other can answer in their place.
    pub fn learn_nodes<'a>(&self, nodes: impl IntoIterator<Item = (u64, &'a str)>) {
        let nodes = nodes.into_iter().map(|(id, name)| (NodeId(id), name.to_owned()));
        self.node_names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(nodes.filter(|(id, _)| !id.is_mover()));
    }

    /// Whether a certificate fits this storage node, as far as its name is known.
    pub fn may_be_node(&self, id: NodeId, principal: &Principal) -> bool {
        let names = self.node_names.lock().unwrap_or_else(PoisonError::into_inner);
        principal.role == Role::StorageNode && names.get(&id).is_none_or(|name| *name == principal.name)
    }

    /// Reads a grant that was shown on a connection. A storage node shows that of the gateway which has ordered it to
    /// pull, and everybody else its own.
    pub fn accept_grant(
        &self,
        origin: &Origin,
        cluster_id: &[u8],
        signed: &[u8],
    ) -> Result<v1::Grant, Error> {
        // Such a connection is allowed everything for as long as it is allowed at all.
        let Some(principal) = origin.principal() else { return crate::read_unchecked(signed) };
        let grant = self.trust().verify_grant(signed)?;
        let is_pull = principal.role == Role::StorageNode && grant.snapshots.is_empty();
        if grant.cluster_id != cluster_id || !(is_pull || grant.holder == principal.to_string()) {
            return Err(Error::Invalid(format!("the grant is for {}, or for another cluster", grant.holder)));
        }
        Ok(grant)
    }
}
