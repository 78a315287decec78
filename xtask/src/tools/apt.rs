//! Downloads Debian packages without installing them: runs apt with its own sources, lists and state. That needs no
//! root, ignores what is installed, and does not change the system.

use crate::architecture::Architecture;
use crate::workspace::{self, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where a distribution has its keys. If they are somewhere else, apt finds them by itself.
const KEYRINGS: &str = "usr/share/keyrings";
/// The parts of a release that have the tools. Ubuntu keeps many of them in the second.
const COMPONENTS: [&str; 2] = ["main", "universe"];
/// The site and the release for packages that only Debian has.
const DEBIAN: (&str, &str) = ("http://deb.debian.org/debian", "trixie");
/// What source lists may use instead of a release's name.
const ALIASES: [&str; 5] = ["stable", "oldstable", "oldoldstable", "testing", "unstable"];

/// A set of packages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Suite {
    /// Those of the system's release.
    Release,
    /// The same with their security updates.
    Updated,
    /// Newer packages, built for the release.
    Backports,
    /// Debian 13 with its backports, whatever the system is. `PACKAGE/trixie-backports` asks for a backport.
    Newest,
}

/// A line of a source list.
#[derive(PartialEq, Eq, Debug)]
struct Source {
    site: String,
    suite: String,
    components: Vec<&'static str>,
}

impl Source {
    fn backports(self) -> Self {
        Self { suite: self.suite + "-backports", ..self }
    }
}

/// Apt for one set of packages, with its lists up to date.
pub(crate) struct Apt {
    options: Vec<String>,
    archives: PathBuf,
    architecture: Architecture,
}

impl Apt {
    /// Uses the site from which the system gets its own packages.
    pub(crate) fn new(suite: Suite) -> Result<Self, String> {
        Self::for_architecture(suite, Architecture::native()?)
    }

    /// The same for the packages of any architecture.
    pub(crate) fn for_architecture(suite: Suite, architecture: Architecture) -> Result<Self, String> {
        let source = own_source()?;
        let distribution = about_system("ID");
        let keyring = keyring(Path::new("/"), &distribution);
        match suite {
            Suite::Release => Self::update(&[source], &keyring, architecture),
            Suite::Updated => Self::update(&[source, security_source()?], &keyring, architecture),
            Suite::Backports => Self::update(&[source.backports()], &keyring, architecture),
            Suite::Newest if distribution == "debian" => Self::newest(&source.site, &keyring, architecture),
            Suite::Newest => Self::update(&[source], &keyring, architecture)?.for_debian(),
        }
    }

    /// Uses Debian's own site from another distribution, which vouches for Debian's keys with a package.
    pub(super) fn for_debian(&self) -> Result<Self, String> {
        let keys = super::dir().join("debian-keys");
        super::fetch(&keys, |dir| self.extract("debian-archive-keyring", dir))?;
        Self::newest(DEBIAN.0, &keyring(&keys, "debian"), self.architecture)
    }

    fn newest(site: &str, keyring: &Path, architecture: Architecture) -> Result<Self, String> {
        let source =
            || Source { site: site.to_owned(), suite: DEBIAN.1.to_owned(), components: vec!["main"] };
        Self::update(&[source(), source().backports()], keyring, architecture)
    }

    fn update(sources: &[Source], keyring: &Path, architecture: Architecture) -> Result<Self, String> {
        let name = Vec::from_iter(sources.iter().map(|source| source.suite.as_str())).join("+");
        let apt = Self::prepare(
            &super::dir().join("apt").join(architecture.name()).join(&name),
            sources,
            keyring,
            architecture,
        )
        .map_err(|error| format!("cannot prepare apt's lists of {name}: {error}"))?;
        workspace::run(apt.command("apt-get").args(["update", "-qq"]))?;
        Ok(apt)
    }

