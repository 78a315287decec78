//! Questions to this machine's systemd.

use quoin_attach::filesystem::system;
use std::path::Path;

/// Something that systemd is doing with a unit, or is going to do.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Job {
    pub(crate) unit: String,
    /// `start`, `stop`, `restart` and so on.
    pub(crate) kind: String,
    /// Otherwise it waits for other jobs.
    pub(crate) is_running: bool,
}

/// Whether systemd has booted this machine (sd_booted(3)).
pub(crate) fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// What `systemctl` prints, if it succeeds.
pub(crate) fn systemctl(arguments: &[&str]) -> Option<String> {
    let output = system("systemctl").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// All jobs, if systemd answers. This leaves the thread free, because it may be serving a disk.
pub(crate) async fn jobs() -> Option<Vec<Job>> {
    let listed = tokio::task::spawn_blocking(|| systemctl(&["list-jobs", "--no-legend", "--full"]));
    Some(parse_jobs(&listed.await.ok()??))
}

fn parse_jobs(text: &str) -> Vec<Job> {
    let job = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [id, unit, kind, state] if id.parse::<u32>().is_ok() => {
            Some(Job { unit: unit.to_owned(), kind: kind.to_owned(), is_running: state == "running" })
        }
        _ => None,
    };
    text.lines().filter_map(job).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_read_from_the_list() {
        let jobs = parse_jobs(
            "12 shutdown.target start waiting\n 7 a@b.service   stop  running\nNo jobs are running.\n",
        );
        let job =
            |unit: &str, kind: &str, is_running| Job { unit: unit.into(), kind: kind.into(), is_running };
        assert_eq!(jobs, [job("shutdown.target", "start", false), job("a@b.service", "stop", true)]);
    }
}
