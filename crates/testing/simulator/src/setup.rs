//! The set-up of a run, drawn from the seed within the scenario's bounds.

use crate::checker::commits_wait_once;
use crate::checker::slowness_is_explained::Culprit;
use crate::faults::Kind;
use crate::queue::{MICROSECOND, MILLISECOND, Nanos, SECOND};
use crate::scenario::Scenario;
use crate::scenario_file::Feature;
use crate::world::{Case, Episode, Habit, KEY_NAMES, Spread};
use quoin_backup::{PACK_BYTES_MAX, Tuning};
use quoin_replication::Timing;
use quoin_storage_node::node::CHECKPOINT_INTERVAL;
use quoin_types::random::Random;
use quoin_types::{BLOCK_BYTES, Durability, EXTENT_BYTES};
use std::time::Duration;

/// The most clients of a clone that is not shared.
pub(crate) const CLONE_CLIENTS_MAX: u64 = 3;

/// What a disk needs on its filesystem besides data: the journal, twice while it is recreated, and maps.
const FILESYSTEM_BYTES_MIN: u64 = 2 << 20;

/// The entries of a map wait in memory until this many have changed.
const MAPPED_EXTENTS: u64 = 16;

/// One volume of a run.
#[derive(Clone, Debug)]
pub(crate) struct VolumeSetup {
    pub(crate) name: String,
    pub(crate) replicas: usize,
    /// The volume's `--min-replicas` (rule C3), or 0.
    pub(crate) min_replicas: u32,
    pub(crate) segments: u32,
    pub(crate) segment_bytes: u64,
    /// How much its last extent lacks.
    pub(crate) cut_bytes: u64,
    pub(crate) durability: Durability,
    pub(crate) clients: usize,
    /// What they do instead of random requests, if anything.
    pub(crate) habit: Option<Habit>,
    /// Whether it is created only when the faults have begun.
    pub(crate) is_late: bool,
    /// The key to encrypt it with. Without one, a clone gets its source's.
    pub(crate) key: Option<&'static str>,
}

