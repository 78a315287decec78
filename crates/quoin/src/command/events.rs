//! `quoin events`.

use crate::client::{Client, Cluster};
use crate::common_args::ClientArgs;
use crate::failure::{Failure, Kind};
use crate::view;
use clap::Args;
use jiff::Timestamp;
use quoin_api::v1::{Event, ListEventsReply, ListEventsRequest};
use serde::Serialize;
use std::time::Duration;

/// How often `--follow` asks.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Keep printing new events until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Show only the last N events
    #[arg(long, short = 'n', value_name = "N")]
    last: Option<u32>,
}

/// An event, as it is printed in JSON.
#[derive(Serialize)]
struct Shape<'a> {
    number: u64,
    time: String,
    kind: &'a str,
    subject: &'a str,
    text: &'a str,
    actor: Option<&'a str>,
}

impl<'a> Shape<'a> {
    fn of(event: &'a Event) -> Self {
        let Event { number, kind, subject, text, .. } = event;
        let actor = Some(event.actor.as_str()).filter(|actor| !actor.is_empty());
        Self { number: *number, time: time(event), kind, subject, text, actor }
    }
}

/// In UTC, as in the logs.
fn time(event: &Event) -> String {
    let time = i64::try_from(event.unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "unknown".to_owned(), |time| format!("{time:.0}"))
}

pub(crate) async fn run(args: EventsArgs) -> Result<(), Failure> {
    let client = &Client::new(&args.client)?;
    let mut reply = ask(client, 0, args.last.unwrap_or(0)).await?;
    if args.last == Some(0) {
        reply.events.clear();
    }
    if !args.follow {
        return view::print(&once(client, &reply)).map(drop);
    }
    let stop = quoin_service::shutdown::on_signal();
    let mut newest = reply.last;
    loop {
        if !view::print(&lines(client, &reply.events))? {
            return Ok(());
        }
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = tokio::time::sleep(FOLLOW_INTERVAL) => {}
        }
        reply = match ask(client, newest, 0).await {
            Ok(reply) => reply,
            // The managers may be back soon.
            Err(failure) if failure.kind == Kind::Unavailable => ListEventsReply::default(),
            Err(failure) => return Err(failure),
        };
        if let Some(first) = reply.events.first().filter(|first| first.number > newest + 1) {
            eprintln!("{} events were missed", first.number - newest - 1);
        }
        newest = newest.max(reply.last);
    }
}

async fn ask(client: &Client, after: u64, last: u32) -> Result<ListEventsReply, Failure> {
    Ok(client.ask(Cluster::list_events, ListEventsRequest { after, last }).await?)
}

fn once(client: &Client, reply: &ListEventsReply) -> String {
    if client.is_json() {
        let events: Vec<Shape<'_>> = reply.events.iter().map(Shape::of).collect();
        return format!("{}\n", serde_json::json!({ "events": events }));
    }
    match reply.events.is_empty() {
        true => "no events yet\n".to_owned(),
        false => lines(client, &reply.events),
    }
}

/// One line for each event.
fn lines(client: &Client, events: &[Event]) -> String {
    let line = |event: &Event| match client.is_json() {
        true => format!("{}\n", serde_json::json!(Shape::of(event))),
        false if event.actor.is_empty() => format!("{}  {}\n", time(event), event.text),
        false => format!("{}  {} (by {})\n", time(event), event.text, event.actor),
    };
    events.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_logs() {
        let at = |unix_ms| time(&Event { unix_ms, ..Event::default() });
        assert_eq!(at(1_766_279_463_999), "2025-12-21T01:11:03Z");
        assert_eq!(at(u64::MAX), "unknown");
    }
}
