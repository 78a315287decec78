//! One connection that keeps a fixed number of requests in flight.

use crate::workload::{Client, Order};
use crate::{Answered, BYTES};
use quoin_e2e::Nbd;
use quoin_e2e::clock::now;
use quoin_e2e::nbd::Command;
use quoin_e2e::pattern::mix;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Sends requests until the span is over, and waits for the last answers.
pub(crate) fn run(nbd: Nbd, client: Client, (begun, span): (Instant, Duration)) -> Vec<Answered> {
    run_while(nbd, client, begun, |_| begun.elapsed() < span)
}

/// Goes through all of the volume once.
pub(crate) fn fill(nbd: Nbd, client: Client) {
    run_while(nbd, client, now(), |places| places.count < BYTES / u64::from(client.bytes));
}

fn run_while(
    mut nbd: Nbd,
    client: Client,
    begun: Instant,
    continues: impl Fn(&Places) -> bool,
) -> Vec<Answered> {
    let mut places = Places::new(client);
    let data = vec![0xa5; client.bytes as usize];
    let (mut answered, mut in_flight) = (Vec::new(), HashMap::new());
    loop {
        while in_flight.len() < client.outstanding && continues(&places) {
            let offset = places.next();
            let (command, data) = match places.random >> 32 {
                number if number % 10 < client.reads_of_ten => (Command::Read(client.bytes), &[][..]),
                _ => (Command::Write { fua: false }, &data[..]),
            };
            let sent = now();
            in_flight.insert(nbd.send(command, offset, data).expect("a request is sent"), sent);
        }
        if in_flight.is_empty() {
            return answered;
        }
        let (cookie, answer) = nbd.receive().expect("an answer");
        answer.expect("no error");
        let sent = in_flight.remove(&cookie).expect("a request in flight");
        if client.order == Order::Log {
            nbd.flush().expect("a flush");
        }
        answered.push(Answered::new(begun, sent));
    }
}

/// Where the next request goes.
struct Places {
    client: Client,
    random: u64,
    count: u64,
}

impl Places {
    fn new(client: Client) -> Self {
        Self { client, random: mix(client.volume as u64), count: 0 }
    }

    fn next(&mut self) -> u64 {
        self.random = mix(self.random);
        let all = BYTES / u64::from(self.client.bytes);
        let number = if self.client.order == Order::Random { self.random } else { self.count };
        self.count += 1;
        number % all * u64::from(self.client.bytes)
    }
}
