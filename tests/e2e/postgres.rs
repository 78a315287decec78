//! A real database across two volumes (rule N8): PostgreSQL has its data at one gateway and its log at another, and the
//! clones of a group of snapshots must give a database that recovers, and is consistent. So must their backups in a
//! new cluster. A database also moves from a plain disk into a volume, and out again.
//!
//! The volumes are mounted through `nbdfuse` and loop devices, which needs root but no NBD driver in the kernel.

use crate::PATIENCE;
use crate::backups::{bucket::Bucket, write};
use quoin_e2e::manual::{example, shell};
use quoin_e2e::postgres::Postgres;
use quoin_e2e::s3_proxy::Fate;
use quoin_e2e::{Background, Cluster, Dev, Ran, Roles, program, run, until};
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use tempfile::TempDir;

/// The filesystems begin here, so that a fill can be held up before it reaches them.
const OFFSET: usize = 8 << 20;
/// Each of pgbench's transactions adds one amount to an account, a teller and a branch, and records it.
const IS_BALANCED: &str = "SELECT count(DISTINCT total) = 1 FROM (
    SELECT sum(abalance) AS total FROM pgbench_accounts UNION ALL SELECT sum(tbalance) FROM pgbench_tellers
    UNION ALL SELECT sum(bbalance) FROM pgbench_branches UNION ALL SELECT sum(delta) FROM pgbench_history) AS totals";

#[test]
fn as_root_the_clones_of_a_group_give_a_consistent_database() {
    let mut roles = Roles::start();
    let gateways = ["gateway-a", "gateway-b"].map(|name| roles.start_gateway(name));
    for name in ["db-data", "db-wal"] {
        roles.quoin(&["volume", "create", name, "--size", "256MiB"]).ok();
    }
    let database = Database::create(gateways, "db");
    let mut load = database.load();
    let mut committed = 0;
    let groups = ["one", "two", "three"].map(|name| {
        committed = database.until_more_than(committed + 30);
        take_group(|| roles.quoin(&["snapshot", "create", "db-data", "db-wal", name]));
        (name, committed..=database.transactions() + 4)
    });
    database.until_more_than(committed + 30);
    assert!(load.is_running(), "{:?}", load.finish(PATIENCE));
    drop((load, database));

    for (name, expected) in groups {
        for part in ["data", "wal"] {
            roles
                .quoin(&[
                    "volume",
                    "create",
                    &format!("{name}-{part}"),
                    "--from",
                    &format!("db-{part}@{name}"),
                ])
                .ok();
        }
        Database::recover(gateways, name, &expected).check();
    }
}

#[test]
fn as_root_a_new_cluster_runs_the_database_from_its_backup_before_the_restore_has_copied_it() {
    const VOLUMES: [&str; 2] = ["db-data", "db-wal"];
    let (dev, bucket) = (Dev::start(&["--size", "1MiB"]), Bucket::start());
    bucket.give_to(&dev);
    // The packs of these first backups have what is before the filesystems, and nothing else.
    let (uploaded, uploads) = channel();
    bucket.proxy.set(move |line| {
        if let Some(pack) = line.strip_prefix("PUT ").filter(|rest| rest.contains("/data/")) {
            uploaded.send(pack.to_owned()).unwrap();
        }
        Fate::Pass
    });
    let mut beginning = vec![0; OFFSET];
    for name in VOLUMES {
        dev.quoin(&["volume", "create", name, "--size", "256MiB"]).ok();
        write(&mut dev.try_nbd(name).unwrap(), &mut beginning, 0..(OFFSET >> 16) as u64, 1);
        dev.quoin(&["backup", "create", name]).ok();
    }
    let first_packs: Vec<String> = uploads.try_iter().collect();

    let database = Database::create([dev.nbd_address(); 2], "db");
    let mut load = database.load();
    let committed = database.until_more_than(60);
    take_group(|| dev.quoin(&["snapshot", "create", "db-data", "db-wal", "monday"]));
    let expected = committed..=database.transactions() + 4;
    for name in VOLUMES {
        dev.quoin(&["backup", "create", &format!("{name}@monday")]).ok();
    }
    database.until_more_than(expected.end() + 30);
    assert!(load.is_running(), "{:?}", load.finish(PATIENCE));
    drop((load, database, dev));

    let dev = Dev::start(&["--size", "1MiB"]);
    bucket.give_to(&dev);
    bucket.proxy.set(move |line| match first_packs.iter().any(|pack| line.ends_with(pack)) {
        true => Fate::Hold,
        false => Fate::Pass,
    });
    for name in VOLUMES {
        dev.quoin(&["backup", "restore", &format!("{name}@latest"), "--to", name]).ok();
    }
    let gateways = [dev.nbd_address(); 2];
    let database = Database::recover(gateways, "db", &expected);
    let restored = database.transactions();
    run(database.server.client("pgbench").args(["--no-vacuum", "--client=4", "--transactions=10"]), PATIENCE)
        .ok();
    database.check();
    for name in VOLUMES {
        let fill = &dev.json(&["volume", "show", name])["source"]["fill"];
        assert!(fill["done_bytes"].as_u64().is_some_and(|done| done < OFFSET as u64), "{fill}");
    }

    // The fill must not undo what the database has written meanwhile, nor leave anything in the bucket.
    bucket.proxy.set(|_| Fate::Pass);
    for name in VOLUMES {
        dev.quoin(&["volume", "flatten", name, "--wait"]).ok();
        assert!(dev.try_nbd(name).unwrap().read(0, OFFSET as u32).unwrap() == beginning);
    }
    drop((database, bucket));
    Database::recover(gateways, "db", &(restored + 40..=restored + 40)).check();
}

