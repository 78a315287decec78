//! A real S3 server on loopback: SeaweedFS, which `cargo xtask tools` fetches.

use crate::clock::until;
use crate::command::{Background, target};
use crate::dev::START;
use crate::http;
use crate::roles::free_address;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use tempfile::{TempDir, TempPath};

/// The only bucket.
pub const BUCKET: &str = "backups";
/// The secret key of the users `writer` and `reader`.
pub const SECRET: &str = "a-secret-that-no-message-may-show";

/// Each has a port for HTTP and one for gRPC.
const ROLES: [&str; 4] = ["s3", "master", "volume", "filer"];

/// The server. Dropping it kills it, because it takes long to stop otherwise, and removes its data.
pub struct S3 {
    /// Where it listens.
    pub address: SocketAddr,
    server: Background,
    _sockets: Vec<TempPath>,
    dir: TempDir,
}

impl S3 {
    /// Starts it, and waits until it can store objects.
    #[track_caller]
    pub fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-s3-").tempdir().expect("a temporary directory");
        let user = |name: &str, actions: &[&str]| {
            let credentials = [serde_json::json!({ "accessKey": name, "secretKey": SECRET })];
            serde_json::json!({ "name": name, "credentials": credentials, "actions": actions })
        };
        let users = [user("writer", &["Admin", "Read", "Write", "List"]), user("reader", &["Read", "List"])];
        fs::write(dir.path().join("s3.json"), serde_json::json!({ "identities": users }).to_string())
            .expect("a file");

        let (mut command, mut sockets) = (command(dir.path()), Vec::new());
        let [address, master, volume, filer] = ROLES.map(|role| {
            let (address, (grpc, socket)) = (free_address(), claim_grpc_port(role));
            command.args([format!("-{role}.port={}", address.port()), format!("-{role}.port.grpc={grpc}")]);
            sockets.push(socket);
            address
        });
        let log = File::create(dir.path().join("log")).expect("a file");
        let server = Background::start_with_stderr(&mut command, log);
        let mut s3 = Self { address, server, _sockets: sockets, dir };
        until("SeaweedFS to start", START, || {
            assert!(s3.server.is_running(), "SeaweedFS has ended");
            // That port leaves connections open after its answer, which `http` would wait for.
            TcpStream::connect(address).map_err(|error| error.to_string())?;
            let (_, topology) = http::get(master, "/dir/status")?;
            if !topology.contains(&volume.to_string()) {
                return Err(topology);
            }
            match http::request("POST", filer, &format!("/buckets/{BUCKET}/"))? {
                (201, _) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        s3
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            eprintln!("---- the log of SeaweedFS:\n{log}");
        }
    }
}

/// It also listens on a Unix socket in `/tmp` that is named after the port, and other tests' networks do not hide that.
fn claim_grpc_port(role: &str) -> (u16, TempPath) {
    loop {
        let port = free_address().port();
        let name = format!("seaweedfs-{role}-grpc-{port}.sock");
        match tempfile::Builder::new().prefix(&name).rand_bytes(0).tempfile_in("/tmp") {
            Ok(file) => return (port, file.into_temp_path()),
            Err(error) => assert_eq!(error.kind(), ErrorKind::AlreadyExists, "/tmp/{name}"),
        }
    }
}

fn command(dir: &Path) -> Command {
    let mut command = Command::new(target().join("quoin-tools/seaweedfs-4.18/weed"));
    command.current_dir(dir).args([
        "-logtostderr",
        "server",
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-dir=.",
    ]);
    command.args([
        "-master.telemetry=false",
        "-master.peers=none",
        "-master.volumeSizeLimitMB=256",
        "-volume.max=64",
    ]);
    // By default it takes no writes once the disk has less than a hundredth free.
    command.args(["-volume.minFreeSpace=100MiB", "-s3", "-s3.port.iceberg=0", "-s3.config=s3.json"]);
    for role in ["s3", "filer"] {
        command.arg(format!("-{role}.localSocket={}", dir.join(format!("{role}.sock")).display()));
    }
    command
}
