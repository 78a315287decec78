//! The keys of this manager's CAs: its own certificates, whom it trusts, and everything that it signs.

use crate::ca_files::CaFiles;
use crate::driver::Handle;
use crate::run::RunError;
use quoin_api::v1;
use quoin_cluster::State;
use quoin_cluster_manager::member::{Caller, Reply, Request};
use quoin_cluster_manager::shared::Shared;
use quoin_identity::{Authority, AuthorityId, Credentials, Error, Key, Security, Trust};
use quoin_types::identity::{Certified, Principal, Role};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(crate) struct Signer {
    files: Mutex<CaFiles>,
    /// The CAs that have signed its present certificates.
    issuers: Mutex<Vec<AuthorityId>>,
    key: Key,
    own: Principal,
    pub(crate) security: Security,
    /// The history that was proven last, and with which credentials. Every response has it.
    proven: Mutex<Option<(v1::History, Credentials)>>,
}

impl Signer {
    pub(crate) fn load(files: CaFiles, number: u64, security: Security) -> Result<Self, Error> {
        let (files, issuers) = (Mutex::new(files), Mutex::default());
        let own = Principal::new(Role::Manager, number);
        Ok(Self { files, issuers, key: Key::generate()?, own, security, proven: Mutex::default() })
    }

    fn files(&self) -> MutexGuard<'_, CaFiles> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn authorities(&self) -> Vec<v1::Authority> {
        self.files().authorities().iter().map(|one| one.to_message()).collect()
    }

    /// Stores the next CA, and trusts it.
    pub(crate) fn add(&self, file: &[u8], state: &State) -> Result<(), RunError> {
        self.files().add(Authority::from_pem(file)?, state.security().trust())?;
        self.update(state)
    }

    pub(crate) fn describe(&self, state: &State) -> Result<v1::HandAuthorityReply, Error> {
        let (mut files, trust) = (self.files(), state.security().trust());
        // The answer may come before `follow` has seen this state.
        files.drop_retired(trust);
        Ok(v1::HandAuthorityReply {
            held: files.stored()?,
            trusted: trust.authorities.iter().map(|one| one.id.clone()).collect(),
            prepared: files.prepared(trust).unwrap_or_default(),
        })
    }

    /// Trusts what the state says, and the CAs that it has itself: whoever has one of those could be a manager anyway.
    pub(crate) fn update(&self, state: &State) -> Result<(), RunError> {
        let mut trust = state.security().trust().clone();
        // It stays locked, so that the last update is made with the last CAs.
        let mut files = self.files();
        files.drop_retired(&trust);
        let all = files.authorities();
        let mut own: Vec<&Authority> =
            all.iter().map(Arc::as_ref).filter(|one| !trust.has_retired(&one.id())).collect();
        if own.is_empty() {
            return match (state.security().has_authority(), all.is_empty()) {
                (false, _) => Ok(()),
                (true, true) => Err(RunError::NeedsCa),
                (true, false) => Err(RunError::RetiredCa),
            };
        }
        // Ordinary clients look only at the first certificate, and the oldest CA is the one that all of them know.
        own.sort_by_key(|one| {
            trust.authorities.iter().position(|known| known.id == one.id()).unwrap_or(usize::MAX)
        });
        if state.security().has_authority() && !trust.has_authority(&own[0].id()) {
            tracing::warn!(
                "`ca` lacks the cluster's CA: unless that is lost and all managers get the new one, correct it"
            );
        }
        let unrecorded: Vec<_> =
            own.iter().filter(|one| !trust.has_authority(&one.id())).map(|one| one.to_message()).collect();
        trust.authorities.extend(unrecorded);
        // Without a state, it could be given one by anybody who gets it to use plain text.
        trust.required |= state.cluster_id().is_none();
        let ids: Vec<AuthorityId> = own.iter().map(|one| one.id()).collect();
        let mut issuers = self.issuers.lock().unwrap_or_else(PoisonError::into_inner);
        let credentials = match self.security.credentials() {
            // New certificates would end its connections.
            Some(held) if issuers.len() == ids.len() && ids.iter().all(|id| issuers.contains(id)) => held,
            _ => Credentials::self_signed(self.key.clone(), self.own.clone(), own)?,
        };
        *issuers = ids;
        self.security.set((Some(credentials), Trust::new(trust)?));
        Ok(())
    }

    /// Keeps up with the state. Ends only if this manager lacks the cluster's CA.
    pub(crate) async fn follow(&self, shared: &Shared, member: &Handle) -> RunError {
        let (mut applied, mut last) = (shared.applied.subscribe(), None);
        loop {
            let updated = {
                let state = shared.state();
                let now = (state.cluster_id(), state.roster_revision(), state.security().has_authority());
                (last.replace(now) != Some(now)).then(|| self.update(&state))
            };
            match updated {
                Some(Err(error)) => return error,
                Some(Ok(())) => member.set_authorities(self.authorities()).await,
                None => {}
            }
            // `shared` has the sender.
            let _ = applied.changed().await;
        }
    }

    /// C7: adds the proof to a history that a recovery has begun, so that members can pass it on.
    pub(crate) fn prove(&self, mut history: v1::History) -> v1::History {
        let Some(own) = self.security.credentials().filter(|_| history.began_with_recovery()) else {
            return history;
        };
        let mut proven = self.proven.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((known, signer)) = &*proven
            && known.id == history.id
            && signer.certificates() == own.certificates()
        {
            return known.clone();
        }
        match own.prove(&history) {
            Ok(proof) => {
                history.proof = proof;
                *proven = Some((history.clone(), own));
            }
            Err(error) => tracing::warn!(%error, "cannot sign the recovery"),
        }
        history
    }

    /// Adds the certificate, the keys or the grant that a reply calls for.
    pub(crate) fn complete(
        &self,
        caller: &Caller,
        request: &Request,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        match (request, reply) {
            (_, Reply::Join(issued) | Reply::AdmitRole(issued)) => self.issue(issued),
            (_, Reply::FetchAuthorities(reply)) => {
                let trust = self.security.trust();
                let all = self.files().authorities();
                let current = all.iter().filter(|one| !trust.message().has_retired(&one.id()));
                reply.files = current.map(|one| one.to_pem().as_bytes().to_vec()).collect();
                Ok(())
            }
            (Request::Renew(held), Reply::Renew(issued)) => {
                let is_current = issued.trust.as_ref().is_some_and(|trust| trust.signer == held.issuer);
                if is_current { Ok(()) } else { self.issue(issued) }
            }
            (_, Reply::Attach(v1::AttachReply { volume: Some(volume), cluster_id, .. })) => {
                self.grant(cluster_id, volume)
            }
            (_, Reply::Locate(location)) => {
                if let Some((own, holder)) = self.security.credentials().zip(caller.principal()) {
                    location.grant = own.sign(&v1::Grant::for_location(holder, location))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Adds the grant for a volume's gateway. One that has no certificate yet gets it, too, because it may join later.
    pub(crate) fn grant(&self, cluster_id: &[u8], volume: &mut v1::Volume) -> Result<(), Error> {
        let Some(own) = self.security.credentials() else { return Ok(()) };
        if let Some((grant, attachment)) =
            v1::Grant::for_attachment(cluster_id, volume).zip(volume.attachment.as_mut())
        {
            attachment.grant = own.sign(&grant)?;
        }
        Ok(())
    }

    fn issue(&self, issued: &mut v1::Issued) -> Result<(), Error> {
        let signs =
            |one: &Arc<Authority>| issued.trust.as_ref().is_some_and(|trust| trust.signer == one.id());
        let lacks = || Error::Invalid(format!("{} lacks the cluster's CA in `ca`", self.own));
        let authority = self.files().authorities().into_iter().find(signs).ok_or_else(lacks)?;
        let principal =
            issued.principal.parse().map_err(|_| Error::Invalid("a member has no role".to_owned()))?;
        issued.certificate = authority.sign(&Certified {
            principal,
            serial: issued.serial,
            public_key: issued.public_key.clone(),
        })?;
        Ok(())
    }
}