impl VolumeSetup {
    /// Draws one of `count` volumes. If there are several, each is smaller, so that the run takes no longer.
    fn draw(scenario: &Scenario, index: usize, count: usize, replicas: usize, random: &mut Random) -> Self {
        let fewer = random.pick(scenario.replicas()).min(replicas);
        let replicas = if count > 1 && random.permille(300) { fewer } else { replicas };
        Self {
            name: format!("volume-{index}"),
            replicas,
            min_replicas: match replicas {
                2 if scenario.may_shrink() => 1,
                2 => random.pick(&[0, 1]),
                _ => 0,
            },
            segments: if count == 1 { random.pick(&[1, 1, 2, 3]) } else { random.pick(&[1, 1, 1, 2]) },
            segment_bytes: EXTENT_BYTES * random.pick(&[2, 4, 8]),
            cut_bytes: 0,
            durability: if random.permille(300) { Durability::WriteThrough } else { Durability::Flush },
            clients: random.between(1, if count == 1 { 4 } else { 3 }) as usize,
            is_late: index > 0 && scenario.has_late_volumes() && random.permille(300),
            habit: None,
            key: None,
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.segment_bytes * u64::from(self.segments) - self.cut_bytes
    }
}

/// The movers and the bucket of a run.
#[derive(Clone, Default, Debug)]
pub(crate) struct BackupSetup {
    /// Without any, nothing is backed up.
    pub(crate) movers: usize,
    pub(crate) jobs_max: u32,
    pub(crate) heartbeat: Duration,
    pub(crate) wrap_up_after: Duration,
    pub(crate) tuning: Tuning,
    /// The average delay to the bucket, one way.
    pub(crate) latency: Nanos,
    /// How many calls are slow, and how many go wrong in some way.
    pub(crate) trouble_permille: u64,
    /// How many deletions are refused besides, and how many heads are written only after they have failed.
    pub(crate) refusals_permille: u64,
    pub(crate) late_heads_permille: u64,
    /// Whether the managers are rebuilt without knowing the time (rule B5).
    pub(crate) has_wrong_clock: bool,
    /// How often everything is read back now (rule B15). Zero: only after damage.
    pub(crate) read_back_every: Duration,
}

impl BackupSetup {
    fn draw(random: &mut Random) -> Self {
        // Extents compress to about a hundred bytes, but a pack must have room for the next one as it is.
        let pack_bytes = random.pick(&[1, EXTENT_BYTES as u32 + 600, PACK_BYTES_MAX]);
        Self {
            movers: random.between(2, 3) as usize,
            jobs_max: random.between(1, 2) as u32,
            heartbeat: Duration::from_millis(random.pick(&[30, 60, 200])),
            wrap_up_after: Duration::from_secs(random.pick(&[0, 3600])),
            tuning: Tuning { pack_bytes, uploads: random.pick(&[1, 4]), reads: random.pick(&[1, 32]) },
            latency: random.pick(&[100, 500, 2_000]) * MICROSECOND,
            trouble_permille: random.pick(&[2, 8, 20]),
            refusals_permille: random.pick(&[0, 100, 500]),
            late_heads_permille: random.pick(&[50, 300]),
            has_wrong_clock: random.permille(400),
            read_back_every: Duration::from_millis(random.pick(&[0, 1, 1000])),
        }
    }
}

/// If there are pools, the storage nodes are dealt out to these.
pub(crate) const POOLS: [&str; 2] = [quoin_api::pools::DEFAULT, "hdd"];

/// The cluster, the load and the faults of one run.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    /// How many of the [`POOLS`] there are.
    pub(crate) pools: usize,
    pub(crate) gateways: usize,
    /// The most shards of each gateway.
    pub(crate) shards_max: usize,
    /// Whether gateways run on the machines of storage nodes.
    pub(crate) local_gateways: bool,
    pub(crate) volumes: Vec<VolumeSetup>,
    /// No volume is created with more replicas than this.
    pub(crate) replicas: usize,
    pub(crate) timing: Timing,
    pub(crate) retained_bytes_max: usize,
    pub(crate) capacity_bytes: u64,
    /// The size of the filesystem under each disk, if it is limited.
    pub(crate) filesystem_bytes: Option<u64>,
    /// Whether clients want more space than the disks have.
    pub(crate) fills: bool,
    /// Whether clients trim and zero long ranges.
    pub(crate) trims: bool,
    /// Whether they append to a log in sectors.
    pub(crate) has_logs: bool,
    /// Whether volumes can only be opened under a publication.
    pub(crate) guarded: bool,
    /// Whether gateways take turns on them.
    pub(crate) shared: bool,
    /// Whether nothing happens but migrations.
    pub(crate) only_migrates: bool,
    /// Whether faults hit one storage node only, always the same.
    pub(crate) troubles_one: bool,
    /// Whether nothing fails but the link to one storage node, always the same.
    pub(crate) only_cuts_a_link: bool,
    /// As [`Scenario::is_half_upgraded`].
    pub(crate) is_half_upgraded: bool,
    /// Whether nodes have defects that last until their copies are replaced.
    pub(crate) has_defects: bool,
    /// Whether copies take longer to fill than an attachment lasts.
    pub(crate) has_short_attachments: bool,
    /// Whether volumes are cloned, rolled back and deleted.
    pub(crate) has_sources: bool,
    /// Whether backups are restored, too.
    pub(crate) has_restores: bool,
    /// Whether standbys follow them.
    pub(crate) has_standbys: bool,
    /// Whether most backups come from a policy that takes all volumes together.
    pub(crate) backs_up_groups: bool,
    /// Whether a policy takes and prunes snapshots, until the faults end.
    pub(crate) has_policy: bool,
    /// Whether volumes are encrypted, and rewrapped.
    pub(crate) has_keys: bool,
    /// Whether storage nodes and movers ask for grants.
    pub(crate) is_secure: bool,
    pub(crate) backups: BackupSetup,
    /// Whether a machine is taken away after the faults, as soon as the cluster says that it can do without.
    pub(crate) tests_promises: bool,
    /// What happens before the random faults begin.
    pub(crate) episode: Option<Episode>,
    /// For the episode that goes through all cases.
    pub(crate) case: Option<Case>,
    /// Which copies rot, if any do.
    pub(crate) rot: Option<Spread>,
    /// Whether maps are read through a cache, as on real filesystems.
    pub(crate) caches_maps: bool,
    pub(crate) checkpoint_interval: Duration,
    /// How many times the faults come. In between, the cluster gets time to recover.
    pub(crate) rounds: u64,
    /// What is made slow before the first volume is diagnosed.
    pub(crate) culprit: Option<Culprit>,
    /// Whether there is no spare node, so that lost disks are refilled in place.
    pub(crate) refills: bool,
    /// How long a storage node must be absent before the managers rebuild its copies elsewhere.
    pub(crate) replace_after: Duration,
    pub(crate) resync_bytes_per_second: Option<u64>,
    pub(crate) scrub_bytes_per_second: Option<u64>,
    /// The shortest and the longest delay of a message between machines.
    pub(crate) delay: (Nanos, Nanos),
    /// What each machine's link carries in each direction, if that is limited.
    pub(crate) link_bytes_per_second: Option<u64>,
    /// The shortest time that a sync takes.
    pub(crate) disk_latency: Nanos,
    /// How many times as long a sync may take, apart from bad moments. Batches overlap only on disks that vary little.
    pub(crate) sync_spread: u64,
    /// Syncs have no bad moments, so that those of a commit can be counted.
    pub(crate) counts_waits: bool,
    /// How many files of 256 KiB a journal has.
    pub(crate) journal_files: u32,
    /// How many writes each disk can do in a second, if that is limited.
    pub(crate) disk_writes_per_second: Option<u64>,
    pub(crate) uncached_permille: u64,
    /// Whether clients speak iSCSI.
    pub(crate) iscsi: bool,
    /// Whether clients name their connections, and leave them with requests under way.
    pub(crate) has_reconnects: bool,
    pub(crate) depth: usize,
    pub(crate) hot_blocks: u64,
    /// The average time between a client's requests.
    pub(crate) request_gap: Nanos,
    /// How long a client waits for an answer before it tries another gateway.
    pub(crate) client_timeout: Nanos,
    /// Faults continue until clients have made this many requests.
    pub(crate) operations: u64,
    /// The average time between faults.
    pub(crate) fault_gap: Nanos,
    /// The average duration of a fault.
    pub(crate) fault_time: Nanos,
    /// The kinds of faults, each listed as often as its weight says.
    pub(crate) faults: Vec<Kind>,
}

