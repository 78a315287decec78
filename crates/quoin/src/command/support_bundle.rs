//! `quoin support-bundle`.

use super::status::no_leader;
use super::volume::{lookup, why_slow};
use super::wait::Progress;
use crate::client::{Client, Cluster};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::paint::Paint;
use crate::view::{Report, json, lists, status, words};
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use quoin_api::v1::{self, MemberDescription, VolumeOrder};
use quoin_rpc::Refusal;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tonic::{Code, Status};

/// The time that the measurements cover.
const LAST: Duration = Duration::from_secs(600);
/// Without `--volume`, so many of the slowest volumes are explained.
const EXPLAINED_MAX: usize = 5;
/// How long a manager may take to describe itself.
const MANAGER_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// The file to write, which must not exist [default: quoin-support-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// The volume that has trouble
    #[arg(long, value_name = "NAME")]
    volume: Option<String>,
}

pub(crate) fn run(args: &BundleArgs) -> Result<(), Failure> {
    super::answer(&args.client, async |client| {
        if let Some(path) = args.to.as_ref().filter(|path| path.exists()) {
            return Err(Failure::failed(format!("{} exists already", path.display()))
                .hint("name another file with --to"));
        }
        let collecting = Bundle::collect(client, args.volume.as_deref());
        let bundle =
            Progress::spinner(client.output).during("asking the members".to_owned(), collecting).await?;
        let (path, bytes) = (args.to.clone().unwrap_or_else(|| bundle.file_name().into()), bundle.pack()?);
        quoin_identity::write_private(&path, &bytes, false)?;
        let mut text = format!("wrote {} ({})\n", path.display(), Size(bytes.len() as u64));
        text.extend(bundle.missing.iter().map(|missing| format!("  missing: {missing}\n")));
        text += "it contains names and addresses, but no keys and no data of volumes\n";
        let json =
            json!({ "file": path.display().to_string(), "bytes": bytes.len(), "missing": bundle.missing });
        Ok(Report::new(text, json))
    })
}

/// Everything that is needed to ask for help.
pub(crate) struct Bundle {
    unix_ms: u64,
    files: Vec<(String, String)>,
    /// What could not be collected, and why.
    missing: Vec<String>,
}

impl Bundle {
    /// Collects what it can get: a cluster that needs help may have no leader, or members that hang.
    pub(crate) async fn collect(client: &Client, volume: Option<&str>) -> Result<Self, Failure> {
        let mut bundle = Self { unix_ms: quoin_os::clock::unix_ms(), files: Vec::new(), missing: Vec::new() };
        let mut addresses = client.managers().addresses().to_vec();
        let status = client.ask(Cluster::get_status, v1::GetStatusRequest { brief: true }).await;
        if let Some(status) = bundle.or_missing("the current status", status)? {
            bundle.files.push(("status.txt".to_owned(), status::render(&status, Paint::none())));
            bundle.add_json("status.json", &json!(json::Status::from(&status)));
            addresses = status.managers.into_iter().map(|manager| manager.address).collect();
            let volume = match volume {
                Some(name) => Some(lookup::get(client, name).await?),
                None => None,
            };
            bundle.add_members(client, volume.as_ref().map_or(0, |volume| volume.id)).await?;
            bundle.add_events(client).await?;
            bundle.add_measurements(client, volume).await?;
        } else if let Some(members) = bundle.add_managers(client).await? {
            // The command may have been given only some of them, or other addresses for them.
            addresses.extend(members);
            addresses.sort_unstable();
            addresses.dedup();
            bundle.add_last_known(client).await?;
        }
        let described = join_all(addresses.iter().map(|address| describe_manager(client, address))).await;
        for (address, description) in addresses.iter().zip(described) {
            if let Some(description) = bundle.or_missing(&format!("the manager at {address}"), description)? {
                bundle.add_member(&format!("manager/{address}"), description);
            }
        }
        if bundle.files.is_empty() {
            return Err(Failure::unavailable(format!(
                "no cluster manager could answer ({})",
                addresses.join(", ")
            ))
            .hint("send the logs of the managers' machines instead"));
        }
        Ok(bundle)
    }

