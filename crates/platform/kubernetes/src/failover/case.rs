//! Follows one node from the silence of its gateway until it is back in service, or deleted.

use super::liveness::{GatewayStatus, Liveness, Silence};
use super::verdict::{Detector, Timing, Verdict};
use super::{marks, probe};
use crate::api::{Reason, node_ref};
use crate::metrics::FAILOVER;
use crate::{Operator, Result};
use prometheus_client::metrics::gauge::Gauge;
use quoin_os::clock;
use quoin_types::Moment;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Suspect,
    /// It may be dead, but the evidence cannot be trusted.
    Held,
    Dead,
    Returning,
}

impl State {
    pub(super) const ALL: [Self; 4] = [Self::Suspect, Self::Held, Self::Dead, Self::Returning];

    pub(super) fn gauge(self, operator: &Operator<'_>) -> Gauge {
        let label = match self {
            Self::Suspect => "suspect",
            Self::Held => "held",
            Self::Dead => "dead",
            Self::Returning => "returning",
        };
        operator.metrics.nodes.get_or_create(&[("state", label)]).clone()
    }
}

/// What is known about the current silence.
#[derive(Default)]
struct Evidence {
    detector: Detector,
    /// A verdict holds for a while, so that the rounds of one failover do not each wait for probes.
    dead_until: Option<Moment>,
    /// Since when every check has found the machine alive.
    alive_since: Option<Moment>,
}

pub(super) struct Case<'a> {
    pub(super) operator: &'a Operator<'a>,
    pub(super) timing: Timing,
    pub(super) name: String,
    /// The UIDs of the pods that already have an event that says why they stay.
    pub(super) explained: BTreeSet<String>,
    /// Since when every check has found the returned node clean.
    pub(super) clean_since: Option<Moment>,
    liveness: watch::Receiver<Liveness>,
    evidence: Evidence,
    /// It is one of many silent nodes, but Kubernetes has lost it too, and still hears from the others.
    is_confirmed: bool,
    state: State,
    rounds_in_state: u32,
    last_event: Option<Reason>,
}

impl<'a> Case<'a> {
    pub(super) fn new(
        operator: &'a Operator<'a>,
        timing: Timing,
        liveness: watch::Receiver<Liveness>,
        name: String,
    ) -> Self {
        let (explained, evidence) = Default::default();
        Self {
            operator,
            timing,
            name,
            explained,
            clean_since: None,
            liveness,
            evidence,
            is_confirmed: false,
            state: State::Suspect,
            rounds_in_state: 0,
            last_event: None,
        }
    }

    /// Returns the node's name when the case is closed.
    pub(super) async fn run(mut self) -> String {
        self.state.gauge(self.operator).inc();
        loop {
            let reported = self.liveness.borrow().is_reporting(&self.name);
            let pause = match self.round().await {
                Ok(Some(pause)) => pause,
                Ok(None) => break,
                Err(error) => {
                    self.operator.metrics.failed(FAILOVER, &format!("handle node {}", self.name), &error);
                    self.back_off(self.timing.probe())
                }
            };
            let _ = timeout(
                pause,
                self.liveness.wait_for(|liveness| liveness.is_reporting(&self.name) != reported),
            )
            .await;
        }
        self.state.gauge(self.operator).dec();
        self.name
    }

    /// Returns the pause before the next round, if there is one.
    async fn round(&mut self) -> Result<Option<Duration>> {
        self.is_confirmed = self.kubernetes_confirms().await?;
        let gateway_status = self.gateway_status();
        self.clean_since.take_if(|_| gateway_status != GatewayStatus::Reporting);
        Ok(match gateway_status {
            GatewayStatus::Gone => None,
            GatewayStatus::Unknown => Some(self.timing.tick()),
            GatewayStatus::Reporting => {
                self.evidence = Evidence::default();
                self.enter(State::Returning);
                (!self.readmit().await?).then(|| self.back_off(self.timing.probe()))
            }
            GatewayStatus::AmongMany { silent, all, .. } => {
                self.evidence = Evidence::default();
                self.hold(&format!("{silent} of {all} nodes are silent at once")).await?;
                Some(self.back_off(self.timing.probe()))
            }
            GatewayStatus::Silent(silence) => Some(self.handle_silence(silence).await?),
        })
    }