/// Shorter times than in production, so that leases end, nodes are disconnected and attachments become lossy within a run.
fn timing(random: &mut Random) -> Timing {
    let default = Timing::default();
    let faster = random.pick(&[1, 4, 10]);
    Timing {
        lease: default.lease / faster,
        heartbeat: default.heartbeat / faster,
        late_answers: default.late_answers / faster,
        lossy_after: Duration::from_secs(random.pick(&[2, 4])),
        unanswered_max: default.unanswered_max / faster.min(4),
        hedge_min: default.hedge_min,
        hedge_max: default.hedge_max,
        retry: default.retry / faster,
    }
}

impl Setup {
    /// A gateway's limit for all its segments. It is so low that two of them can reach it.
    pub(crate) fn retained_total_bytes_max(&self) -> usize {
        2 * self.retained_bytes_max
    }

    /// Draws the set-up of a run.
    pub(crate) fn draw(scenario: &Scenario, seed: u64) -> Self {
        let scenario = &scenario.of_run(seed);
        let random = &mut Random::split(seed, 1);
        let more = &mut Random::split(seed, 40);
        let replicas = random.pick(scenario.replicas());
        let pools = if scenario.has_pools() { POOLS.len() } else { 1 };
        let nodes = pools * replicas.max(2) + random.index(2) + scenario.spares();
        let count = random.pick(scenario.volumes());
        let gateways = 2 + random.index(2);
        let setup = Self {
            nodes,
            pools,
            gateways: if scenario.has(Feature::OneGateway) { 1 } else { gateways },
            shards_max: Random::split(seed, 20).pick(&[1, 2, 2, 3]),
            local_gateways: random.permille(300) && !scenario.troubles_one(),
            volumes: (0..count)
                .map(|index| VolumeSetup::draw(scenario, index, count, replicas, random))
                .collect(),
            replicas,
            timing: timing(random),
            retained_bytes_max: random.pick(&[64 << 10, 256 << 10, 4 << 20]),
            capacity_bytes: if scenario.has_snapshots() {
                128 << 20
            } else {
                random.pick(&[64 << 20, 64 << 20, (count as u64 * 8) << 20])
            },
            filesystem_bytes: None,
            resync_bytes_per_second: random.pick(&[None, Some(4 << 20)]),
            scrub_bytes_per_second: if scenario.has_rot() {
                Some(8 << 20)
            } else {
                random.pick(&[None, Some(1 << 20)])
            },
            delay: random.pick(&[
                (20 * MICROSECOND, 60 * MICROSECOND),
                (50 * MICROSECOND, 500 * MICROSECOND),
                (100 * MICROSECOND, 5 * MILLISECOND),
            ]),
            disk_latency: random.pick(&[20, 100, 400, 2_000]) * MICROSECOND,
            link_bytes_per_second: None,
            journal_files: 4,
            disk_writes_per_second: None,
            uncached_permille: random.pick(&[0, 100, 500]),
            depth: random.between(1, 6) as usize,
            hot_blocks: random.pick(&[6, 16, 40]),
            // More volumes have more clients. They must not use up the requests sooner, or there would be fewer faults.
            request_gap: random.pick(&[1, 3, 8])
                * MILLISECOND
                * scenario.file.slowness.unwrap_or(1)
                * (count as u64 + 1)
                / 2,
            client_timeout: random.pick(&[SECOND, 4 * SECOND]),
            operations: random.between(500, 800),
            fault_gap: random.pick(&[20, 60, 150]) * MILLISECOND,
            fault_time: random.pick(&[10, 60, 300]) * MILLISECOND,
            faults: scenario.draw_faults(random),
            iscsi: scenario.has_iscsi(),
            has_reconnects: scenario.has(Feature::Reconnects),
            fills: false,
            trims: scenario.has(Feature::Trims),
            has_logs: seed % 3 == 1,
            guarded: scenario.has(Feature::Guarded),
            shared: scenario.shares(),
            only_migrates: scenario.has(Feature::OnlyMigrations),
            troubles_one: scenario.troubles_one(),
            only_cuts_a_link: scenario.has(Feature::OnlyOneLink),
            is_half_upgraded: scenario.is_half_upgraded,
            has_defects: scenario.has(Feature::Defects),
            has_short_attachments: scenario.has(Feature::ShortAttachments),
            has_sources: false,
            has_standbys: scenario.has_standbys,
            backs_up_groups: false,
            has_restores: scenario.has_restores,
            has_policy: scenario.has_policy(),
            has_keys: false,
            is_secure: Random::split(seed, 39).permille(500),
            backups: BackupSetup::default(),
            episode: scenario.file.episode,
            case: (scenario.file.episode == Some(Episode::EveryStanding)).then(|| Case::of(seed)),
            tests_promises: seed % 4 == 1,
            rot: scenario
                .has_rot()
                .then(|| more.pick(&[Spread::OneCopy, Spread::ByExtent, Spread::Anywhere])),
            // A cache would hide damaged entries from the scrub of such small maps.
            caches_maps: more.one_in(2) && !scenario.has_rot() && scenario.file.episode.is_none(),
            checkpoint_interval: more.pick(&[
                Duration::from_secs(2),
                Duration::from_secs(2),
                CHECKPOINT_INTERVAL,
            ]),
            rounds: if scenario.file.episode.is_some() { 1 } else { more.pick(&[1, 1, 1, 2, 3]) },
            sync_spread: more.pick(&[2, 2, 4]),
            counts_waits: false,
            culprit: None,
            refills: scenario.has(Feature::Refills),
            replace_after: if scenario.has(Feature::QuickRepairs) {
                Duration::from_secs(1)
            } else {
                Duration::from_secs(600)
            },
        };
        let setup = if scenario.fills() { setup.filled(random) } else { setup };
        let setup = if scenario.has(Feature::SlowDisks) { setup.slowed(random) } else { setup };
        let setup = if scenario.has(Feature::Neighbours) { setup.with_neighbours(random) } else { setup };
        let setup = if scenario.has(Feature::SlowLinks) { setup.with_slow_links(random) } else { setup };
        let setup = if scenario.has(Feature::Commits) { setup.with_commits(seed, random) } else { setup };
        let setup = if scenario.has(Feature::Culprit) {
            setup.with_culprit(Culprit::of(seed), random)
        } else {
            setup
        };
        let setup = if scenario.has(Feature::Defects) { setup.with_defects(random) } else { setup };
        let setup = if setup.has_short_attachments { setup.with_slow_copies(random) } else { setup };
        let setup = if setup.only_cuts_a_link { setup.with_patient_clients() } else { setup };
        let setup = if setup.shared { setup.with_turns(random) } else { setup };
        let setup = if scenario.has_groups() { setup.with_groups() } else { setup };
        let setup = if scenario.has_sources { setup.with_sources(random) } else { setup };
        let mut setup = if scenario.has_backups { setup.with_backups(random) } else { setup };
        if (setup.has_sources || setup.has_backups()) && scenario.has_rebuilds() {
            // Half of the runs would have none.
            setup.faults.extend([Kind::LoseAllManagers; 4]);
        }
        if setup.has_standbys {
            // Their rounds are seconds apart.
            setup.request_gap *= 2;
            setup.backs_up_groups = setup.has_policy && seed.is_multiple_of(2);
            // These runs are slow, and few of them would lose a block otherwise.
            setup.rot = setup.rot.map(|drawn| if seed % 2 == 1 { Spread::Anywhere } else { drawn });
        }
        if setup.rot.is_some() {
            // Some features above do without the scrub, but nothing else finds damage that nobody reads.
            setup.scrub_bytes_per_second.get_or_insert(8 << 20);
            if more.one_in(2) {
                let volume = &mut setup.volumes[0];
                (volume.segments, volume.segment_bytes) = (1, (MAPPED_EXTENTS + 4) * EXTENT_BYTES);
            }
            let sizes = &mut Random::split(seed, 42);
            if setup.episode.is_none() && sizes.one_in(2) {
                setup.volumes[0].cut_bytes = sizes.between(1, 15) * BLOCK_BYTES;
            }
        }
        if scenario.has(Feature::LargeMaps) && more.one_in(3) {
            setup = setup.with_large_maps();
        }
        let setup = if let Some(episode) = setup.episode { setup.with_episode(episode) } else { setup };
        let is_about_status = matches!(setup.episode, Some(Episode::IdleVolume | Episode::LastingFault));
        let setup = if is_about_status { setup.with_servers(more) } else { setup };
        let setup = if scenario.has_keys { setup.encrypted(random) } else { setup };
        let mut setup = if setup.refills {
            Self { nodes: setup.replicas, capacity_bytes: 128 << 20, ..setup }
        } else {
            setup
        };
        if setup.tests_promises && !setup.fills {
            // Smaller disks soon count as full, and the status would never promise anything.
            setup.capacity_bytes = setup.capacity_bytes.max(256 << 20);
        }
        scenario.file.setup.apply(setup, random)
    }

