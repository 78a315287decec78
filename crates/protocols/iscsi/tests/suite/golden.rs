//! Golden conversations: `golden/*.txt`, each played twice, with the initiator's PDUs whole and byte by byte.
//!
//! `== title` starts a conversation, and `given: KEYS` starts it after a login, with all numbers at 1 and a window of
//! 4. Then a line is `I:` (the initiator sends a PDU, in the form of `notation`), `damaged:` (the same with its last
//! byte changed), `T:` (the target must have sent this; `reject REASON` is about the initiator's last PDU), `E:` (the
//! gateway must have heard this) or `do:` (the gateway acts). Tasks are numbered as the gateway hears of them, from 1.
//! Nothing else may be sent or heard. An indented line continues the previous one, and `#` starts a comment line.

use crate::{notation, shell};
use bytes::{Buf, Bytes, BytesMut};
use quoin_iscsi::pdu::Digests;
use quoin_iscsi::{
    Command, Event, Login, Managed, Management, Notice, ProtocolError, Session, Step, Target, TaskId,
};
use std::collections::VecDeque;

const WINDOW: u32 = 4;

macro_rules! conversations {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            play(include_str!(concat!("golden/", stringify!($name), ".txt")));
        }
    )*};
}

conversations!(initiators, login, chap, numbering, reads, writes, management, digests, text, control);

fn play(file: &str) {
    let file = file.replace("\n   ", " ");
    let (_, conversations) = file.split_once("\n== ").expect("a conversation");
    for (title, lines) in conversations.split("\n== ").map(|text| text.split_once('\n').unwrap()) {
        for piece_bytes in [usize::MAX, 1] {
            let mut player =
                Player { login: Some(shell::new_login(WINDOW)), piece_bytes, ..Player::default() };
            for line in lines.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
                player.place = format!("{title}\n{line}");
                player.play(line);
            }
            player.expect_silence();
        }
    }
}

#[derive(Default)]
struct Player {
    place: String,
    piece_bytes: usize,
    login: Option<Login>,
    session: Option<Session>,
    /// The digests of the initiator's last PDU, and so of the answers to it.
    digests: Digests,
    last_header: String,
    input: BytesMut,
    output: BytesMut,
    heard: VecDeque<String>,
    tasks: Vec<TaskId>,
    management: Option<Management>,
}

impl Player {
    fn play(&mut self, line: &str) {
        let (kind, rest) = line.split_once(':').unwrap();
        match (kind, rest.trim()) {
            ("given", keys) => (self.login, self.session) = (None, Some(shell::session(keys, 1, WINDOW))),
            ("I" | "damaged", pdu) => self.send(pdu, kind == "damaged"),
            ("T", pdu) => self.expect(pdu),
            ("E", event) => assert_eq!(self.heard.pop_front().as_deref(), Some(event), "{}", self.place),
            ("do", deed) => self.act(deed),
            _ => panic!("{}", self.place),
        }
    }

    fn expect_silence(&self) {
        assert!(self.output.is_empty(), "{}\nalso sent: {}", self.place, notation::show(&self.output));
        assert!(self.heard.is_empty(), "{}\nalso heard: {:?}", self.place, self.heard);
    }

    fn expect(&mut self, pdu: &str) {
        let reject = |reason| format!("reject 80 itt=- reason={reason} | {}", self.last_header);
        let pdu = pdu.strip_prefix("reject ").map_or(pdu.into(), reject);
        let wanted = notation::encode(&pdu, self.digests, &self.output);
        let [shown, sent] = [&wanted[..], &self.output].map(notation::show);
        assert!(self.output.starts_with(&wanted), "{}\nwanted: {shown}\nsent:   {sent}", self.place);
        self.output.advance(wanted.len());
    }

