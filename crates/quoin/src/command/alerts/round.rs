//! `quoin alerts run`: one look at the cluster, and one at this machine.
//!
//! Only the machine with the managers' claim asks for the status, so a thousand machines cost the leader little more
//! than one. It gives the claim up as soon as it cannot see or send.

use super::delivery::Delivery;
use super::memory::{Book, Files};
use super::settings::Settings;
use super::{SettingsArgs, machine};
use crate::client::{self, Client, Cluster, DEV_DIR};
use crate::command::{local_disks, status};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::view::Report;
use crate::{identity, installed};
use clap::Args;
use futures_util::future::join_all;
use quoin_alerts::{Ledger, Message, Problem, Rank, Turn, Watch};
use quoin_api::v1::{CheckSharingRequest, ClaimAlertsRequest, ClusterStatus, ReportAlertsRequest};
use quoin_os::clock;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

const CLAIM_WITHIN: Duration = Duration::from_secs(3);
const STATUS_WITHIN: Duration = Duration::from_secs(20);
/// The topics of claims: the cluster's causes, and that the managers give no status.
const CLUSTER: &str = "cluster";
const MANAGERS: &str = "managers";

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    settings: SettingsArgs,
    /// Where to remember what was seen and sent [default: /run/quoin-alerts and /var/lib/quoin-alerts]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
}

pub(super) async fn run(args: &RunArgs, common: &ClientArgs) -> Result<Report, Failure> {
    let settings = Settings::load(args.settings.config.as_deref())?;
    let Some(delivery) = Delivery::of(&settings) else {
        if let Some(client) = connect(common) {
            tell_managers(&client, "has neither a mail server nor a command for them").await;
        }
        return Ok(report(&[]));
    };
    let files = Files::open(args.state_dir.as_deref())?;
    let Some(client) = connect(common) else {
        files.clear();
        return Ok(report(&[]));
    };
    // A run by hand for another cluster must not inherit what was told about this one.
    let mut memory = files.load(delivery.destination() + common.manager.as_deref().unwrap_or_default());
    // A machine that cannot remember would never see a fault last, so it must not get the claim.
    files.save(&memory)?;
    let mut round =
        Round { client: &client, delivery, delay: settings.delay, sender: machine(), results: Vec::new() };
    let trouble = round.watch_cluster(&mut memory.cluster).await.err();
    round.watch_machine(&mut memory.own, trouble).await;
    memory.has_failed &= memory.cluster.ledger.has_unsent() || memory.own.ledger.has_unsent();
    memory.has_failed |= round.results.iter().any(Result::is_err);
    files.save(&memory)?;
    tell_managers(&client, if memory.has_failed { "has failed to deliver the last one" } else { "" }).await;
    Ok(report(&round.results.into_iter().collect::<Result<Vec<_>, _>>()?))
}

/// Says why this machine cannot send alerts, if it cannot. That only decides about a note, so nothing is repeated.
async fn tell_managers(client: &Result<Client, Failure>, trouble: &str) {
    if let Ok(client) = client {
        let request = ReportAlertsRequest { machine: machine(), trouble: trouble.to_owned() };
        let _ = timeout(CLAIM_WITHIN, client.ask(Cluster::report_alerts, request)).await;
    }
}

fn report(sent: &[Message]) -> Report {
    let lines: Vec<String> = sent.iter().map(|message| format!("sent: {}\n", message.subject)).collect();
    Report::new(lines.concat(), serde_json::json!({ "sent": sent }))
}

/// `None` on a machine without a cluster. One with roles uses their identity, because root's own login may end.
fn connect(args: &ClientArgs) -> Option<Result<Client, Failure>> {
    let dir = installed::dir();
    let is_chosen = args.manager.is_some() || args.identity.is_some();
    if !is_chosen && installed::has_roles(&dir) {
        let client = |all: Vec<String>| Client::with(&all, identity::found(&all, None, &dir), args.output);
        return Some(installed::managers(&dir).and_then(client));
    }
    (is_chosen || client::addresses(None, Path::new(DEV_DIR), &dir).is_ok()).then(|| Client::new(args))
}