    /// Many silent nodes suggest a fault of the managers or their network, but a zone that is lost looks the same.
    /// Kubernetes is a second observer, with its own connections.
    async fn kubernetes_confirms(&self) -> Result<bool> {
        let gateway_status = self.liveness.borrow().gateway_status(&self.name, clock::now());
        let kubernetes = self.operator.kubernetes;
        if !matches!(gateway_status, GatewayStatus::AmongMany { silent, all, .. } if silent < all)
            || !marks::is_unreachable(&kubernetes.node(&self.name).await?)
        {
            return Ok(false);
        }
        let witnesses = self.witnesses();
        let ready = probe::nodes(kubernetes, &witnesses).await.into_iter().filter(marks::is_ready).count();
        Ok(2 * ready > witnesses.len())
    }

    fn witnesses(&self) -> Vec<String> {
        self.liveness.borrow().witnesses(self.operator.duties.node.as_deref())
    }

    async fn handle_silence(&mut self, silence: Silence) -> Result<Duration> {
        let verdict = self.verdict(silence).await?;
        self.evidence.alive_since.take_if(|_| verdict != Some(Verdict::Alive));
        match verdict {
            Some(Verdict::Dead) => {
                self.enter(State::Dead);
                // Rounds continue after a failover, because pods can still be assigned to the node.
                if self.evacuate().await? {
                    return Ok(self.back_off(self.timing.pause_max()));
                }
            }
            Some(Verdict::Alive) => {
                self.enter(State::Suspect);
                // On a machine that boots, kubelet answers before the gateway does.
                if clock::now()
                    >= *self.evidence.alive_since.get_or_insert_with(clock::now)
                        + self.timing.after_in_doubt()
                {
                    self.warn("GatewaySilent", "the machine is alive. I/O is waiting for the gateway")
                        .await?;
                }
            }
            Some(Verdict::Undecidable) => {
                self.hold("the operator cannot reach kubelet on healthy nodes either").await?;
            }
            None => {}
        }
        Ok(self.back_off(self.timing.probe()))
    }

    /// `None` if the managers' view has changed during the probes.
    async fn verdict(&mut self, silence: Silence) -> Result<Option<Verdict>> {
        if self.evidence.dead_until.is_some_and(|until| clock::now() < until) {
            return Ok(Some(Verdict::Dead));
        }
        let witnesses = self.witnesses();
        let findings = tokio::select! {
            findings = probe::check(self.operator, self.timing, (&self.name, silence), &witnesses) => findings?,
            _ = self.liveness.wait_for(|liveness| liveness.is_reporting(&self.name)) => return Ok(None),
        };
        // The detector must learn of a sign of life even if this verdict is not used.
        let verdict = self.evidence.detector.decide(self.timing, silence, findings, clock::now());
        if !matches!(self.gateway_status(), GatewayStatus::Silent(_)) {
            return Ok(None);
        }
        self.evidence.dead_until = (verdict == Verdict::Dead).then(|| clock::now() + self.timing.after * 2);
        Ok(Some(verdict))
    }

    async fn hold(&mut self, why: &str) -> Result<()> {
        self.enter(State::Held);
        self.warn("FailoverHeld", &format!("no pods are moved: {why}. Check the network")).await
    }

    /// Reports a silent gateway, unless the node has no volume that needs it, as when it is new.
    async fn warn(&mut self, reason: &'static str, rest: &str) -> Result<()> {
        let reason = Reason::Warning(reason);
        if self.last_event != Some(reason)
            && marks::volumes(&self.operator.kubernetes.node(&self.name).await?).next().is_some()
        {
            self.record_event(reason, &format!("Quoin's gateway is silent, but {rest}")).await;
        }
        Ok(())
    }

    pub(super) fn gateway_status(&self) -> GatewayStatus {
        match self.liveness.borrow().gateway_status(&self.name, clock::now()) {
            GatewayStatus::AmongMany { silence, .. } if self.is_confirmed => GatewayStatus::Silent(silence),
            gateway_status => gateway_status,
        }
    }

    /// Records an event on the node, unless the last one had the same reason.
    pub(super) async fn record_event(&mut self, reason: Reason, message: &str) {
        if self.last_event.replace(reason) != Some(reason) {
            self.operator.kubernetes.event(node_ref(&self.name), reason, message).await;
        }
    }

    fn enter(&mut self, state: State) {
        if state != self.state {
            self.state.gauge(self.operator).dec();
            state.gauge(self.operator).inc();
            (self.state, self.rounds_in_state) = (state, 0);
        }
    }

    fn back_off(&mut self, longest: Duration) -> Duration {
        self.rounds_in_state = self.rounds_in_state.saturating_add(1);
        longest.min(self.timing.tick() * self.rounds_in_state)
    }
}
