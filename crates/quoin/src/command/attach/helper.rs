//! `quoin mount-helper`, which `mount` runs as `mount.quoin` for a line of `/etc/fstab` with the type `quoin`.
//!
//! It is `quoin mount`, except that it waits for the volume, checks the filesystem, and never creates one. The line names
//! the volume and no device, so it can never lead to another volume.

use super::mount::{self, MountArgs};
use super::permanent::{OPTION_PREFIX, SOURCE_PREFIX};
use crate::command::install::output_of;
use crate::failure::Failure;
use clap::{Args, FromArgMatches};

/// As mount(8) describes them under "External helpers".
#[derive(Debug, Args)]
pub(crate) struct HelperArgs {
    source: String,
    directory: String,
    #[arg(short, default_value = "")]
    options: String,
    #[arg(short)]
    fake: bool,
    #[arg(short = 's', short_aliases = ['n', 'v'], action = clap::ArgAction::Count)]
    _ignored: u8,
}

pub(crate) async fn run(args: &HelperArgs) -> Result<(), Failure> {
    if args.fake {
        return Ok(());
    }
    if args.options.split(',').any(|option| option == "remount") {
        let options = filesystem_options(&args.options).join(",");
        return output_of("mount", &["--internal-only", "-o", &options, &args.source, &args.directory])
            .map(drop);
    }
    mount::run(&mount_args(args)?).await.map(drop)
}

fn filesystem_options(options: &str) -> Vec<String> {
    let all = options.split(',').filter(|option| !option.is_empty() && !option.starts_with(OPTION_PREFIX));
    all.map(str::to_owned).collect()
}

fn mount_args(args: &HelperArgs) -> Result<MountArgs, Failure> {
    let volume = args.source.strip_prefix(SOURCE_PREFIX).filter(|volume| !volume.contains('@'));
    let volume = volume.ok_or_else(|| {
        Failure::bad_usage(format!("`{}` names no volume", args.source))
            .hint(format!("write {SOURCE_PREFIX}VOLUME"))
    })?;
    let flag = |option: &str| match option {
        "ro" => Some("--read-only".to_owned()),
        _ => Some(format!("--{}", option.strip_prefix(OPTION_PREFIX)?)),
    };
    let flags = args.options.split(',').filter_map(flag);
    let words = flags.chain(["--", volume, &args.directory].map(str::to_owned));
    let command = MountArgs::augment_args(clap::Command::new("mount.quoin")).no_binary_name(true);
    let mut mount = MountArgs::from_arg_matches(&command.try_get_matches_from(words)?)?;
    mount.how.wait.get_or_insert(None);
    mount.from_fstab = Some(filesystem_options(&args.options));
    Ok(mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(source: &str, options: &str) -> Result<MountArgs, Failure> {
        let (source, options) = (source.to_owned(), options.to_owned());
        mount_args(&HelperArgs { source, directory: "/mnt".into(), options, fake: false, _ignored: 0 })
    }

    #[test]
    fn the_options_of_a_line_go_to_the_disk_or_to_the_filesystem() {
        let args =
            read("quoin:a:b/c", "ro,noatime,quoin.gateway=a:1,quoin.opaque,quoin.timeout=30s").unwrap();
        assert_eq!(args.from_fstab.as_deref(), Some(&["ro".to_owned(), "noatime".to_owned()][..]));
        assert_eq!(args.how.wait, Some(None));
        assert_eq!(
            args.how.lasting_arguments("a:b/c").unwrap(),
            ["--gateway=a:1", "--read-only", "--opaque"]
        );
        assert!(read("quoin:db", "quoin.wait=2m").unwrap().how.wait.flatten().is_some());
        for (source, options) in [("db", ""), ("quoin:db@monday", ""), ("quoin:db", "quoin.gatway=a:1")] {
            assert!(read(source, options).is_err(), "{source} {options}");
        }
    }
}
