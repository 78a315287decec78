//! Random service actions against SPC-4 5.13, written out case by case.

use crate::reservations::*;
use crate::rig::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

const PORTS: usize = 4;
const RESERVATIONS_PREEMPTED: &str = "06/2a/03";
const RELEASED: &str = "06/2a/04";
const REGISTRATIONS_PREEMPTED: &str = "06/2a/05";

#[derive(Default)]
struct Model {
    generation: u32,
    /// 0: not registered.
    keys: [u64; PORTS],
    /// 0: no reservation.
    kind: u8,
    holder: usize,
    told: [Vec<&'static str>; PORTS],
    aborted: Vec<usize>,
}

impl Model {
    fn holds(&self, port: usize) -> bool {
        self.keys[port] != 0 && (self.kind >= 7 || (self.kind != 0 && self.holder == port))
    }

    fn tell_others(&mut self, me: usize, what: &'static str) {
        for port in (0..PORTS).filter(|port| *port != me && self.keys[*port] != 0) {
            self.told[port].push(what);
        }
    }

    fn release(&mut self, me: usize) {
        if std::mem::take(&mut self.kind) >= 5 {
            self.tell_others(me, RELEASED);
        }
    }

    fn apply(&mut self, me: usize, action: u8, kind: u8, key: u64, other: u64) -> &'static str {
        match action {
            _ if action != REGISTER_IGNORING_KEY && key != self.keys[me] => return CONFLICT,
            REGISTER | REGISTER_IGNORING_KEY if self.keys[me] == 0 && other == 0 => return GOOD,
            REGISTER | REGISTER_IGNORING_KEY => {
                if other == 0 && self.kind < 7 && self.holds(me) {
                    self.release(me);
                }
                self.keys[me] = other;
            }
            _ if key == 0 => return CONFLICT,
            RESERVE if self.kind == 0 => (self.kind, self.holder) = (kind, me),
            RESERVE if self.kind == kind && self.holds(me) => {}
            RESERVE => return CONFLICT,
            RELEASE if !self.holds(me) => {}
            RELEASE if self.kind != kind => return "05/26/04",
            RELEASE => self.release(me),
            CLEAR => {
                self.tell_others(me, RESERVATIONS_PREEMPTED);
                self.keys = [0; PORTS];
            }
            _ if other == 0 && self.kind == 0 => return CONFLICT,
            _ if other == 0 && self.kind < 7 => return "05/26/00 list 8",
            _ if other != 0 && !self.keys.contains(&other) => return CONFLICT,
            _ => self.preempt(me, kind, other, action == PREEMPT_AND_ABORT),
        }
        if self.keys == [0; PORTS] {
            self.kind = 0;
        }
        self.generation += u32::from(action != RESERVE && action != RELEASE);
        GOOD
    }

    fn preempt(&mut self, me: usize, kind: u8, victim: u64, abort: bool) {
        let before = self.keys;
        for port in (0..PORTS).filter(|port| before[*port] != 0 && (victim == 0 || before[*port] == victim)) {
            self.keys[port] = 0;
            self.told[port].extend((port != me).then_some(REGISTRATIONS_PREEMPTED));
            self.aborted.extend(abort.then_some(port));
        }
        if victim == 0 || ((1..7).contains(&self.kind) && before[self.holder] == victim) {
            if kind != self.kind {
                self.tell_others(me, RELEASED);
            }
            (self.keys[me], self.kind, self.holder) = (before[me], kind, me);
        }
    }

    fn check_reports(&self, rig: &mut Rig) {
        let reservation = match self.kind {
            0 => "00000000".into(),
            7.. => format!("00000010 00*13 {:02x} 0000", self.kind),
            _ => format!("00000010 {:016x} 00*5 {:02x} 0000", self.keys[self.holder], self.kind),
        };
        rig.answers("5e 01 00*6 ff", &format!("{:08x} {reservation}", self.generation));
        let mut found = [(0, false); PORTS];
        for entry in rig.data("5e 03 00*6 ff")[8..].chunks(56) {
            let (host, path) = (entry[36] - b'0', entry[53] - b'0');
            found[usize::from(2 * host + path)] = (entry[7].into(), entry[12] == 1);
        }
        assert_eq!(found, std::array::from_fn(|port| (self.keys[port], self.holds(port))));
    }
}

fn action() -> impl Strategy<Value = u8> {
    prop_oneof![
        12 => select(vec![REGISTER, REGISTER_IGNORING_KEY, RESERVE]),
        12 => select(vec![RELEASE, PREEMPT, PREEMPT_AND_ABORT]),
        1 => Just(CLEAR),
    ]
}

proptest! {
    #[test]
    fn the_table_follows_the_model(
        commands in vec((0..PORTS, action(), select(&TYPES), prop::bool::weighted(0.1), 0..4u64), 1..100),
    ) {
        let (mut rig, mut model) = (Rig::new(8), Model::default());
        let sessions = [rig.nexus, rig.login(1), rig.login(2), rig.login(3)];
        for (me, action, kind, wrong_key, other) in commands {
            let key = model.keys[me] ^ u64::from(wrong_key);
            let status = rig.by(sessions[me]).out(action, kind, key, other);
            prop_assert_eq!(status, model.apply(me, action, kind, key, other));
            let aborted: Vec<_> = model.aborted.drain(..).map(|port| sessions[port]).collect();
            prop_assert_eq!(&rig.aborted, &aborted);
            for (nexus, told) in sessions.into_iter().zip(std::mem::take(&mut model.told)) {
                prop_assert_eq!(rig.by(nexus).attentions(), told);
            }
            model.check_reports(&mut rig);
        }
    }
}
