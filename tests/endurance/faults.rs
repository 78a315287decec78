//! The faults, and the change of the CA, which restarts processes too. Each ends before the next begins.

use crate::Outcome;
use crate::rack::{self, DISK_BYTES, GATEWAYS, MANAGERS, MOVER, NODES, Rack};
use crate::site::{Site, copies, export, is_no_space, list, text};
use crate::timeline::{PATIENCE, Setback, require};
use quoin_e2e::Cluster;
use quoin_e2e::clock::think;
use quoin_e2e::network::Link;
use quoin_e2e::processes::{self, Signal};
use quoin_load::{Kind, Request};
use quoin_load_shell::{Disk, Error};
use quoin_types::random::Random;
use serde_json::Value;
use std::time::Duration;

pub(crate) type Fault = (&'static str, fn(&mut Injector<'_>) -> Outcome);

pub(crate) const WITH_RESTARTS: [Fault; 11] = [
    ("kill a storage node", |it| {
        let node = it.random.pick(&NODES);
        it.kill(node)
    }),
    ("kill the leader", |it| {
        let leader = it.leader()?;
        it.kill(&leader)
    }),
    ("kill a gateway", |it| it.kill(GATEWAYS[1])),
    ("kill the mover", |it| it.kill(MOVER)),
    ("cut one machine's power", |it| {
        let machine = [it.random.pick(&NODES), it.random.pick(&MANAGERS)];
        it.cut_power(&machine)
    }),
    ("cut all disks' power", |it| {
        it.site.excuses.lock().lossy = true;
        it.cut_power(&Vec::from_iter(rack::processes().into_iter().filter(|name| *name != GATEWAYS[0])))
    }),
    ("change the CA", |it| it.change_ca()),
    ("rot on a disk", |it| it.rot()),
    ("drop writes on a disk", |it| it.drop_writes()),
    ("revert a disk", |it| it.revert_disk()),
    ("salvage a volume", |it| it.salvage()),
];

pub(crate) const WITHOUT_RESTARTS: [Fault; 6] = [
    ("freeze a process", |it| it.freeze()),
    ("cut off a storage node", |it| {
        let node = it.random.pick(&NODES);
        it.cut_off(node)
    }),
    ("cut off the leader", |it| {
        let leader = it.leader()?;
        it.cut_off(&leader)
    }),
    ("cut off a gateway", |it| {
        let gateway = it.random.pick(&GATEWAYS);
        it.cut_off(gateway)
    }),
    ("fill a filesystem", |it| it.fill_filesystem()),
    ("fill storage nodes", |it| it.fill_nodes()),
];

/// Carries out one fault.
pub(crate) struct Injector<'a> {
    pub(crate) rack: &'a mut Rack,
    pub(crate) site: &'a Site,
    pub(crate) random: Random,
}

