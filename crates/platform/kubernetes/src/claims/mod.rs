//! Does what the labels and annotations of bound claims ask for: policies for their volumes, and automatic growth. It also
//! records each claim in its volume's labels, and the volume's health in the claim's events.
//!
//! Claims cannot be listed by their annotations, so each round goes through all of them, page by page. What is
//! remembered between rounds only saves requests and repeated events; a new operator finds it all out again.

mod default_class;
mod growth;
mod health;
mod policies;
mod record;
mod resize;
mod wishes;

use crate::api::{REPEAT_EVENT_AFTER, Reason, UPDATE_EVENT_AFTER};
use crate::metrics::BOUND_CLAIMS;
use crate::{Error, Operator, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Resource, ResourceExt};
use quoin_csi::{DRIVER, VolumeHandle};
use quoin_os::clock;
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::time::Duration;
use wishes::Wishes;

/// The pause grows with the number of claims, so that a large cluster costs no more than a small one.
const PAUSE_PER_CLAIM: Duration = Duration::from_millis(10);
const PAGE_CLAIMS: u32 = 200;
const MISSING: &str = "The claim's volume does not exist, so no pod can use it. Quoin has deleted nothing in Kubernetes. If the \
                       volume was deleted lately, `quoin volume undelete` brings it back. If the managers have lost their \
                       state, `quoin manager rebuild` reads it from the disks. Otherwise restore it from a backup: see \
                       docs/kubernetes/backups.md";

/// What is remembered about a claim.
#[derive(Default)]
struct Known {
    /// `None` if it belongs to another driver.
    volume: Option<VolumeHandle>,
    /// What was last recorded, and when.
    recorded: Option<(record::Terms, Moment)>,
    /// The policies that were last copied to the volume, and when.
    copied: Option<(wishes::Policies, Moment)>,
    /// Its size, and since when it has been seen with that and without a resize in progress.
    at_rest: Option<(u64, Moment)>,
    /// The last warning of each kind.
    warned: BTreeMap<&'static str, (String, Moment)>,
    health: health::History,
    /// Whether its volume was in the managers' last list.
    is_listed: bool,
    /// Whether they have said that it does not exist.
    is_missing: bool,
    /// The last round that has listed it.
    round: u64,
}

/// A claim that is bound to a Quoin volume.
struct Claim<'a> {
    object: &'a PersistentVolumeClaim,
    volume: VolumeHandle,
    wishes: Wishes,
    known: Known,
}

/// The task's memory.
#[derive(Default)]
struct Rounds {
    number: u64,
    /// By the claim's UID.
    known: BTreeMap<String, Known>,
    /// These three are found out once in a round.
    classes: Vec<StorageClass>,
    only_site: Option<String>,
    policies: Option<Vec<String>>,
    /// When the default classes were last reported.
    warned_of_defaults: Option<Moment>,
}

/// Never returns.
pub(crate) async fn run(operator: &Operator<'_>) {
    let mut rounds = Rounds::default();
    loop {
        if let Err(error) = rounds.next(operator).await {
            operator.metrics.failed(BOUND_CLAIMS, "go through the claims", &error);
        }
        let pause = PAUSE_PER_CLAIM * u32::try_from(rounds.known.len()).unwrap_or(u32::MAX);
        tokio::time::sleep(operator.duties.check_claims_every.max(pause)).await;
    }
}