    /// Notes a failure, unless it is a refusal of the caller. That ends the command.
    fn or_missing<T>(&mut self, what: &str, answer: Result<T, Status>) -> Result<Option<T>, Failure> {
        match answer {
            Ok(answer) => return Ok(Some(answer)),
            Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => {
                return Err(status.into());
            }
            Err(status) => self.missing.push(format!("{what}: {}", Refusal::from(&status).message)),
        }
        Ok(None)
    }

    fn add_json(&mut self, name: &str, json: &Value) {
        self.files.push((name.to_owned(), format!("{json:#}\n")));
    }

    fn add_member(
        &mut self,
        member: &str,
        MemberDescription { version, settings, metrics, log }: MemberDescription,
    ) {
        for (file, text) in [
            ("version.txt", version + "\n"),
            ("settings.toml", settings),
            ("metrics.txt", metrics),
            ("log.txt", log),
        ] {
            self.files.push((format!("members/{}/{file}", file_name(member)), text));
        }
    }

    async fn add_members(&mut self, client: &Client, volume: u64) -> Result<(), Failure> {
        let reply = client.ask(Cluster::describe_members, v1::DescribeMembersRequest { volume }).await;
        let Some(reply) = self.or_missing("the members", reply)? else { return Ok(()) };
        reply.members.into_iter().for_each(|(member, description)| self.add_member(&member, description));
        self.missing.extend(reply.silent.iter().map(|member| format!("{member}: no answer in time")));
        if reply.not_asked > 0 {
            let members = words::count(reply.not_asked as usize, "member", "members");
            self.missing.push(format!(
                "{members}: not asked, because the cluster is large; --volume chooses those of a volume"
            ));
        }
        Ok(())
    }

    async fn add_events(&mut self, client: &Client) -> Result<(), Failure> {
        let reply = client.ask(Cluster::list_events, v1::ListEventsRequest::default()).await;
        if let Some(reply) = self.or_missing("the events", reply)? {
            self.add_event_list(&reply.events);
        }
        Ok(())
    }

    fn add_event_list(&mut self, events: &[v1::Event]) {
        let line = |event: &v1::Event| {
            format!("{}  {}  {}\n", words::time(event.unix_ms).unwrap_or_default(), event.kind, event.text)
        };
        self.files.push(("events.txt".to_owned(), events.iter().map(line).collect()));
    }

    /// In place of the status, why there is no leader. Returns the managers' addresses, if one of them answers.
    async fn add_managers(&mut self, client: &Client) -> Result<Option<Vec<String>>, Failure> {
        let reply = client.ask(Cluster::list_managers, v1::ListManagersRequest {}).await;
        let Some(reply) = self.or_missing("the list of managers", reply)? else { return Ok(None) };
        let why = no_leader(&reply).map(|failure| failure.to_text()).unwrap_or_default();
        let table = lists::managers(&reply.managers, Paint::none(), 0);
        self.files.push(("status.txt".to_owned(), format!("{why}\n{table}")));
        let managers: Vec<json::Manager> = reply.managers.iter().map(json::Manager::from).collect();
        self.add_json("managers.json", &json!({ "managers": managers, "detail": reply.detail }));
        Ok(Some(reply.managers.into_iter().map(|manager| manager.address).collect()))
    }

    async fn add_last_known(&mut self, client: &Client) -> Result<(), Failure> {
        self.missing.push(
            "the logs of the other roles, which only a leader can ask for: send `journalctl -u 'quoin-*'` or \
             `kubectl logs` too".to_owned(),
        );
        let reply = client.ask(Cluster::get_last_known, v1::GetLastKnownRequest {}).await;
        let Some(known) = self.or_missing("the events, storage nodes and volumes", reply)? else {
            return Ok(());
        };
        self.add_event_list(&known.events);
        let nodes: Vec<json::Node> = known.nodes.iter().map(json::Node::from).collect();
        let volumes: Vec<json::Volume> = known.volumes.iter().map(json::Volume::from).collect();
        let all = json!({ "nodes": nodes, "volumes": volumes, "volumes_left_out": known.volumes_left_out });
        self.add_json("last-known.json", &all);
        Ok(())
    }