    /// The same set-up with two pages of entries in each map, so that a write does not replace all of them.
    fn with_large_maps(mut self) -> Self {
        self.volumes.truncate(1);
        (self.volumes[0].segments, self.volumes[0].segment_bytes) = (1, 80 * EXTENT_BYTES);
        Self { capacity_bytes: 128 << 20, ..self }
    }

    /// The same set-up with what an episode needs.
    fn with_episode(mut self, episode: Episode) -> Self {
        self.volumes.truncate(1);
        let volume = &mut self.volumes[0];
        volume.segments = 1;
        let extents = match episode {
            Episode::AbsentMachine | Episode::EveryStanding | Episode::IdleVolume | Episode::LastingFault => {
                8
            }
            Episode::Salvage => 24,
            _ => MAPPED_EXTENTS,
        };
        volume.segment_bytes = EXTENT_BYTES * extents;
        volume.min_replicas = u32::from(volume.replicas == 2);
        if let Some(case) = &self.case {
            (volume.replicas, volume.min_replicas) = (case.copies(), case.may_go_alone.into());
            self.operations = 0;
            self.tests_promises = true;
        }
        Self {
            nodes: volume.replicas
                + usize::from(matches!(episode, Episode::LostBlock | Episode::DroppedWrite)),
            local_gateways: false,
            resync_bytes_per_second: Some(1 << 20),
            scrub_bytes_per_second: Some(8 << 20),
            operations: self.operations / 2,
            ..self
        }
    }

