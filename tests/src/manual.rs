//! Takes examples from the manual, and runs them.

use crate::command::{Ran, binary, program, run};
use crate::dev::PATIENCE;
use crate::released;
use std::path::Path;
use std::time::Duration;

/// If this variable is set, the tests follow the last release's manual, whose users must not notice an upgrade.
const FOLLOW_RELEASE: &str = "E2E_RELEASED_MANUAL";

/// A page of the release's manual, if the tests follow that and it has the page.
fn released_page(page: &str) -> Option<String> {
    std::env::var_os(FOLLOW_RELEASE)?;
    let archive = released::path(&format!("{}/manual.tar.zst", released::LAST));
    let tar =
        |arguments: &[&str]| run(program("tar", arguments).arg("-f").arg(&archive), PATIENCE).ok().stdout;
    tar(&["-t"]).lines().any(|name| name == page).then(|| tar(&["-xO", page]))
}

/// A page of today's manual.
///
/// # Panics
/// If there is none.
#[track_caller]
pub fn todays_page(page: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)).expect("a page")
}

/// A page of the manual that the tests follow.
#[track_caller]
pub fn page(page: &str) -> String {
    released_page(page).unwrap_or_else(|| todays_page(page))
}

/// The first example on a page that contains this text. If the release's manual has none, it is about something new, and
/// comes from today's.
///
/// # Panics
/// If there is none.
#[track_caller]
pub fn example(page: &str, text: &str) -> String {
    let find = |page: String| {
        let found = page.split("```").skip(1).step_by(2).find(|example| example.contains(text))?;
        Some(found.split_once('\n').expect("a line with its language").1.to_owned())
    };
    released_page(page).and_then(find).or_else(|| find(todays_page(page))).expect("an example")
}

/// A script with the examples in the commands' help: `cluster`, `disks` or `machines`.
///
/// # Panics
/// If there is no such script.
pub fn help_examples(script: &str) -> String {
    let path = format!("{}/../crates/quoin/src/cli/examples/{script}.sh", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("a script")
}

/// The first command line of such a script that contains this text.
///
/// # Panics
/// If there is none.
#[track_caller]
pub fn help_example(script: &str, text: &str) -> String {
    let script = help_examples(script);
    script.lines().find(|line| !line.starts_with('#') && line.contains(text)).expect("an example").to_owned()
}

/// Runs a script up to its first failure, in a directory that stands for a machine: `quoin` is the program under test,
/// and finds the roles' files in `etc/quoin` there.
///
/// # Panics
/// If it does not end within this time.
#[track_caller]
pub fn shell(dir: &Path, script: &str, within: Duration) -> Ran {
    let programs = tempfile::tempdir().expect("a temporary directory");
    let quoin = std::path::absolute(binary()).expect("a path");
    std::os::unix::fs::symlink(quoin, programs.path().join("quoin")).expect("a link");
    let mut shell = program("sh", &["-ec", &format!("PATH='{}':$PATH\n{script}", programs.path().display())]);
    shell.env_remove("QUOIN_MANAGER").env("QUOIN_CONFIG_DIR", dir.join("etc/quoin"));
    run(shell.current_dir(dir), within)
}