impl Rounds {
    async fn next(&mut self, operator: &Operator<'_>) -> Result<()> {
        let (kubernetes, cached) = (operator.kubernetes, ListParams::default().match_any());
        (self.number, self.policies) = (self.number + 1, None);
        self.classes = kubernetes.retry(async || kubernetes.global().list(&cached).await).await?.items;
        self.only_site = record::only_site(&self.classes);
        let mut params = ListParams::default().limit(PAGE_CLAIMS);
        default_class::check(operator, &self.classes, &mut self.warned_of_defaults).await;
        let (mut problems, mut missing) = (None, Vec::new());
        loop {
            let page = kubernetes.retry(async || kubernetes.all_claims().list(&params).await).await?;
            let mut claims = Vec::new();
            for object in &page.items {
                match self.read(operator, object).await {
                    Ok(claim) => claims.extend(claim),
                    Err(error) => operator.metrics.failed(BOUND_CLAIMS, "read a claim's volume", &error),
                }
            }
            health::report(operator, &mut claims, &mut problems).await;
            let tended = self.tend(operator, &mut claims).await;
            let lacking = claims.iter().filter(|claim| claim.known.is_missing).map(|claim| claim.object);
            missing.extend(
                lacking
                    .map(|claim| format!("{}/{}", claim.namespace().unwrap_or_default(), claim.name_any())),
            );
            self.known.extend(
                claims.into_iter().map(|claim| (claim.object.uid().unwrap_or_default(), claim.known)),
            );
            tended?;
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => params = params.continue_token(&token),
                None => break,
            }
        }
        self.known.retain(|_, known| known.round == self.number);
        let had_some = operator.metrics.claims_without_volumes.set(missing.len() as i64) > 0;
        // The leader only keeps this in memory. A new operator does not know what the last one has told it.
        if had_some || !missing.is_empty() || self.number == 1 {
            operator.storage.report_missing(&missing).await?;
        }
        Ok(())
    }

    /// `None` unless the claim is bound to a Quoin volume, and stays.
    async fn read<'a>(
        &mut self,
        operator: &Operator<'_>,
        object: &'a PersistentVolumeClaim,
    ) -> Result<Option<Claim<'a>>> {
        let is_bound = object.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
        let Some(spec) =
            object.spec.as_ref().filter(|_| is_bound && object.metadata.deletion_timestamp.is_none())
        else {
            return Ok(None);
        };
        let uid = object.uid().unwrap_or_default();
        let mut known = match self.known.remove(&uid) {
            Some(known) => known,
            None => {
                let volume = handle(operator, spec.volume_name.as_deref().unwrap_or_default()).await?;
                Known { volume, ..Known::default() }
            }
        };
        known.round = self.number;
        let Some(volume) = known.volume else {
            self.known.insert(uid, known);
            return Ok(None);
        };
        let class = self.classes.iter().find(|class| class.metadata.name == spec.storage_class_name);
        let is_filesystem = spec.volume_mode.as_deref() != Some("Block");
        let mut wishes = wishes::read(&object.metadata, class.map(Resource::meta), is_filesystem);
        if class.is_none_or(|class| class.allow_volume_expansion != Some(true))
            && wishes.growth.take().is_some()
        {
            wishes.mistakes.push(
                "The claim cannot grow: it needs a StorageClass with allowVolumeExpansion: true".into(),
            );
        }
        let mut claim = Claim { object, volume, wishes, known };
        resize::watch(&mut claim);
        Ok(Some(claim))
    }

    /// Fails only if the managers do not answer, because then every further claim would wait for them in vain.
    async fn tend(&mut self, operator: &Operator<'_>, claims: &mut [Claim<'_>]) -> Result<()> {
        for claim in claims.iter_mut().filter(|claim| !claim.wishes.mistakes.is_empty()) {
            let message = claim.wishes.mistakes.join(". ");
            claim.warn(operator, "InvalidAnnotation", message).await;
        }
        for claim in claims.iter_mut() {
            let terms = record::Terms::of(claim.object, &self.classes, self.only_site.as_deref());
            // This comes first, because a policy may make a backup at once.
            if let Err(error) = record::apply(operator, claim, terms).await {
                claim.report(operator, record::FAILED, "record the claim for its backups", error).await?;
            }
            if claim.known.is_missing {
                claim.warn(operator, "VolumeMissing", MISSING.to_owned()).await;
            } else if let Err(error) = policies::apply(operator, claim, &mut self.policies).await {
                claim.report(operator, policies::FAILED, "apply the claim's policies", error).await?;
            }
        }
        let growing = claims.iter().filter(|claim| claim.wishes.growth.is_some());
        let volumes: Vec<_> = growing.map(|claim| claim.volume).collect();
        if volumes.is_empty() {
            return Ok(());
        }
        let (asked_at, filesystems) = (clock::now(), operator.storage.filesystems(&volumes).await);
        for claim in claims {
            let (Some(rule), Some((size, since))) = (claim.wishes.growth, claim.known.at_rest) else {
                continue;
            };
            let volume = Some(claim.volume.into());
            let done = match filesystems.as_ref().map(|all| all.iter().find(|one| one.volume == volume)) {
                Ok(Some(found)) => {
                    resize::consider(operator, claim, rule, (size, asked_at.since(since)), found).await
                }
                Ok(None) => Ok(()),
                Err(status) => Err(status.clone().into()),
            };
            if let Err(error) = done {
                claim.report(operator, resize::BLOCKED, "grow the claim", error).await?;
            }
        }
        Ok(())
    }
}

async fn persistent_volume(operator: &Operator<'_>, name: &str) -> Result<PersistentVolumeSpec> {
    let kubernetes = operator.kubernetes;
    let volume = kubernetes.retry(async || kubernetes.global::<PersistentVolume>().get(name).await).await?;
    Ok(volume.spec.unwrap_or_default())
}

/// The Quoin volume behind a PersistentVolume.
async fn handle(operator: &Operator<'_>, name: &str) -> Result<Option<VolumeHandle>> {
    let source = persistent_volume(operator, name).await?.csi.filter(|source| source.driver == DRIVER);
    Ok(source.and_then(|source| VolumeHandle::parse(&source.volume_handle)))
}

impl Claim<'_> {
    /// Records a warning, unless the claim has it already.
    async fn warn(&mut self, operator: &Operator<'_>, reason: &'static str, message: String) {
        let is_due = |(last, at): &(String, Moment)| {
            clock::now().since(*at) >= if *last == message { REPEAT_EVENT_AFTER } else { UPDATE_EVENT_AFTER }
        };
        if self.known.warned.get(reason).is_none_or(is_due) {
            operator.kubernetes.event(self.object.object_ref(&()), Reason::Warning(reason), &message).await;
            self.known.warned.insert(reason, (message, clock::now()));
        }
    }

    /// Tells the claim's owner of a step that has failed, and returns the error if no manager answers.
    async fn report(
        &mut self,
        operator: &Operator<'_>,
        reason: &'static str,
        step: &str,
        error: Error,
    ) -> Result<()> {
        if matches!(&error, Error::Managers(status) if quoin_rpc::is_unreachable(status)) {
            return Err(error);
        }
        operator.metrics.failed(BOUND_CLAIMS, step, &error);
        self.warn(operator, reason, format!("Quoin cannot {step}: {error}")).await;
        Ok(())
    }
}