    async fn add_measurements(&mut self, client: &Client, volume: Option<v1::Volume>) -> Result<(), Failure> {
        let last_ms = LAST.as_millis() as u64;
        let order = VolumeOrder::Latency.into();
        let request =
            v1::MeasureRequest { last_ms, leading: 100, order, all_nodes: true, ..Default::default() };
        let Some(all) = self.or_missing("the measurements", client.ask(Cluster::measure, request).await)?
        else {
            return Ok(());
        };
        self.add_json("top.json", &json::performance::top(&all));
        let slowest = all.volumes.iter().filter_map(|figures| all.volume_names.get(&figures.volume));
        let names: Vec<&String> = volume
            .as_ref()
            .map_or_else(|| slowest.take(EXPLAINED_MAX).collect(), |volume| vec![&volume.name]);
        let explain = async |name: &str| {
            let volume = lookup::get(client, name).await?;
            Ok::<_, Failure>((why_slow::report(client, &volume, LAST).await?, volume))
        };
        for (name, explained) in names.iter().zip(join_all(names.iter().map(|name| explain(name))).await) {
            let dir = format!("volumes/{}", file_name(name));
            match explained {
                Ok((report, volume)) => {
                    self.add_json(&format!("{dir}/volume.json"), &json!(json::Volume::from(&volume)));
                    self.add_json(&format!("{dir}/why-slow.json"), &report.json);
                    self.files.push((format!("{dir}/why-slow.txt"), report.text));
                }
                Err(failure) => self.missing.push(format!("volume {name}: {}", failure.message)),
            }
        }
        Ok(())
    }

    fn name(&self) -> String {
        format!("quoin-support-{}", words::time(self.unix_ms).unwrap_or_default().replace(['-', ':'], ""))
    }

    pub(crate) fn file_name(&self) -> String {
        format!("{}.tar.gz", self.name())
    }

    /// The archive, which begins with a manifest.
    pub(crate) fn pack(&self) -> Result<Vec<u8>, Failure> {
        let manifest = json!({
            "created": words::time(self.unix_ms),
            "version": env!("QUOIN_VERSION"),
            "files": Value::from_iter(self.files.iter().map(|(name, _)| name.as_str())),
            "missing": self.missing,
        });
        let manifest = ("manifest.json".to_owned(), format!("{manifest:#}\n"));
        let pack = || {
            let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
            for (name, text) in std::iter::once(&manifest).chain(&self.files) {
                let mut header = tar::Header::new_gnu();
                header.set_size(text.len() as u64);
                header.set_mode(0o644);
                header.set_mtime(self.unix_ms / 1000);
                archive.append_data(&mut header, format!("{}/{name}", self.name()), text.as_bytes())?;
            }
            archive.into_inner()?.finish()
        };
        pack().map_err(|error| Failure::io("pack the bundle", &error))
    }
}

async fn describe_manager(client: &Client, address: &str) -> Result<MemberDescription, Status> {
    let answer = tokio::time::timeout(MANAGER_WAIT_MAX, client.managers().describe(address)).await;
    answer.map_err(|_| Status::unavailable("no answer in time"))?
}

/// A name as one harmless part of a path.
fn file_name(name: &str) -> String {
    let is_plain =
        |(index, c): (usize, char)| c.is_ascii_alphanumeric() || c == '_' || (c == '.' && index > 0);
    name.char_indices().map(|at| if is_plain(at) { at.1 } else { '-' }).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_name_leads_out_of_its_directory() {
        let names = ["..", "gateway/../a b", "manager/[::1]:7400"].map(super::file_name);
        assert_eq!(names, ["-.", "gateway-..-a-b", "manager----1--7400"]);
    }
}