struct Round<'a> {
    client: &'a Result<Client, Failure>,
    delivery: Delivery<'a>,
    delay: Duration,
    sender: String,
    results: Vec<Result<Message, Failure>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Take,
    Release,
}

impl Round<'_> {
    /// Fails if the managers give this machine no status. The cluster's problems then count as unchanged.
    async fn watch_cluster(&mut self, book: &mut Book) -> Result<(), Failure> {
        let client = self.client.as_ref().map_err(Failure::clone)?;
        let turn = self.claim(Claim::Take, CLUSTER, Some(&book.ledger)).await;
        turn.update(&mut book.ledger);
        if !turn.is_for(&self.sender) {
            book.watch = Watch::default();
            // This is the cheapest request that needs a leader.
            return match timeout(CLAIM_WITHIN, client.ask(Cluster::check_sharing, CheckSharingRequest {}))
                .await
            {
                Ok(Ok(_)) => Ok(()),
                _ => ask(client).await.map(drop),
            };
        }
        let status = ask(client).await;
        let works = match &status {
            Ok(status) => self.tell(book, Problem::all_of(status), &title(status)).await,
            Err(_) => false,
        };
        self.claim(if works { Claim::Take } else { Claim::Release }, CLUSTER, Some(&book.ledger)).await;
        status.map(drop)
    }

    /// `trouble` is why there is no status. Machines that still reach the same manager leave that to one of them.
    async fn watch_machine(&mut self, book: &mut Book, trouble: Option<Failure>) {
        let mut present: Vec<Problem> = local_disks::causes(None).iter().map(Problem::from).collect();
        if let Some(Failure { message, hint, .. }) = &trouble {
            let problem = Problem::new(MANAGERS, Rank::Stalled, message, hint.as_deref().unwrap_or_default());
            if self.claim(Claim::Take, MANAGERS, None).await.is_for(&self.sender) || book.ledger.has(&problem)
            {
                present.push(problem);
            }
        }
        let about = format!("machine {}", self.sender);
        if !self.tell(book, present, &about).await && trouble.is_some() {
            self.claim(Claim::Release, MANAGERS, None).await;
        }
    }

    /// Sends an alert if one is due. Returns `false` if that fails.
    async fn tell(&mut self, book: &mut Book, present: Vec<Problem>, about: &str) -> bool {
        let Some(alert) = book.watch.observe(present, &book.ledger, self.delay, clock::now()) else {
            return true;
        };
        let message = alert.message(about, &self.sender);
        let result = self.delivery.send(&message).await;
        let was_delivered = result.is_ok();
        book.ledger.record(&alert, was_delivered);
        self.results.push(result.map(|()| message));
        was_delivered
    }

    async fn claim(&self, claim: Claim, topic: &str, ledger: Option<&Ledger>) -> Turn {
        let Ok(managers) = self.client.as_ref().map(Client::managers) else { return Turn(Vec::new()) };
        let request = ClaimAlertsRequest {
            topic: format!("{topic}/{}", self.delivery.destination()),
            sender: self.sender.clone(),
            release: claim == Claim::Release,
            note: ledger.map(Into::into),
        };
        let mut addresses = managers.addresses().to_vec();
        addresses.sort_unstable();
        let replies = join_all(addresses.iter().map(async |address| {
            let mut manager = managers.only(address).ok()?;
            Some(timeout(CLAIM_WITHIN, manager.claim_alerts(request.clone())).await.ok()?.ok()?.into_inner())
        }));
        Turn(replies.await.into_iter().flatten().collect())
    }
}

async fn ask(client: &Client) -> Result<ClusterStatus, Failure> {
    let answer = timeout(STATUS_WITHIN, status::ask_managers(client, true)).await;
    answer.unwrap_or_else(|_| Err(status::too_late(STATUS_WITHIN)))
}

fn title(status: &ClusterStatus) -> String {
    format!("cluster {}", status.cluster_name)
}