    /// The same set-up, often with a gateway on each server, and with managers that stop waiting within the run.
    fn with_servers(self, random: &mut Random) -> Self {
        let nodes = self.nodes + usize::from(random.one_in(3));
        let local_gateways = random.one_in(2);
        Self {
            nodes,
            local_gateways,
            gateways: if local_gateways { nodes } else { self.gateways },
            tests_promises: true,
            replace_after: Duration::from_secs(10),
            scrub_bytes_per_second: Some(1 << 20),
            operations: self.operations / 2,
            ..self
        }
    }

    /// Whether volumes may be detached during the last faults. Other runs need their clients to get over the faults.
    pub(crate) fn may_rest(&self) -> bool {
        let needs_clients = self.has_defects || self.fills || self.shared || self.rot.is_some();
        self.tests_promises && !needs_clients && !self.faults.is_empty()
    }

    /// The same set-up with clients that wait for a cut to be noticed, and whose gateways are all on one side of it.
    fn with_patient_clients(self) -> Self {
        Self { client_timeout: 20 * SECOND, local_gateways: false, nodes: self.replicas, ..self }
    }

    /// The same set-up with clients for two machines or more. They take their time, so that a run has many turns.
    fn with_turns(mut self, random: &mut Random) -> Self {
        self.volumes.iter_mut().for_each(|volume| volume.clients = volume.clients.max(2));
        self.request_gap = random.pick(&[5, 10, 20]) * MILLISECOND * self.volumes.len() as u64;
        if self.only_migrates {
            // The bound on waiting is for a healthy cluster, with leases of the real length.
            return Self {
                timing: Timing::default(),
                delay: (50 * MICROSECOND, 500 * MICROSECOND),
                disk_latency: 100 * MICROSECOND,
                client_timeout: 4 * SECOND,
                ..self
            };
        }
        self.fault_gap *= 3;
        self.has_reconnects = random.one_in(2);
        self.client_timeout = random.pick(&[1, 4, 8]) * SECOND;
        if self.volumes.len() == 1 && random.one_in(3) { self.with_slow_copies(random) } else { self }
    }