    fn prepare(
        dir: &Path,
        lines: &[Source],
        keyring: &Path,
        architecture: Architecture,
    ) -> std::io::Result<Self> {
        let (lists, archives) = (dir.join("lists"), dir.join("archives"));
        fs::create_dir_all(lists.join("partial"))?;
        fs::create_dir_all(archives.join("partial"))?;
        let (sources, status) = (dir.join("sources.list"), dir.join("status"));
        let signed =
            if keyring.exists() { format!("[signed-by={}] ", keyring.display()) } else { String::new() };
        let line = |Source { site, suite, components }: &Source| {
            format!("deb {signed}{site} {suite} {}\n", components.join(" "))
        };
        fs::write(&sources, lines.iter().map(line).collect::<String>())?;
        // An empty status file: apt sees no installed packages, so none can conflict.
        fs::write(&status, "")?;
        let places = [
            ("Dir::Etc::sourcelist", sources.as_path()),
            ("Dir::Etc::sourceparts", Path::new("/dev/null")),
            ("Dir::State", dir),
            ("Dir::State::lists", &lists),
            ("Dir::State::status", &status),
            ("Dir::Cache", dir),
            ("Dir::Cache::archives", &archives),
        ];
        let mut options: Vec<_> =
            places.iter().map(|(key, path)| format!("{key}={}", path.display())).collect();
        options.extend(
            ["APT::Sandbox::User=root", "Acquire::Languages=none", "Acquire::Retries=3"].map(str::to_owned),
        );
        options.extend(
            ["Architecture", "Architectures"].map(|key| format!("APT::{key}={}", architecture.name())),
        );
        Ok(Self { options, archives, architecture })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        self.options.iter().for_each(|option| {
            command.args(["-o", option]);
        });
        command
    }

    /// Downloads packages with their dependencies, but not the recommended ones, and returns the files.
    pub(crate) fn download_all(&self, packages: &[&str]) -> Result<Vec<PathBuf>, String> {
        let mut install = self.command("apt-get");
        install.args(["install", "-qq", "-y", "--download-only", "--no-install-recommends"]);
        workspace::output(install.args(packages))?;
        let entries = fs::read_dir(&self.archives).map_err(|error| error.to_string())?;
        let paths = entries.flatten().map(|entry| entry.path());
        Ok(paths.filter(|path| path.extension().is_some_and(|end| end == "deb")).collect())
    }

    /// Downloads one package without dependencies. The file appears in the directory only when it is complete.
    pub(crate) fn download(&self, package: &str, into: &Path) -> Result<(), String> {
        let partial = self.archives.join("partial");
        workspace::run(self.command("apt-get").args(["download", "-qq", package]).current_dir(&partial))?;
        let file = fs::read_dir(&partial).into_iter().flatten().flatten().find(|entry| {
            entry
                .file_name()
                .to_string_lossy()
                .strip_prefix(package)
                .is_some_and(|rest| rest.starts_with('_'))
        });
        let file = file.ok_or_else(|| format!("apt-get has not downloaded {package}"))?;
        fs::rename(file.path(), into.join(file.file_name()))
            .map_err(|error| format!("{}: {error}", into.display()))
    }

    /// Unpacks one package without dependencies in an empty directory, and returns the root of its files.
    pub(super) fn extract(&self, package: &str, dir: &Path) -> Result<PathBuf, String> {
        self.download(package, dir)?;
        let file =
            fs::read_dir(dir).map_err(at(dir))?.flatten().next().ok_or("apt has downloaded nothing")?;
        let root = dir.join("files");
        workspace::output(Command::new("dpkg-deb").arg("--extract").arg(file.path()).arg(&root))?;
        Ok(root)
    }

    /// The packages on which a package depends.
    pub(crate) fn dependencies(&self, package: &str) -> Result<Vec<String>, String> {
        let output = workspace::output(self.command("apt-cache").args(["depends", package]))?;
        Ok(dependencies(&output))
    }
}

/// The site and the name of the system's release, from its own sources. Their lists need not have been downloaded.
pub(super) fn source() -> Result<(String, String), String> {
    own_source().map(|source| (source.site, source.suite))
}

