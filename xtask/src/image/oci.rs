//! Packs an image with one layer for each architecture (OCI Image Format Specification, "Image Layout").
//!
//! The archive contains no times and no owners, so the same files give the same digest.

use super::{ENTRYPOINT, Packed};
use crate::architecture::Architecture;
use crate::workspace::{self, at};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// What `setcap cap_sys_resource=p` stores. Kubernetes passes a capability on to a user other than root only if the
/// program's file permits it. It is not marked as effective, so the program also starts where its container lacks it.
const CAPABILITY: [u8; 20] = [0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// What an image is called, and how it runs.
pub(super) struct Settings {
    /// What its repository adds to the name of the main one.
    pub(super) suffix: &'static str,
    pub(super) title: &'static str,
    pub(super) tag: &'static str,
    pub(super) user: &'static str,
    pub(super) path: &'static str,
    pub(super) entrypoint: &'static str,
}

impl Settings {
    pub(super) fn reference(&self, repository: &str) -> String {
        format!("{repository}{}:{}", self.suffix, self.tag)
    }
}

/// An image that is being put together in a directory.
pub(super) struct Layout {
    settings: Settings,
    dir: PathBuf,
    manifests: Vec<Value>,
    /// `docker load` may read this instead of the index, and then gets only the first architecture.
    for_docker: Option<Value>,
}

impl Layout {
    pub(super) fn new(settings: Settings, dir: PathBuf) -> Result<Self, String> {
        workspace::empty_dir(&dir.join("blobs/sha256"))?;
        Ok(Self { settings, dir, manifests: Vec::new(), for_docker: None })
    }

    /// Adds an architecture, with the files below `root`.
    pub(super) fn add(&mut self, root: &Path, architecture: Architecture) -> Result<(), String> {
        let plain = self.dir.join("layer");
        layer(root, &plain).map_err(at(&plain))?;
        let config = config(&self.settings, architecture, &workspace::sha256(&plain)?);
        workspace::run(Command::new("gzip").arg("--no-name").arg(&plain))?;
        let layer = add_blob(&self.dir, "layer.gz", "application/vnd.oci.image.layer.v1.tar+gzip")?;
        let config = add_json(&self.dir, &config, "application/vnd.oci.image.config.v1+json")?;
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
        let mut manifest = add_json(&self.dir, &manifest, MANIFEST)?;
        manifest["platform"] = json!({"architecture": architecture.name(), "os": "linux"});
        self.manifests.push(manifest);
        self.for_docker.get_or_insert(json!({"Config": path(&config), "Layers": [path(&layer)]}));
        Ok(())
    }

    /// Writes the archive into a directory.
    pub(super) fn pack(self, repository: &str, into: &Path) -> Result<Packed, String> {
        let Self { settings, dir, manifests, for_docker } = self;
        let mut top = match &manifests[..] {
            [only] => only.clone(),
            _ => add_json(
                &dir,
                &json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}),
                INDEX,
            )?,
        };
        let (reference, mut for_docker) = (settings.reference(repository), for_docker.unwrap_or_default());
        top["annotations"] =
            json!({"io.containerd.image.name": reference, "org.opencontainers.image.ref.name": reference});
        for_docker["RepoTags"] = json!([reference]);
        let files = [
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
            ("index.json", json!({"schemaVersion": 2, "manifests": [top]})),
            ("manifest.json", json!([for_docker])),
        ];
        files
            .iter()
            .try_for_each(|(name, content)| workspace::write(&dir.join(name), content.to_string()))?;
        let archive = into.join(format!("quoin{}-{}.tar", settings.suffix, settings.tag));
        tar(&dir, &[&files.map(|(name, _)| name)[..], &["blobs"]].concat(), &archive)?;
        Ok(Packed { archive, reference, digest: top["digest"].as_str().unwrap_or_default().to_owned() })
    }
}