    /// The same set-up, and it surely has groups. It runs longer, because each takes several calls to the managers.
    fn with_groups(mut self) -> Self {
        self.faults.push(Kind::Group);
        Self { request_gap: 2 * self.request_gap, operations: 2 * self.operations, ..self }
    }

    /// The same set-up for clones and rollbacks. These take the managers a while, and must leave clients something to
    /// inherit.
    fn with_sources(mut self, random: &mut Random) -> Self {
        self.volumes.truncate(1);
        let first = &mut self.volumes[0];
        first.segment_bytes = (2 * first.segment_bytes).min(16 * EXTENT_BYTES);
        // The first volume fits, but not all that its snapshots and clones come to need.
        let has_room_for = |_| first.size_bytes() / 2 * random.between(2, 6);
        let filesystem_bytes =
            self.filesystem_bytes.map(has_room_for).map(|room| FILESYSTEM_BYTES_MIN + room);
        Self {
            has_sources: true,
            filesystem_bytes,
            // Two laps over all clones and snapshots must fit into a run.
            scrub_bytes_per_second: self.scrub_bytes_per_second.map(|rate| rate.max(1 << 20)),
            capacity_bytes: 256 << 20,
            hot_blocks: 2 * self.hot_blocks,
            request_gap: random.pick(&[10, 20]) * MILLISECOND,
            fault_gap: 2 * self.fault_gap,
            ..self
        }
    }