    fn send(&mut self, pdu: &str, is_damaged: bool) {
        self.expect_silence();
        self.digests = self.session.as_ref().map_or(Digests::NONE, |session| session.parameters().digests);
        let mut bytes = notation::encode(pdu, self.digests, &[]);
        *bytes.last_mut().unwrap() ^= u8::from(is_damaged);
        self.last_header = hex::encode(&bytes[..48]);
        for piece in bytes.chunks(self.piece_bytes) {
            self.input.extend_from_slice(piece);
            if let Err(error) = self.run() {
                self.heard.push_back(format!("error: {error}"));
                (self.login, self.session) = (None, None);
            }
        }
    }

    fn run(&mut self) -> Result<(), ProtocolError> {
        if let Some(mut login) = self.login.take() {
            match shell::drive(&mut login, &mut self.input, &mut self.output, &mut self.heard)? {
                Step::FullFeature(session) => self.session = Some(*session),
                Step::Close(reason) => {
                    self.heard
                        .push_back(format!("close: {}", login.fault().unwrap_or(&format!("{reason:?}"))));
                }
                _ => self.login = Some(login),
            }
        }
        while let Some(session) = &mut self.session
            && let Some(event) = session.next_event(&mut self.input, &mut self.output)?
        {
            self.hear(event);
        }
        Ok(())
    }

    fn hear(&mut self, event: Event) {
        let number = |task| self.tasks.iter().position(|other| *other == task).unwrap() + 1;
        let note = match event {
            Event::Command(Command { task, lun, cdb, attribute, data_in_bytes, data_out_bytes }) => {
                self.tasks.push(task);
                let details = format!(
                    "cdb={} lun={} in={data_in_bytes} out={data_out_bytes} {attribute:?}",
                    cdb[0],
                    lun.0 >> 48
                );
                let unusual = details.split(' ').filter(|word| !word.ends_with("=0") && *word != "Simple");
                unusual.fold(format!("task {}", self.tasks.len()), |note, word| note + " " + word)
            }
            Event::Data { task, data } => {
                let runs = data.chunk_by(u8::eq).map(|run| format!(" {:02x}*{}", run[0], run.len()));
                format!("data {}{}", number(task), runs.collect::<String>())
            }
            Event::Aborted(task) => format!("aborted {}", number(task)),
            Event::Manage(management) => {
                self.management = Some(management);
                format!("{:?} lun={}", management.function, management.lun.0 >> 48)
            }
            other => format!("{other:?}"),
        };
        self.heard.push_back(note);
    }

    fn act(&mut self, deed: &str) {
        self.expect_silence();
        let (session, sink) = (self.session.as_mut().unwrap(), &mut self.output);
        let words: Vec<_> = deed.split_whitespace().collect();
        let number = |index: usize| words[index].parse::<u32>().unwrap();
        let task = || self.tasks[number(1) as usize - 1];
        match words[..] {
            ["send", _, _, ref pieces @ ..] => {
                let pieces: Vec<Bytes> = pieces.iter().map(|piece| notation::data(piece).into()).collect();
                session.send_data(task(), pieces, number(2).into(), sink);
            }
            ["good", _, _] => session.respond(task(), 0, &[], number(2).into(), sink),
            ["check", _, _, sense] => {
                session.respond(task(), 2, &notation::data(sense), number(2).into(), sink);
            }
            ["receive", _, _] => {
                if let Some(data) = session.receive(task(), number(2), None, sink) {
                    self.hear(Event::Data { task: task(), data });
                }
            }
            ["abort", _] => session.abort(task(), sink),
            ["managed"] => session.managed(self.management.unwrap(), Managed::Complete, sink),
            ["no-such-lun"] => session.managed(self.management.unwrap(), Managed::NoSuchLun, sink),
            ["window", _] => session.set_window(number(1), sink),
            ["nop"] => session.nop_in(sink),
            ["ask-logout"] => session.notify(Notice::LogOut { within_s: 5 }, sink),
            ["drop"] => session.notify(Notice::Dropping, sink),
            ["targets", _, name, ref addresses @ ..] => {
                let target =
                    Target { name: name.into(), addresses: addresses.iter().map(|&at| at.into()).collect() };
                session.send_targets(&vec![target; number(1) as usize], sink);
            }
            _ => panic!("{}", self.place),
        }
        self.run().unwrap();
    }
}