#[test]
fn as_root_a_running_database_is_imported_from_a_device_and_comes_out_of_one_stopped_disk() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    let dir = TempDir::new().unwrap();
    let (data, plain) = (dir.path().join("data"), dir.path().join("plain"));
    fs::File::create(&plain).unwrap().set_len(512 << 20).unwrap();
    run(program("mkfs.ext4", &["-q", "-b", "4096"]).arg(&plain), PATIENCE).ok();
    let mount = Mount::of_file(&plain, data.clone());
    let device = run(program("findmnt", &["-no", "SOURCE"]).arg(&data), PATIENCE).ok().stdout;
    // Otherwise the loop device would go with its mount.
    let _device = fs::File::open(device.trim()).unwrap();
    let start = || {
        let mut server = Postgres::new(dir.path());
        server.start(&["--shared_buffers=2MB"]);
        server
    };
    let work = |server: &Postgres| {
        run(server.client("pgbench").args(["--no-vacuum", "--client=4", "--transactions=25"]), PATIENCE).ok();
    };
    let check = |server: &Postgres, transactions: &str| {
        assert_eq!(server.query("SELECT count(*) FROM pgbench_history"), transactions);
        assert_eq!(server.query(IS_BALANCED), "t");
        run(server.client("pg_amcheck").args(["--install-missing", "--heapallindexed"]), PATIENCE).ok();
    };
    let initdb = ["--data-checksums", "--wal-segsize=1", "--auth=trust", "--locale=C"];
    run(Postgres::new(dir.path()).client("initdb").args(initdb), PATIENCE).ok();
    let server = start();
    run(server.client("pgbench").args(["--initialize", "--quiet"]), PATIENCE).ok();

    symlink(dev.dir(), dev.beside("quoin-dev")).unwrap();
    let (home, disk) = (dev.beside(""), dev.dir().join("data/storage-node-2"));
    let follow = |text: &str| {
        let script = example("docs/volumes/import-export.md", text);
        let line =
            script.lines().find(|line| line.contains(text)).unwrap().replace("/dev/sdc", device.trim());
        shell(&home, &line.replace("/mnt/old-disk", disk.to_str().unwrap()), PATIENCE)
    };
    std::thread::scope(|scope| {
        scope.spawn(|| work(&server));
        follow("volume import /dev/sdc").ok();
    });
    work(&server);
    assert!(follow("db --final").code(1).stderr.contains("still in use"));
    drop((server, mount));
    follow("db --final").ok();

    let mount = Mount::at(&dev.uri_of("db"), data.clone(), 0, false);
    let server = start();
    check(&server, "200");
    work(&server);
    drop((server, mount));
    dev.quoin(&["volume", "verify", "db"]).ok();
    dev.kill_everything();

    assert!(follow("--volume db --to").ok().stdout.contains("may lack the latest writes"));
    let _mount = Mount::of_file(&home.join("db.raw"), data);
    check(&start(), "300");
}

/// A server on the volumes `NAME-data` and `NAME-wal`. Dropping it ends the server, and then the mounts.
struct Database {
    server: Postgres,
    _mounts: [Mount; 2],
    dir: TempDir,
}

impl Database {
    fn mount(gateways: [SocketAddr; 2], name: &str, is_new: bool) -> Self {
        let dir = TempDir::new().unwrap();
        let mount = |gateway, part| {
            Mount::new(&format!("nbd://{gateway}/{name}-{part}"), dir.path().join(part), is_new)
        };
        Self {
            server: Postgres::new(dir.path()),
            _mounts: [mount(gateways[0], "data"), mount(gateways[1], "wal")],
            dir,
        }
    }

