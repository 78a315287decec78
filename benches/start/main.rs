//! `cargo xtask bench start`: how long the disk engine takes to open a large disk with a cold cache, on the model of a
//! cloud disk. `docs/internals/benchmarks.md` explains the method.

mod hollow;

use benches::cloud_disk::{CloudDisk, Restart, Speed, Traffic};
use benches::usage::machine;
use benches::{BLOCK, print_table};
use bytes::Bytes;
use clap::Parser;
use hollow::HollowDir;
use quoin_disk::{Dir, OpenMode, OsDir};
use quoin_e2e::clock::now;
use quoin_store::{Engine, Identity};
use quoin_types::limits::SEGMENT_BYTES_MAX as SEGMENT;
use quoin_types::random::Random;
use quoin_types::{BootId, ClusterId, DiskId, ReplicaId, Seq, SnapshotId, StartMark};
use std::path::Path;
use std::sync::Arc;

const MIB: u64 = 1 << 20;
/// The default of a storage node.
const JOURNAL: quoin_store::Options =
    quoin_store::Options { journal_file_bytes: 64 * MIB, journal_files: 8, reserve_bytes: 256 * MIB };

/// Measures starts on a cloud disk. Takes about four minutes, and needs root, FUSE, loop devices and 8 GiB of memory
#[derive(Parser)]
struct Options {
    /// How many full segments of 16 GiB each disk has
    #[arg(long, value_delimiter = ',', default_value = "7,70")]
    segments: Vec<u64>,
    /// How many snapshots each segment has
    #[arg(long, default_value_t = 24)]
    snapshots: u64,
    /// How many random writes each segment gets after each snapshot
    #[arg(long, default_value_t = 64)]
    changes: u64,
    /// How many random writes only the journal has at each crash
    #[arg(long, value_delimiter = ',', default_value = "2000,20000")]
    backlogs: Vec<u64>,
    #[command(flatten)]
    speed: Speed,
    #[command(flatten)]
    restart: Restart,
    /// Cargo passes this to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    if let Some(served) = options.restart.serve(options.speed) {
        return served;
    }
    options.restart.with_own_mounts()?;
    println!("machine: {}", machine());
    let mut lines = vec![["data", "start", "time", "reads", "read", "writes"].map(String::from).to_vec()];
    options.segments.iter().for_each(|segments| measure(*segments, &options, &mut lines));
    print_table(&lines);
    Ok(())
}

fn measure(segments: u64, options: &Options, lines: &mut Vec<Vec<String>>) {
    let temporary = tempfile::tempdir().expect("a directory");
    let path = temporary.path().join("disk");
    std::fs::create_dir(&path).expect("a mount point");
    let layer_bytes = options.snapshots * options.changes * 3 * BLOCK as u64;
    let disks = [CloudDisk::mount(&path, (8 << 30) + segments * (32 * MIB + layer_bytes), options.speed)];
    let mut random = Random::new(1);
    fill(&path, segments, options, &mut random);
    let mut start = |what: String| {
        disks[0].remount();
        disks[0].limit(true);
        let before = Traffic::of(&disks);
        let began = now();
        let engine = open(Arc::new(OsDir::open(&path).expect("a directory")));
        let time = format!("{:.1} s", began.elapsed().as_secs_f64());
        let Traffic { reads, bytes_read, writes, .. } = Traffic::of(&disks).since(before);
        let [data, read] = [format!("{} GiB", segments * 16), format!("{} MiB", bytes_read / MIB)];
        lines.push(vec![data, what, time, reads.to_string(), read, writes.to_string()]);
        disks[0].limit(false);
        engine
    };
    let mut engine = start("after a stop".into());
    for backlog in &options.backlogs {
        write_randomly(&mut engine, segments, *backlog, &mut random);
        drop(engine);
        engine = start(format!("after a crash, {backlog} writes to replay"));
    }
    engine.shutdown().expect("a shutdown");
    ["summary.0", "summary.1"]
        .iter()
        .for_each(|name| std::fs::write(path.join(name), "").expect("an empty file"));
    start("without a summary".into());
}

fn open(dir: Arc<dyn Dir>) -> Engine {
    let unopened = Engine::look_at(dir, None).expect("a disk");
    let (mut engine, _) = unopened.open(BootId([1; 16]), JOURNAL, StartMark::default()).expect("an engine");
    engine.power_loss_noted().expect("a record of the start");
    engine
}

/// Leaves a stopped disk with all its maps, and holes in place of its data.
fn fill(path: &Path, segments: u64, options: &Options, random: &mut Random) {
    let dir = OsDir::open(path).expect("a directory");
    let capacity_bytes = 2 * segments * SEGMENT;
    Engine::format(&dir, &Identity { cluster: ClusterId([7; 16]), disk: DiskId([9; 16]), capacity_bytes })
        .expect("a disk");
    dir.open("data", OpenMode::Existing)
        .and_then(|data| data.set_len(capacity_bytes))
        .expect("a sparse file");
    let mut engine = open(Arc::new(HollowDir(dir)));
    let data = Bytes::from(vec![7; MIB as usize]);
    for id in (0..segments).map(ReplicaId) {
        engine.create_replica(id, SEGMENT, Bytes::new()).expect("a replica");
        for offset in (0..SEGMENT).step_by(data.len()) {
            let seq = next_seq(&engine, id);
            let place = engine.place_write(id, seq, offset, &data).expect("a write").expect("new slots");
            while let Some(job) = engine.start_place() {
                engine.finish_place(job.run()).expect("placed data");
            }
            engine.write_placed(id, seq, offset, &[0; 256], data.clone(), place).expect("a write");
        }
        write_back(&mut engine);
    }
    for snapshot in (1..=options.snapshots).map(SnapshotId) {
        for id in (0..segments).map(ReplicaId) {
            engine.create_snapshot(id, snapshot, next_seq(&engine, id)).expect("a snapshot");
        }
        write_randomly(&mut engine, segments, segments * options.changes, random);
        write_back(&mut engine);
    }
    engine.shutdown().expect("a shutdown");
}

fn next_seq(engine: &Engine, id: ReplicaId) -> Seq {
    Seq(engine.replica(id).expect("a replica").position.0 + 1)
}

fn write_randomly(engine: &mut Engine, segments: u64, writes: u64, random: &mut Random) {
    let data = Bytes::from(vec![8; BLOCK]);
    let checksums = [crc32fast::hash(&data)];
    for _ in 0..writes {
        let id = ReplicaId(random.below(segments));
        let offset = random.below(SEGMENT / BLOCK as u64) * BLOCK as u64;
        engine.write(id, next_seq(engine, id), offset, &checksums, data.clone()).expect("a write");
    }
    engine.commit().expect("a batch");
}

fn write_back(engine: &mut Engine) {
    engine.commit().expect("a batch");
    let job = engine.start_sync().expect("something to sync");
    let durable = engine.finish_sync(job.run()).expect("a sync");
    while engine.applied() < durable {
        while let Some(job) = engine.start_apply() {
            engine.finish_apply(job.run()).expect("an apply");
        }
        if let Some(job) = engine.start_checkpoint(true) {
            engine.finish_checkpoint(job.run()).expect("a checkpoint");
        }
    }
}
