//! The Debian package, from the control files in `deploy/debian`.

use super::tree;
use crate::tools::linker;
use crate::workspace;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What runs when the package is installed, upgraded and removed.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Writes the package into `dir`, with this level of compression.
pub(crate) fn write(dir: &Path, program: &Path, version: &str, level: u8) -> Result<PathBuf, String> {
    let architecture = super::architecture()?;
    let root = dir.join("debian");
    tree::write(&root.join("usr"), program, "vendor-completions")?;
    // Empty: dpkg never touches what administrators put there.
    tree::make_dir(&root.join("etc/quoin"))?;
    let kibibytes =
        workspace::output(Command::new("du").args(["--summarize", "--block-size=1024"]).arg(&root))?;
    let kibibytes = kibibytes.split_whitespace().next().unwrap_or_default();
    let values = [
        ("@VERSION@", version),
        ("@ARCHITECTURE@", architecture),
        ("@KIBIBYTES@", kibibytes),
        ("@GLIBC@", linker::GLIBC),
    ];
    write_control(&root.join("DEBIAN"), &values).map_err(|error| format!("{}: {error}", root.display()))?;
    let file = dir.join(format!("quoin_{version}_{architecture}.deb"));
    let mut dpkg = Command::new("dpkg-deb");
    workspace::output(
        dpkg.arg(format!("-z{level}")).args(["--root-owner-group", "--build"]).args([&root, &file]),
    )?;
    Ok(file)
}

fn write_control(into: &Path, values: &[(&str, &str)]) -> std::io::Result<()> {
    let from = workspace::root().join("deploy/debian");
    fs::create_dir_all(into)?;
    let control = fs::read_to_string(from.join("control"))?;
    let control = values.iter().fold(control, |text, (name, value)| text.replace(name, value));
    fs::write(into.join("control"), control)?;
    SCRIPTS.iter().try_for_each(|script| {
        fs::copy(from.join(script), into.join(script))?;
        fs::set_permissions(into.join(script), fs::Permissions::from_mode(0o755))
    })
}