fn own_source() -> Result<Source, String> {
    choose(&targets()?, &about_system("VERSION_CODENAME"))
        .ok_or_else(|| "apt has no source with packages of this system's release".to_owned())
}

fn security_source() -> Result<Source, String> {
    let suite = own_source()?.suite + "-security";
    let found = choose(&targets()?, &suite).filter(|source| source.suite == suite);
    found.ok_or_else(|| format!("apt has no source for {suite}"))
}

fn targets() -> Result<String, String> {
    let format = ["--format", "$(SITE) $(RELEASE) $(COMPONENT)", "Created-By: Packages"];
    workspace::output(Command::new("apt-get").args(["--no-release-info", "indextargets"]).args(format))
}

pub(crate) fn is_debian_12() -> bool {
    about_system("ID") == "debian" && about_system("VERSION_ID") == "12"
}

/// An alias comes last, because other vendors call their suites `stable` too, and their files may be read first.
fn choose(targets: &str, codename: &str) -> Option<Source> {
    let targets: Vec<Vec<_>> = targets.lines().map(|line| line.split(' ').collect()).collect();
    let find = |names: &[&str]| {
        targets.iter().find_map(|target| match target[..] {
            [site, suite, "main"] if names.contains(&suite) => Some((site, suite)),
            _ => None,
        })
    };
    let (site, suite) = find(&[codename]).or_else(|| find(&ALIASES))?;
    let is_listed = |component: &&str| targets.iter().any(|target| *target == [site, suite, component]);
    let components = COMPONENTS.into_iter().filter(is_listed).collect();
    Some(Source { site: site.to_owned(), suite: suite.to_owned(), components })
}

/// Ubuntu may have Debian's keys too, which do not sign its packages.
fn keyring(root: &Path, distribution: &str) -> PathBuf {
    root.join(KEYRINGS).join(format!("{distribution}-archive-keyring.gpg"))
}

fn about_system(key: &str) -> String {
    value(&fs::read_to_string("/etc/os-release").unwrap_or_default(), key)
}

/// A value in the text of `/etc/os-release`.
fn value(text: &str, key: &str) -> String {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.unwrap_or_default().trim_matches('"').to_owned()
}

/// The dependencies in the output of `apt-cache depends`.
fn dependencies(text: &str) -> Vec<String> {
    text.lines().filter_map(|line| line.trim().strip_prefix("Depends: ")).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_the_release_is_chosen() {
        let name = value("ID=debian\nVERSION_CODENAME=bookworm\n", "VERSION_CODENAME");
        let targets = "http://node nodistro main\nhttp://site/debian-security bookworm-security main\n\
                       http://site/debian bookworm contrib\nhttp://site/debian bookworm main\n";
        let found = |site: &str, suite: &str| {
            Some(Source { site: site.to_owned(), suite: suite.to_owned(), components: vec!["main"] })
        };
        assert_eq!(choose(targets, &name), found("http://site/debian", "bookworm"));
        assert_eq!(choose("http://site/debian stable main\n", &name), found("http://site/debian", "stable"));
        assert_eq!(choose("http://node nodistro main\n", &name), None);
    }

    #[test]
    fn ubuntu_has_two_components_and_its_source_comes_after_those_of_other_vendors() {
        let targets = "http://browser/deb stable main\nhttp://site/ubuntu noble main\n\
                       http://site/ubuntu noble universe\nhttp://site/ubuntu noble multiverse\n";
        let source = choose(targets, "noble").unwrap();
        assert_eq!(
            (source.site.as_str(), source.components),
            ("http://site/ubuntu", vec!["main", "universe"])
        );
    }

    #[test]
    fn the_kernel_is_a_dependency_of_its_package() {
        let text = "linux-image-cloud-amd64\n  Depends: linux-image-6.1.0-1-cloud-amd64\n  Suggests: x\n";
        assert_eq!(dependencies(text), ["linux-image-6.1.0-1-cloud-amd64"]);
        assert!(dependencies("N: Unable to locate package\n").is_empty());
    }
}