    /// Whether anything takes snapshots, after which an overwrite needs space.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.has_sources
            || self.has_backups()
            || self.has_policy
            || self.faults.iter().any(|kind| matches!(kind, Kind::Snapshot | Kind::Group))
    }

    /// Whether the managers have copies compared without being asked, until the faults end.
    pub(crate) fn compares_regularly(&self) -> bool {
        self.rot.is_some() || self.episode == Some(Episode::DroppedWrite)
    }

    pub(crate) fn has_backups(&self) -> bool {
        self.backups.movers > 0
    }

    /// The same set-up with movers. Its clients take their time, so that each series gets a dozen jobs or more, and most
    /// extents stay unchanged from one to the next.
    fn with_backups(self, random: &mut Random) -> Self {
        let clients: usize = self.volumes.iter().map(|volume| volume.clients).sum();
        let request_gap = match self.disk_writes_per_second {
            Some(_) => self.request_gap,
            None => self.request_gap.max(random.pick(&[8, 16]) * MILLISECOND * clients as u64),
        };
        Self { backups: BackupSetup::draw(random), request_gap, fault_gap: 2 * self.fault_gap, ..self }
    }

    /// The same set-up with most volumes encrypted. A plain one may share their disks, or be the source of their data.
    fn encrypted(mut self, random: &mut Random) -> Self {
        for (index, volume) in self.volumes.iter_mut().enumerate() {
            let is_plain = (index > 0 || self.has_sources) && random.permille(300);
            volume.key = (!is_plain).then(|| random.pick(&KEY_NAMES));
        }
        Self { has_keys: true, ..self }
    }

    /// The same set-up with two spare nodes, and copies that take longer to fill than a rotating snapshot lives.
    fn with_defects(mut self, random: &mut Random) -> Self {
        for volume in &mut self.volumes {
            (volume.segments, volume.segment_bytes) = (volume.segments.min(2), 32 * EXTENT_BYTES);
        }
        Self {
            nodes: self.replicas + 2,
            local_gateways: false,
            capacity_bytes: 128 << 20,
            hot_blocks: 400,
            request_gap: 8 * self.request_gap,
            operations: self.operations / 2,
            fault_gap: 8 * self.fault_gap,
            replace_after: Duration::from_secs(2),
            resync_bytes_per_second: random.pick(&[None, Some(1 << 20), Some(1 << 20)]),
            scrub_bytes_per_second: Some(256 << 10),
            ..self
        }
    }

    /// The same set-up with copies that take two seconds to fill. Writes are spread out, so that later ones seldom hide
    /// what a resync has missed.
    fn with_slow_copies(mut self, random: &mut Random) -> Self {
        for volume in &mut self.volumes {
            volume.segments = 1;
            volume.segment_bytes = 32 * EXTENT_BYTES;
        }
        Self {
            nodes: self.replicas + 1,
            local_gateways: false,
            hot_blocks: 500,
            trims: random.permille(300),
            request_gap: 4 * self.request_gap,
            operations: self.operations / 2,
            fault_gap: 2 * self.fault_gap,
            resync_bytes_per_second: Some(1 << 20),
            scrub_bytes_per_second: None,
            ..self
        }
    }

    /// The same set-up with disks that cannot keep up with the clients.
    fn slowed(mut self, random: &mut Random) -> Self {
        self.volumes.iter_mut().for_each(|volume| volume.segment_bytes = 64 * EXTENT_BYTES);
        Self {
            journal_files: 16,
            disk_writes_per_second: Some(random.pick(&[100, 300, 1000])),
            timing: Timing::default(),
            capacity_bytes: 64 << 20,
            hot_blocks: 800,
            request_gap: MILLISECOND,
            operations: 4 * self.operations,
            ..self
        }
    }

    /// The same set-up with a modest volume and two greedy ones, all on the same slow disks. Nothing else takes much time.
    fn with_neighbours(self, random: &mut Random) -> Self {
        let mut setup = self.slowed(random);
        let greediest = random.pick(&[Habit::SmallWrites { depth: 64 }, Habit::LargeWrites]);
        let habits = [Habit::Modest, Habit::SmallWrites { depth: 4 }, greediest];
        for (volume, habit) in setup.volumes.iter_mut().zip(habits) {
            (volume.replicas, volume.min_replicas) = (setup.replicas, 0);
            (volume.segments, volume.segment_bytes) = (2, 64 * EXTENT_BYTES);
            (volume.clients, volume.habit) = (1, Some(habit));
            (volume.durability, volume.is_late) = (Durability::Flush, false);
        }
        Self {
            nodes: setup.replicas,
            disk_writes_per_second: Some(1000),
            disk_latency: 20 * MICROSECOND,
            delay: (20 * MICROSECOND, 60 * MICROSECOND),
            retained_bytes_max: 64 << 20,
            capacity_bytes: 256 << 20,
            scrub_bytes_per_second: None,
            ..setup
        }
    }

    /// The same set-up with a modest volume and greedy ones, on fast disks behind links from 20 Mbit/s up. Gateways have
    /// as little memory as their settings allow, or what a small machine gets.
    fn with_slow_links(mut self, random: &mut Random) -> Self {
        for (index, volume) in self.volumes.iter_mut().enumerate() {
            let (bytes, depth) =
                random.pick(&[(1 << 20, 64), (1 << 20, 8), (128 << 10, 64), (BLOCK_BYTES, 64)]);
            let greedy = Habit::Bulk { bytes, depth, reads_permille: random.pick(&[0, 0, 500, 1000]) };
            (volume.replicas, volume.min_replicas) = (self.replicas, 0);
            (volume.segments, volume.segment_bytes) = (random.pick(&[1, 2]), 128 * EXTENT_BYTES);
            (volume.clients, volume.habit) = (1, Some(if index == 0 { Habit::Modest } else { greedy }));
            volume.is_late = false;
        }
        Self {
            nodes: self.replicas,
            link_bytes_per_second: Some(random.pick(&[20, 20, 50, 100, 100, 300, 1000]) * 1_000_000 / 8),
            local_gateways: random.one_in(2),
            retained_bytes_max: random.pick(&[2 << 20, 32 << 20]),
            timing: Timing::default(),
            delay: random.pick(&[(20 * MICROSECOND, 60 * MICROSECOND), (500 * MICROSECOND, 2 * MILLISECOND)]),
            disk_latency: random.pick(&[20, 100]) * MICROSECOND,
            journal_files: 64,
            capacity_bytes: 512 << 20,
            scrub_bytes_per_second: None,
            // A deep queue takes minutes on the slowest links.
            client_timeout: 600 * SECOND,
            tests_promises: false,
            operations: 0,
            ..self
        }
    }

    /// The same set-up with clients that commit, on disks that are slow but take any number of requests at once.
    fn with_commits(self, seed: u64, random: &mut Random) -> Self {
        let mut setup = self.with_neighbours(random);
        let load = commits_wait_once::load(seed);
        setup.volumes.truncate(load.len());
        for (volume, (habit, clients)) in setup.volumes.iter_mut().zip(load) {
            volume.habit = Some(habit);
            volume.clients = clients;
        }
        Self {
            counts_waits: true,
            sync_spread: 1,
            disk_latency: 5 * MILLISECOND,
            disk_writes_per_second: None,
            uncached_permille: 0,
            journal_files: 128,
            operations: 0,
            ..setup
        }
    }

    /// The same set-up with a volume that is quick, until the culprit makes it slow.
    fn with_culprit(self, culprit: Culprit, random: &mut Random) -> Self {
        let mut setup = Self {
            culprit: Some(culprit),
            local_gateways: false,
            operations: 0,
            ..self.with_neighbours(random)
        };
        if culprit == Culprit::Neighbour {
            setup.volumes[1].habit = Some(Habit::Modest);
            setup.volumes[2].habit = Some(Habit::LargeWrites);
        } else {
            setup.volumes.truncate(1);
            setup.disk_writes_per_second = None;
        }
        if culprit == Culprit::Limit {
            setup.volumes[0].habit = Some(Habit::SmallWrites { depth: 1 });
        }
        setup
    }

    /// Whether large writes keep the device from others. Elsewhere, slow disks are only slow at write-back.
    pub(crate) fn has_slow_large_writes(&self) -> bool {
        self.volumes.iter().any(|volume| volume.habit == Some(Habit::LargeWrites))
    }

    /// The same set-up with disks that hold five to seven eighths of what clients want to write. Half of the time, the
    /// filesystem has no room even for that.
    fn filled(mut self, random: &mut Random) -> Self {
        let count = self.volumes.len() as u64;
        for volume in &mut self.volumes {
            volume.segments = random.pick(&[1, 1, 2]);
            volume.segment_bytes = random.pick(&[48, 64]) / count * EXTENT_BYTES;
        }
        let wanted: u64 = self.volumes.iter().map(VolumeSetup::size_bytes).sum();
        let capacity_bytes = wanted / 8 * random.between(5, 7);
        let has_room_for = capacity_bytes / 8 * random.pick(&[5, 7, 10, 10]);
        Self {
            capacity_bytes,
            filesystem_bytes: Some(FILESYSTEM_BYTES_MIN + has_room_for),
            fills: true,
            ..self
        }
    }
}