impl Injector<'_> {
    /// Lets a fault last for longer than the three heartbeats after which it is noticed.
    pub(crate) fn hold(&mut self, what: &str) {
        self.site.timeline.note(&format!("  {what}"));
        think(Duration::from_millis(self.random.between(3500, 6000)));
        self.site.timeline.detail("the fault ends");
    }

    fn leader(&self) -> Outcome<String> {
        self.site.watch("manager list", |all| {
            let leader = list(&all["managers"]).iter().find(|manager| manager["leader"] == true);
            leader
                .map(|one| format!("manager-{}", one["id"]))
                .ok_or_else(|| Setback::Transient(all.to_string()))
        })
    }

    fn kill(&mut self, process: &str) -> Outcome {
        self.rack.roles.kill(process);
        self.hold(&format!("{process} is dead"));
        self.rack.start_again(process);
        Ok(())
    }

    fn freeze(&mut self) -> Outcome {
        let process = self.random.pick(&rack::processes());
        self.rack.roles.signal(process, Signal::STOP);
        self.hold(&format!("{process} is frozen"));
        self.rack.roles.signal(process, Signal::CONT);
        Ok(())
    }

    fn cut_off(&mut self, process: &str) -> Outcome {
        let link = self.random.pick(&[Link::PARTITION, Link::NO_ANSWERS, Link::NO_REQUESTS]);
        let resets = self.random.one_in(2);
        let links = Vec::from_iter(
            rack::processes().into_iter().flat_map(|other| [(process, other), (other, process)]),
        );
        links.iter().for_each(|(from, to)| self.rack.roles.network().set(from, to, link));
        self.hold(&format!(
            "{process} has {link:?}, and then its connections {}",
            if resets { "break" } else { "resume" }
        ));
        if resets {
            links.iter().for_each(|(from, to)| self.rack.roles.network().cut(from, to));
        }
        self.rack.roles.network().heal();
        Ok(())
    }

    fn cut_power(&mut self, victims: &[&str]) -> Outcome {
        // A killed process returns from no system call, so a sync that the cut interrupts is never acknowledged.
        victims.iter().for_each(|process| self.rack.roles.signal(process, Signal::KILL));
        for disk in victims.iter().filter_map(|process| self.rack.disks.get(*process)) {
            disk.cut_power();
        }
        self.hold(&format!("{} have no power", victims.join(", ")));
        for process in victims {
            processes::until_gone(self.rack.roles.pid(process), PATIENCE);
            if let Some(disk) = self.rack.disks.get(*process) {
                disk.restore_power();
            }
            self.rack.start_again(process);
        }
        self.rack.roles.until_ready();
        for node in NODES.into_iter().filter(|node| victims.contains(node)) {
            let log = self.rack.roles.log(node);
            let opened = log.lines().rfind(|line| line.contains("the disk is open")).unwrap_or_default();
            if !opened.contains("\"power_was_lost\":true") {
                return Err(format!("{node} has not noticed it: {opened}"));
            }
        }
        Ok(())
    }

    /// Another program takes all free space. The node keeps what it has allocated in advance.
    fn fill_filesystem(&mut self) -> Outcome {
        self.site.excuses.lock().no_space = true;
        let node = self.random.pick(&NODES);
        let others = self.rack.disks[node].fill();
        self.hold(&format!("the filesystem of {node} is full"));
        std::fs::remove_dir_all(others).expect("the other program's files");
        // A later power cut must not bring them back.
        let root = std::fs::File::open(self.rack.disks[node].path()).expect("a directory");
        rustix::fs::syncfs(root).map_err(|error| error.to_string())
    }

    /// A volume takes all space of one or two nodes. With two, other volumes have no majority with room.
    fn fill_nodes(&mut self) -> Outcome {
        let site = self.site;
        site.excuses.lock().no_space = true;
        let name = site.name("ballast");
        let count = self.random.between(1, 2);
        site.create(&name, &format!("volume create {name} --size {DISK_BYTES} --copies {count}"))?;
        let mut write = Request { kind: Kind::Write { fua: false }, first_block: 0, blocks: 4096 };
        let data = vec![1; write.length() as usize];
        let filled = site.timeline.until("the space to run out", || {
            let mut disk = export(site.gateways[1], &name).open()?;
            while write.offset() < DISK_BYTES {
                match disk.call(write, &data[..write.length() as usize]) {
                    Ok(_) => write.first_block += write.blocks,
                    // Large writes are quick, and small ones take the rest.
                    Err(Error::Failed(reason)) if is_no_space(&reason) => match write.blocks {
                        1 => return Ok(()),
                        _ => write.blocks /= 8,
                    },
                    Err(error) => return Err(error.into()),
                }
            }
            Err(Setback::Fatal("a node has taken more than its capacity".to_owned()))
        });
        self.hold(&format!("{name} has {count} times {} MiB", write.offset() >> 20));
        filled.and(site.delete(&name, ""))
    }

    fn change_ca(&mut self) -> Outcome {
        let old = self.site.identity.lock().clone();
        let new = self.rack.roles.new_ca(&self.site.name("ca")).display().to_string();
        for manager in MANAGERS {
            self.rack.roles.set(manager, "ca", &format!("['{old}', '{new}']"));
            self.rack.restart(manager);
        }
        *self.site.identity.lock() = format!("{old},{new}");
        self.site.run("identity rotate-ca")?;
        for manager in MANAGERS {
            self.rack.roles.set(manager, "ca", &format!("['{new}']"));
        }
        *self.site.identity.lock() = new;
        Ok(())
    }
}

/// A process that has ended by itself is a failure. It is started again, so that the run can find more.
pub(crate) fn revive(rack: &mut Rack, site: &Site) {
    for process in rack::processes() {
        if site.timeline.check_aborted().is_ok() && !processes::runs(rack.roles.pid(process)) {
            let log = rack.roles.log(process);
            let lines = Vec::from_iter(log.lines());
            let end = lines[lines.len().saturating_sub(5)..].join("\n");
            site.timeline.fail(&format!("{process} has ended by itself:\n{end}"));
            rack.start_again(process);
        }
    }
}

/// Waits until all processes are back. Copies may still be catching up when the next fault begins.
pub(crate) fn recover(rack: &mut Rack, site: &Site) -> Outcome {
    revive(rack, site);
    rack.roles.until_ready();
    let status = site.watch("status", |status| {
        let lacks_node = list(&status["nodes"]).iter().any(|node| node["health"] == "unreachable");
        let lacks_copy = list(&status["volumes"]).iter().flat_map(copies).any(is_missing);
        require(!lacks_node && !lacks_copy, &status["problems"])?;
        Ok(status)
    })?;
    // A node that was killed three times in a row gets no copies until it is restarted cleanly.
    for node in list(&status["nodes"]).iter().filter(|node| text(&node["detail"]).contains("keeps crashing"))
    {
        site.timeline.note(&format!("  {} is restarted, because it counts as faulty", node["name"]));
        rack.restart(text(&node["name"]));
    }
    site.collect_events()
}

fn is_missing(copy: &Value) -> bool {
    copy["role"] == "voter" && copy["health"] == "missing"
}
