//! `cargo xtask release`: fills one directory with everything that users install. It uploads and signs nothing.

mod readiness;
pub(crate) mod trial;

use crate::architecture::Architecture;
use crate::image::{self, Packed};
use crate::package::{self, Build, licenses};
use crate::workspace::{self, at};
use crate::{chart, tools};
use clap::Args;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Args)]
pub(crate) struct Options {
    /// Where you will publish the image, such as registry.example.org/quoin. The one for shares gets -nfs added
    #[arg(long, value_name = "REPOSITORY", value_parser = readiness::parse_repository)]
    image: String,
    /// The architectures
    #[arg(long, value_delimiter = ',', default_value = "amd64,arm64")]
    arch: Vec<Architecture>,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let (root, dist) = (workspace::root(), workspace::target().join("dist"));
    let (dir, scratch) = (dist.join(format!("quoin-{VERSION}")), workspace::target().join("dist-scratch"));
    let commit = readiness::check(&root, VERSION)?;
    if dir.exists() {
        return Err(format!(
            "{} exists, and may have been published: delete it to build it again",
            dir.display()
        ));
    }
    let commands = build(options, &scratch)?;
    if readiness::check(&root, VERSION)? != commit {
        return Err("another commit was checked out during the build".to_owned());
    }
    fs::create_dir_all(&dist).and_then(|()| fs::rename(scratch.join("dist"), &dir)).map_err(at(&dir))?;
    fs::remove_dir_all(&scratch).map_err(at(&scratch))?;
    println!(
        "\n{} has the release of commit {commit}. To publish its images and its chart, run there:\n",
        dir.display()
    );
    commands.iter().for_each(|command| println!("  {command}"));
    Ok(())
}

/// Builds a release in `SCRATCH/dist`, and returns the commands that publish it.
fn build(options: &Options, scratch: &Path) -> Result<Vec<String>, String> {
    let architectures = BTreeSet::from_iter(options.arch.iter().copied());
    provide_tools(&architectures)?;
    let dist = scratch.join("dist");
    workspace::empty_dir(scratch)?;
    workspace::empty_dir(&dist)?;
    let mut files = Vec::new();
    for architecture in &architectures {
        files.extend(package::write(Build::Release(*architecture), &scratch.join(architecture.name()))?);
    }
    let builds = Vec::from_iter(architectures.iter().copied().map(Build::Release));
    let images = image::write(&builds, &options.image, &scratch.join("image"))?;
    files.extend(images.iter().map(|image| image.archive.clone()));
    files.iter().try_for_each(|file| fs::rename(file, dist.join(name(file))).map_err(at(file)))?;

    let ([main, nfs], names) = (&images, Vec::from_iter(architectures.iter().map(|one| one.name())));
    let chart =
        chart::pack(&options.image, &main.digest, &nfs.digest, &names, &scratch.join("chart"), &dist)?;
    let changelog = workspace::read(&workspace::root().join("CHANGELOG.md"))?;
    workspace::write(&dist.join("CHANGES.md"), format!("# Quoin {}", readiness::newest_changes(&changelog)))?;
    workspace::write(&dist.join("LICENSE"), workspace::read(&workspace::root().join("LICENSE"))?)?;
    workspace::write(&dist.join(licenses::FILE), licenses::text()?)?;
    write_checksums(&dist)?;

    let copy = |Packed { archive, reference, .. }: &Packed| {
        format!("skopeo copy --all --preserve-digests oci-archive:{} docker://{reference}", name(archive))
    };
    // Beside the image, the chart would have the same name and tag, and replace it.
    let push = format!("helm push {} oci://{}/charts", name(&chart), options.image);
    Ok(images.iter().map(copy).chain([push]).collect())
}

/// A missing tool must not show only after an hour of compiling.
fn provide_tools(architectures: &BTreeSet<Architecture>) -> Result<(), String> {
    if !tools::apt::is_debian_12() {
        return Err(
            "a release is built on Debian 12, because its image takes mkfs from the builder's release\n  \
                    use a container with Debian 12, or `cargo xtask package` for the packages alone"
                .to_owned(),
        );
    }
    tools::for_releases()?;
    architectures.iter().try_for_each(|architecture| {
        package::portable_build(*architecture)?;
        workspace::output(tools::rust::objcopy(*architecture)?.arg("--version")).map(drop)
    })
}

fn write_checksums(dir: &Path) -> Result<(), String> {
    let mut files = Vec::<PathBuf>::new();
    crate::lint::list(dir, &mut files).map_err(at(dir))?;
    let names = BTreeSet::from_iter(files.iter().map(|file| name(file)));
    workspace::write(
        &dir.join("SHA256SUMS"),
        workspace::output(Command::new("sha256sum").args(names).current_dir(dir))?,
    )
}

fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
