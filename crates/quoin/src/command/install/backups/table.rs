//! The repository's table in the mover's file. Nothing here reads or writes a file.

use super::SetupArgs;
use crate::command::install::CONFIG_DIR;
use crate::command::install::service::Service;
use crate::failure::Failure;
use quoin_backup_shell::Settings;
use toml::Value;

const USUAL_NAME: &str = "main";
/// These have arguments of their own.
const NOT_SET: [&str; 3] = ["url", "key_file", "credentials_file"];

pub(super) struct Table {
    pub(super) name: String,
    pub(super) values: toml::Table,
    /// What they mean.
    pub(super) settings: Settings,
    /// Whether the file lacks it.
    pub(super) is_new: bool,
}

pub(super) fn read_setting(text: &str) -> Result<(String, Value), &'static str> {
    match text.split_once('=') {
        Some((key, _)) if NOT_SET.contains(&key) => Err("that setting has an argument of its own"),
        Some((key, value)) => {
            Ok((key.to_owned(), value.parse::<bool>().map_or_else(|_| value.into(), Value::from)))
        }
        None => Err("write it as SETTING=VALUE"),
    }
}

impl Table {
    /// The table that the arguments stand for, given the text of the file. One that is there is never changed.
    pub(super) fn choose(args: &SetupArgs, text: &str) -> Result<Self, Failure> {
        let file = Service::Mover.file();
        let url = if args.url.starts_with('/') { format!("file://{}", args.url) } else { args.url.clone() };
        let is_same = |other: &Settings| other.url.trim_end_matches('/') == url.trim_end_matches('/');
        let mut known = Settings::parse(text, &file)?;
        let by_url = known.iter().find(|(_, other)| is_same(other)).map(|(name, _)| name.clone());
        let name = args.repository.clone().or(by_url).unwrap_or_else(|| USUAL_NAME.to_owned());
        let flags = [("region", &args.region), ("endpoint", &args.endpoint)].into_iter();
        let mut given: toml::Table =
            flags.filter_map(|(key, value)| Some((key.to_owned(), value.clone()?.into()))).collect();
        given.extend(args.set.iter().cloned());

        if let Some(settings) = known.remove(&name) {
            let all = text.parse::<toml::Table>().ok().and_then(|mut all| all.remove("repositories"));
            let values = all.and_then(|all| all.get(&name)?.as_table().cloned()).unwrap_or_default();
            let differing = given
                .iter()
                .find(|(key, value)| values.get(*key) != Some(value))
                .map(|(key, _)| key.as_str());
            let lacking = args
                .credentials_file
                .as_ref()
                .map(|_| "credentials_file")
                .filter(|key| !values.contains_key(*key));
            return match (!is_same(&settings)).then_some("url").or(differing).or(lacking) {
                Some(key) => Err(Failure::bad_usage(format!(
                    "this machine has repository {name} with another `{key}`"
                ))
                .hint(format!(
                    "change that in {}, or name a further repository with --repository",
                    file.display()
                ))),
                None => Ok(Self { name, values, settings, is_new: false }),
            };
        }
        let own_file = |suffix: &str| Value::from(format!("{CONFIG_DIR}/{name}.{suffix}"));
        let mut values = given;
        values.extend([("url".to_owned(), url.into()), ("key_file".to_owned(), own_file("key"))]);
        values.extend(
            args.credentials_file.as_ref().map(|_| ("credentials_file".to_owned(), own_file("credentials"))),
        );
        let parsed = Settings::parse(&text_of(&name, &values), &file).map_err(|error| {
            // The file does not have this table yet.
            let why = error.to_string().replace(&format!("{}: ", file.display()), "");
            Failure::bad_usage(why)
                .hint("`quoin backup setup --help` shows the flags, and --set takes any other setting")
        });
        let settings = parsed?.remove(&name).expect("it is the only table");
        Ok(Self { name, values, settings, is_new: true })
    }

    pub(super) fn text(&self) -> String {
        text_of(&self.name, &self.values)
    }
}

pub(super) fn text_of(name: &str, values: &toml::Table) -> String {
    let named = toml::Table::from_iter([(name.to_owned(), values.clone().into())]);
    toml::Table::from_iter([("repositories".to_owned(), named.into())]).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Command, FromArgMatches};

    fn choose(line: &str, text: &str) -> Result<Table, String> {
        let matches = SetupArgs::augment_args(Command::new("setup"))
            .try_get_matches_from(format!("setup {line}").split(' '));
        let args = SetupArgs::from_arg_matches(&matches.map_err(|error| error.to_string())?).unwrap();
        Table::choose(&args, text).map_err(|failure| failure.message)
    }

    #[test]
    fn a_repeat_finds_its_table_and_never_changes_it() {
        let line = "s3://b/p --region eu-west-1 --credentials-file c --set upload_checksums=true --repository off.site";
        let text = format!("name = 'a'\n{}", choose(line, "").unwrap().text());
        for repeat in [line, "s3://b/p/"] {
            let table = choose(repeat, &text).unwrap();
            assert_eq!((table.name.as_str(), table.is_new), ("off.site", false));
            assert_eq!(
                table.settings.secret_files(),
                ["key", "credentials"]
                    .map(|end| format!("/etc/quoin/off.site.{end}"))
                    .map(std::path::PathBuf::from)
            );
        }
        for (other, key) in
            [("s3://b/q --repository off.site", "`url`"), ("s3://b/p --region us-east-1", "`region`")]
        {
            assert!(choose(other, &text).err().unwrap().ends_with(key));
        }
        assert!(choose("/mnt/nas", &text).is_ok_and(|table| table.is_new && table.name == "main"));
    }

    #[test]
    fn what_is_given_stays_text_and_wrong_settings_are_named() {
        assert_eq!(choose("/mnt/a\"b'%c", "").unwrap().settings.url, "file:///mnt/a\"b'%c");
        for (line, words) in [
            ("/mnt --repository ../x", "name"),
            ("mnt/nas", "`url`"),
            ("s3://b --region r", "`credentials_file`"),
            ("/mnt --set read_back_every=often", "`read_back_every`"),
            ("/mnt --set colour=red", "colour"),
            ("/mnt --set key_file=x", "of its own"),
        ] {
            let refusal = choose(line, "").err().unwrap();
            assert!(refusal.contains(words) && !refusal.contains("mover.toml"), "{line}: {refusal}");
        }
    }
}