    fn create(gateways: [SocketAddr; 2], name: &str) -> Self {
        let mut database = Self::mount(gateways, name, true);
        let [data, wal] = ["data/pg", "wal/pg"].map(|path| database.dir.path().join(path));
        let mut initdb = database.server.client("initdb");
        initdb.args([
            "--data-checksums",
            "--wal-segsize=1",
            "--auth=trust",
            "--locale=C",
            "--no-sync",
            "--waldir",
        ]);
        run(initdb.arg(wal), PATIENCE).ok();
        // The link must also lead to the log where a clone is mounted.
        fs::remove_file(data.join("pg_wal")).unwrap();
        symlink("../../wal/pg", data.join("pg_wal")).unwrap();
        run(program("sync", &["--file-system"]).arg(&data).arg(data.join("pg_wal")), PATIENCE).ok();
        database.start();
        database
    }

    /// Starts a database that was not shut down, and expects so many transactions.
    fn recover(gateways: [SocketAddr; 2], name: &str, expected: &RangeInclusive<u64>) -> Self {
        let mut database = Self::mount(gateways, name, false);
        database.start();
        assert!(
            database.server.log().contains("automatic recovery in progress"),
            "{}",
            database.server.log()
        );
        let found = database.transactions();
        assert!(expected.contains(&found), "{name} has {found} transactions, not {expected:?}");
        database
    }

    fn check(&self) {
        assert_eq!(self.server.query(IS_BALANCED), "t");
        let checks = ["--install-missing", "--heapallindexed", "--parent-check", "--schema=public"];
        run(self.server.client("pg_amcheck").args(checks), PATIENCE).ok();
    }

    fn load(&self) -> Background {
        run(self.server.client("pgbench").args(["--initialize", "--quiet"]), PATIENCE).ok();
        // Frequent checkpoints keep both volumes changing, so that snapshots from different moments would not fit together.
        let checkpoint = self.dir.path().join("checkpoint.sql");
        fs::write(&checkpoint, "CHECKPOINT;").unwrap();
        let mut pgbench = self.server.client("pgbench");
        pgbench.args(["--client=4", "--time=600", "--builtin=tpcb-like@10", "--file"]).arg(&checkpoint);
        Background::start(&mut pgbench)
    }

    fn start(&mut self) {
        self.server.start(&["--shared_buffers=2MB"]);
    }

    fn transactions(&self) -> u64 {
        self.server.query("SELECT count(*) FROM pgbench_history").parse().unwrap()
    }

    fn until_more_than(&self, least: u64) -> u64 {
        until("more transactions", PATIENCE, || match self.transactions() {
            count if count > least => Ok(count),
            count => Err(format!("{count} so far")),
        })
    }
}

/// A volume with ext4, mounted until this is dropped.
struct Mount {
    path: PathBuf,
    nbdfuse: Option<Background>,
}

impl Mount {
    fn new(uri: &str, path: PathBuf, is_new: bool) -> Self {
        Self::at(uri, path, OFFSET, is_new)
    }

    fn at(uri: &str, path: PathBuf, offset: usize, is_new: bool) -> Self {
        let image = path.with_extension("nbd").join("nbd");
        fs::create_dir(path.with_extension("nbd")).unwrap();
        let mut nbdfuse = Background::start(program("nbdfuse", &["--connections=1"]).arg(&image).arg(uri));
        let has_started = until("nbdfuse to start", PATIENCE, || match image.exists() {
            false if nbdfuse.is_running() => Err("its file is missing".to_owned()),
            exists => Ok(exists),
        });
        assert!(has_started, "this test needs root and /dev/fuse: {:?}", nbdfuse.finish(PATIENCE));
        let mount = Self { path, nbdfuse: Some(nbdfuse) };
        if is_new {
            let options = format!("nodiscard,offset={offset}");
            run(program("mkfs.ext4", &["-q", "-b", "4096", "-E", &options]).arg(&image), PATIENCE).ok();
        }
        mount.with(&image, offset)
    }

    fn of_file(image: &Path, path: PathBuf) -> Self {
        Self { path, nbdfuse: None }.with(image, 0)
    }

    fn with(self, image: &Path, offset: usize) -> Self {
        fs::create_dir_all(&self.path).unwrap();
        run(program("mount", &["-o", &format!("loop,offset={offset}")]).arg(image).arg(&self.path), PATIENCE)
            .ok();
        fs::set_permissions(&self.path, Permissions::from_mode(0o777)).unwrap();
        self
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let umount = |options: &[&str], path: &Path| run(program("umount", options).arg(path), PATIENCE);
        umount(&[], &self.path);
        // The loop device may let go of the file only a moment later.
        if self.nbdfuse.is_some() {
            umount(&["--lazy"], &self.path.with_extension("nbd"));
        }
    }
}

/// Repeats a group that was given up, as one is if slow disks would make it pause writes for more than a second.
fn take_group(take: impl Fn() -> Ran) {
    let ran = until("the group to be taken", PATIENCE, || match take() {
        ran if ran.stderr.contains("could not be taken together") => Err(ran.stderr),
        ran => Ok(ran),
    });
    ran.ok();
}