fn layer(root: &Path, archive: &Path) -> io::Result<()> {
    let mut builder = tar::Builder::new(BufWriter::new(fs::File::create(archive)?));
    add_files(&mut builder, root, Path::new(""))?;
    builder.into_inner()?.flush()
}

fn add_files(builder: &mut tar::Builder<impl Write>, root: &Path, dir: &Path) -> io::Result<()> {
    let names = fs::read_dir(root.join(dir))?.map(|entry| Ok(dir.join(entry?.file_name())));
    for name in names.collect::<io::Result<BTreeSet<_>>>()? {
        let path = root.join(&name);
        let (file, mut header) = (path.symlink_metadata()?, tar::Header::new_ustar());
        header.set_metadata(&file);
        header.set_mtime(0);
        header.set_uid(0);
        header.set_gid(0);
        if file.is_symlink() {
            builder.append_link(&mut header, &name, path.read_link()?)?;
        } else if file.is_dir() {
            builder.append_data(&mut header, &name, io::empty())?;
            add_files(builder, root, &name)?;
        } else {
            if Path::new("/").join(&name) == Path::new(ENTRYPOINT) {
                builder
                    .append_pax_extensions([("SCHILY.xattr.security.capability", CAPABILITY.as_slice())])?;
            }
            builder.append_data(&mut header, &name, fs::File::open(&path)?)?;
        }
    }
    Ok(())
}

fn config(settings: &Settings, architecture: Architecture, layer_sha256: &str) -> Value {
    json!({
        "architecture": architecture.name(),
        "os": "linux",
        "config": {
            "User": settings.user,
            "Env": [format!("PATH={}", settings.path)],
            "Entrypoint": [settings.entrypoint],
            "Labels": {
                "org.opencontainers.image.title": settings.title,
                "org.opencontainers.image.version": settings.tag,
            },
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{layer_sha256}")]},
        "history": [{"created_by": "cargo xtask image"}],
    })
}

fn add_json(layout: &Path, content: &Value, media_type: &str) -> Result<Value, String> {
    workspace::write(&layout.join("new"), content.to_string())?;
    add_blob(layout, "new", media_type)
}

/// Moves a file of the layout to the blobs, and returns its descriptor.
fn add_blob(layout: &Path, name: &str, media_type: &str) -> Result<Value, String> {
    let file = layout.join(name);
    let digest = format!("sha256:{}", workspace::sha256(&file)?);
    let size = fs::metadata(&file).map_err(at(&file))?.len();
    let descriptor = json!({"mediaType": media_type, "digest": digest, "size": size});
    fs::rename(&file, layout.join(path(&descriptor))).map_err(at(&file))?;
    Ok(descriptor)
}

/// Where a descriptor's blob is in the layout.
fn path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

fn tar(dir: &Path, names: &[&str], archive: &Path) -> Result<(), String> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner"]);
    workspace::run(tar.arg("--file").arg(archive).arg("--directory").arg(dir).args(names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_has_all_files_in_order_and_only_the_program_has_a_capability() {
        let dir = std::env::temp_dir().join(format!("quoin-xtask-layer-{}", std::process::id()));
        let (programs, archive) = (dir.join("root/usr/bin"), dir.join("layer"));
        workspace::empty_dir(&programs).unwrap();
        ["quoin", "rm"].iter().for_each(|name| fs::write(programs.join(name), name).unwrap());
        std::os::unix::fs::symlink("usr/bin", dir.join("root/bin")).unwrap();
        layer(&dir.join("root"), &archive).unwrap();
        let listed = workspace::output(
            Command::new("tar").args(["--xattrs", "--xattrs-include=*", "-tvvf"]).arg(&archive),
        );
        let listed = listed.unwrap();
        let ends: Vec<_> = listed.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(
            ends,
            ["usr/bin", "usr", "usr/bin", "usr/bin/quoin", "security.capability", "usr/bin/rm"],
            "{listed}"
        );
        fs::remove_dir_all(&dir).unwrap();
    }
}
