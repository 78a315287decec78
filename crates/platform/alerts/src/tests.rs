use crate::watch::LISTED_MAX;
use crate::*;
use quoin_api::v1::{AlertNote, Cause, ClaimAlertsReply, ClusterStatus, FindingRank, Machine};
use quoin_types::Moment;
use std::time::Duration;

#[derive(Default)]
struct Sender {
    watch: Watch,
    ledger: Ledger,
    minute: u64,
    is_broken: bool,
}

impl Sender {
    fn look(&mut self, present: Vec<Problem>) -> Option<Alert> {
        self.minute += 1;
        let now = Moment::from_nanos(self.minute * 60_000_000_000);
        let alert = self.watch.observe(present, &self.ledger, Duration::from_secs(120), now)?;
        self.ledger.record(&alert, !self.is_broken);
        Some(alert)
    }

    /// Each word is a minute, and each letter a problem; a capital stalls clients. Returns the alerts of each minute,
    /// with `+` before what is new, `=` before what lasts, and `-` before what has ended.
    fn play(&mut self, minutes: &str) -> String {
        let mut sent = Vec::new();
        for word in minutes.split(' ') {
            let problem = |letter: char| {
                let rank = if letter.is_uppercase() { Rank::Stalled } else { Rank::Endangered };
                Problem::new(
                    &letter.to_lowercase().to_string(),
                    rank,
                    &format!("for {} min", self.minute),
                    "",
                )
            };
            let present = word.chars().filter(|letter| *letter != '.').map(problem).collect();
            sent.push(self.look(present).map_or(".".to_owned(), |alert| {
                let parts = [("+", &alert.new), ("=", &alert.lasting), ("-", &alert.ended)];
                parts
                    .into_iter()
                    .flat_map(|(sign, list)| list.iter().flat_map(move |one| [sign, &one.key]))
                    .collect()
            }));
        }
        sent.join(" ")
    }

    fn successor(&self) -> Self {
        let mut next = Self::default();
        let reply = |note| ClaimAlertsReply { note: Some(note), ..Default::default() };
        Turn([AlertNote::default(), (&self.ledger).into(), AlertNote::default()].map(reply).into())
            .update(&mut next.ledger);
        next
    }
}

fn status(causes: &[(FindingRank, &str)]) -> ClusterStatus {
    let cause = |&(rank, text): &(FindingRank, &str)| Cause {
        rank: rank.into(),
        text: text.into(),
        key: "machine/host-3".into(),
        machine: "host-3".into(),
        ..Default::default()
    };
    let healthy = causes.iter().all(|(rank, _)| *rank == FindingRank::Notable);
    ClusterStatus { healthy, causes: causes.iter().map(cause).collect(), ..Default::default() }
}

#[test]
fn only_changes_that_last_are_told() {
    for (what, minutes, sent) in [
        ("short faults", "a a . . . a . . .", ". . . . . . . . ."),
        ("a fault and its end", "a a a a a . . . .", ". . +a . . . . -a ."),
        ("a short one right after it", "a a a . . . a . . .", ". . +a . . -a . . . ."),
        ("one that comes and goes", "a . a . a . . a", ". . +a . . . . ."),
        ("a second one", "a a a ab ab ab b b b", ". . +a . . +b=a . . =b-a"),
        ("worse and better", "a a a A A A a a a a", ". . +a . . +a . . +a ."),
        ("one that wavers", "A a A a A a A a", ". . +a . . . . ."),
        ("no all-clear while anything is wrong", "a a a . . b . . .", ". . +a . . +b-a . . -b"),
    ] {
        assert_eq!(Sender::default().play(minutes), sent, "{what}");
    }
}

#[test]
fn a_failed_delivery_is_repeated_even_if_the_fault_has_ended() {
    let mut sender = Sender { is_broken: true, ..Sender::default() };
    assert_eq!(sender.play("a a a a ."), ". . +a +a -a");
    assert_eq!(sender.successor().play("a a"), "+a .");
    sender.is_broken = false;
    assert_eq!(sender.play(". . b b b"), "-a . . . +b");
    sender.is_broken = true;
    assert_eq!(sender.play(". . . ."), ". . -b -b");
}

#[test]
fn the_next_sender_repeats_nothing_and_reports_the_recovery() {
    let mut first = Sender::default();
    first.play("a a a");
    assert_eq!(first.successor().play("a a a a . . ."), ". . . . . . -a");
    assert_eq!(first.successor().play(". . . ."), ". . -a .");
}

#[test]
fn the_first_manager_that_answers_chooses_the_sender() {
    let turn = Turn(["a", "b"].map(|sender| ClaimAlertsReply { sender: sender.into(), note: None }).into());
    assert!(turn.is_for("a") && !turn.is_for("b"));
    assert!(Turn(Vec::new()).is_for("b"));
}

#[test]
fn maintenance_is_no_news_unless_clients_wait() {
    for (rank, maintenance_ms, expected) in
        [(FindingRank::Endangered, 1, 0), (FindingRank::Endangered, 0, 1), (FindingRank::Stalled, 1, 1)]
    {
        let mut sender = Sender::default();
        let sent = (0..9).filter_map(|minute| {
            let mut status = status(&[(rank, &format!("down for {minute} min"))]);
            status.machines.push(Machine { name: "host-3".into(), maintenance_ms, ..Default::default() });
            sender.look(Problem::all_of(&status))
        });
        assert_eq!(sent.count(), expected, "{rank:?}");
    }
}

#[test]
fn thousands_of_problems_are_one_short_alert_in_any_order() {
    let mut all: Vec<_> =
        (0..5000).map(|key| Problem::new(&key.to_string(), Rank::Notable, "full", "")).collect();
    let mut sender = Sender::default();
    let sent = (0..9).filter_map(|minute| {
        all.rotate_left(if minute < 4 { 0 } else { 7 });
        sender.look(all.clone()).map(|alert| alert.new.len())
    });
    assert_eq!(sent.collect::<Vec<_>>(), [LISTED_MAX + 1]);
}

#[test]
fn names_add_no_header_or_line_to_a_mail() {
    let mail = |name: &str| {
        let alert = Alert { new: vec![Problem::new("a", Rank::Stalled, name, name)], ..Alert::default() };
        alert.message(name, name).mail_to_root()
    };
    let odd = mail(&"ä\r\nBcc: other\n.\n~x\0\u{2028}".repeat(100));
    assert_eq!(odd.lines().count(), mail("db").lines().count());
    assert!(odd.split("\n\n").next().unwrap().is_ascii() && !odd.contains(['\r', '\0']));
    assert!(odd.lines().all(|line| line.len() < 998));
}

#[test]
fn a_check_is_one_line_with_the_code_of_its_worst_cause() {
    let note = (FindingRank::Notable, "a|b\nis full");
    let down = (FindingRank::Endangered, "host-3 is down");
    for (status, code, line) in [
        (status(&[]), 0, "OK: the cluster is healthy | problems=0 warnings=0"),
        (status(&[note]), 1, "WARNING: a/b is full | problems=0 warnings=1"),
        (status(&[note, down]), 2, "CRITICAL: host-3 is down (and 1 more) | problems=1 warnings=1"),
        (ClusterStatus::default(), 2, "CRITICAL: the cluster is not healthy | problems=1 warnings=0"),
    ] {
        let check = Check::of(&status);
        assert_eq!((check.level as u8, check.line()), (code, format!("QUOIN {line}\n")));
    }
}
