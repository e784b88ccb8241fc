//! The settings of `start`: from flags, environment variables and a file, in this order of
//! precedence.
//!
//! Invariant: an unknown setting or an invalid value in a file is an error that names the line;
//! nothing in a file is ignored. Not here: whether a node can start with the settings (`server`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde::de::{Deserializer, Error, IntoDeserializer};

use super::args::{
    Common, DataArgs, FrontChoice, StartArgs, SyncChoice, copy_count, founder_count, shard_count,
};
use super::error::CliError;
use super::exit::Exit;
use super::input::{expand_tilde, text_file};
use crate::server::{DEFAULT_PORT, Fronts, Limits, SyncMode};

/// The interval between fsyncs with `sync = interval`.
const SYNC_INTERVAL: Duration = Duration::from_millis(100);
/// The largest configuration file that is accepted.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// All settings of `start`.
#[derive(Debug, PartialEq)]
pub(crate) struct Settings {
    pub listen: String,
    pub advertise: Option<String>,
    pub hosts: Vec<String>,
    pub data: PathBuf,
    pub seeds: Vec<String>,
    pub expect: Option<u16>,
    pub cluster: Option<String>,
    pub name: Option<String>,
    pub zone: String,
    pub copies: u8,
    pub shards: Option<u16>,
    pub sync: SyncMode,
    pub fronts: Fronts,
    pub secret_file: Option<PathBuf>,
    pub no_secret: bool,
    pub non_atomic: bool,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub pages: Option<PathBuf>,
    pub hold_protocol: bool,
    pub replace_by_name: bool,
    pub no_console: bool,
    pub restored: bool,
    pub keep_id: bool,
    pub salvage: bool,
    pub rejoin: bool,
    pub requests: usize,
    /// The limit on the bytes of requests in each shard, if the file sets one.
    pub request_bytes: Option<u64>,
    /// The limit on the bytes of hints in each shard, if the file sets one.
    pub hint_bytes: Option<u64>,
    /// The limit on the memory for keys in each shard, in bytes.
    pub key_memory: Option<u64>,
    /// Whether a configuration file was named that sets nothing.
    pub empty_file: bool,
}

/// The contents of a configuration file: settings with the names of the flags, and limits.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    listen: Option<String>,
    advertise: Option<String>,
    hosts: Option<Vec<String>>,
    data: Option<PathBuf>,
    seeds: Option<Vec<String>>,
    #[serde(default, deserialize_with = "expect")]
    expect: Option<u16>,
    cluster: Option<String>,
    name: Option<String>,
    zone: Option<String>,
    #[serde(default, deserialize_with = "copies")]
    copies: Option<u8>,
    #[serde(default, deserialize_with = "shards")]
    shards: Option<u16>,
    sync: Option<SyncChoice>,
    fronts: Option<Vec<FrontChoice>>,
    #[serde(rename = "secret-file")]
    secret_file: Option<PathBuf>,
    #[serde(rename = "no-secret", default, deserialize_with = "switch")]
    no_secret: Option<bool>,
    #[serde(rename = "non-atomic", default, deserialize_with = "switch")]
    non_atomic: Option<bool>,
    #[serde(rename = "tls-cert")]
    tls_cert: Option<PathBuf>,
    #[serde(rename = "tls-key")]
    tls_key: Option<PathBuf>,
    pages: Option<PathBuf>,
    #[serde(rename = "hold-protocol", default, deserialize_with = "switch")]
    hold_protocol: Option<bool>,
    #[serde(rename = "replace-by-name", default, deserialize_with = "switch")]
    replace_by_name: Option<bool>,
    #[serde(rename = "no-console", default, deserialize_with = "switch")]
    no_console: Option<bool>,
    #[serde(default)]
    limits: FileLimits,
}

/// The `[limits]` table of a configuration file. Each limit applies to one shard.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct FileLimits {
    #[serde(default, deserialize_with = "limit")]
    requests: Option<u64>,
    #[serde(default, deserialize_with = "size_limit")]
    request_bytes: Option<u64>,
    #[serde(default, deserialize_with = "size_limit")]
    hint_bytes: Option<u64>,
    #[serde(default, deserialize_with = "size_limit")]
    key_memory: Option<u64>,
}

impl Settings {
    /// Combines the command line with the file, if one was named.
    pub(crate) fn of(common: &Common, args: &StartArgs) -> Result<Settings, CliError> {
        let (args, secret_file) = (args.clone(), common.secret_file.clone());
        let read = args.config.as_deref().map(read).transpose()?;
        let empty_file = read.as_ref().is_some_and(|(_, is_empty)| *is_empty);
        let (file, _) = read.unwrap_or_default();
        let path = |path: PathBuf| expand_tilde(&path);
        let data = data_directory(args.data, file.data)?;
        let standard = Limits::default();
        let here = || format!("127.0.0.1:{DEFAULT_PORT}");
        Ok(Settings {
            listen: args.listen.or(file.listen).unwrap_or_else(here),
            advertise: args.advertise.or(file.advertise),
            hosts: args.hosts.or(file.hosts).unwrap_or_default(),
            data,
            seeds: args.seeds.or(file.seeds).unwrap_or_default(),
            expect: args.expect.or(file.expect),
            cluster: args.cluster.or(file.cluster),
            name: args.name.or(file.name),
            zone: args.zone.or(file.zone).unwrap_or_default(),
            copies: args.copies.or(file.copies).unwrap_or(3),
            shards: args.shards.or(file.shards),
            sync: match args.sync.or(file.sync).unwrap_or(SyncChoice::Always) {
                SyncChoice::Always => SyncMode::Always,
                SyncChoice::Interval => SyncMode::Interval(SYNC_INTERVAL),
                SyncChoice::Os => SyncMode::Os,
            },
            fronts: args.fronts.or(file.fronts).map_or_else(Fronts::default, |open| fronts(&open)),
            secret_file: secret_file.or(file.secret_file).map(path).transpose()?,
            no_secret: args.no_secret.or(file.no_secret).unwrap_or(false),
            non_atomic: args.non_atomic.or(file.non_atomic).unwrap_or(false),
            tls_cert: args.tls_cert.or(file.tls_cert).map(path).transpose()?,
            tls_key: args.tls_key.or(file.tls_key).map(path).transpose()?,
            pages: args.pages.or(file.pages).map(path).transpose()?,
            hold_protocol: args.hold_protocol.or(file.hold_protocol).unwrap_or(false),
            replace_by_name: args.replace_by_name.or(file.replace_by_name).unwrap_or(false),
            no_console: args.no_console.or(file.no_console).unwrap_or(false),
            restored: args.restored,
            keep_id: args.keep_id,
            salvage: args.salvage,
            rejoin: args.rejoin,
            requests: file.limits.requests.map_or(standard.requests, |most| most as usize),
            request_bytes: file.limits.request_bytes,
            hint_bytes: file.limits.hint_bytes,
            key_memory: file.limits.key_memory,
            empty_file,
        })
    }
}

fn fronts(open: &[FrontChoice]) -> Fronts {
    Fronts {
        native: open.contains(&FrontChoice::Native),
        http: open.contains(&FrontChoice::Http),
        redis: open.contains(&FrontChoice::Redis),
    }
}

/// The data directory, from a flag or variable, or else from the file.
fn data_directory(typed: Option<PathBuf>, file: Option<PathBuf>) -> Result<PathBuf, CliError> {
    expand_tilde(&typed.or(file).unwrap_or_else(|| "ringdove-data".into()))
}

/// The data directory that `start` would use with these settings.
pub(crate) fn data_of(args: &DataArgs) -> Result<PathBuf, CliError> {
    let read = args.config.as_deref().map(read).transpose().map_err(|mut error| {
        error.state = "nothing was done".to_owned();
        error
    })?;
    let (file, _) = read.unwrap_or_default();
    data_directory(args.data.clone(), file.data)
}

/// Reads a configuration file. Also returns whether it has only comments and blank lines.
fn read(path: &Path) -> Result<(File, bool), CliError> {
    let path = &expand_tilde(path)?;
    let text = text_file(path, FILE_BYTES_MAX, "the node did not start")?;
    let says_nothing = |line: &str| line.trim().is_empty() || line.trim().starts_with('#');
    let is_empty = text.lines().all(says_nothing);
    let file = toml::from_str(&text).map_err(|error| invalid_line(path, &text, &error))?;
    Ok((file, is_empty))
}

/// Describes the first character in `line` that is invisible or looks like another one. Web pages
/// and word processors insert such characters.
fn look_alike(line: &str) -> Option<String> {
    let name = |character: char| match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => Some("an invisible character"),
        '\u{2018}'..='\u{201f}' => Some("a curly quote"),
        '\u{2010}'..='\u{2015}' => Some("a dash that is no hyphen"),
        _ => None,
    };
    let found = line.chars().find_map(|character| Some((character, name(character)?)));
    found.map(|(character, name)| format!("{name} (U+{:04X})", u32::from(character)))
}

/// The error for an invalid line of a configuration file. The error quotes the line.
fn invalid_line(path: &Path, text: &str, error: &toml::de::Error) -> CliError {
    let at = error.span().map_or(0, |span| span.start).min(text.len());
    let before = &text.as_bytes()[..at];
    let line = before.iter().filter(|byte| **byte == b'\n').count();
    let shown = text.lines().nth(line).unwrap_or_default();
    let (what, next) = match look_alike(shown) {
        Some(odd) => (format!("the line has {odd}"), "type that character again"),
        None => (
            error.message().to_owned(),
            "correct the line; `ringdove start --help` shows what a file may say",
        ),
    };
    let what = format!("{}, line {}: {what}", path.display(), line + 1);
    let mut failure = CliError::new(Exit::Usage, what, "the node did not start", next);
    failure.lines = vec![shown.to_owned()];
    failure
}

fn copies<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u8>, D::Error> {
    let number = i64::deserialize(deserializer)?;
    copy_count(&number.to_string()).map(Some).map_err(D::Error::custom)
}

fn expect<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    let number = i64::deserialize(deserializer)?;
    founder_count(&number.to_string()).map(Some).map_err(D::Error::custom)
}

fn shards<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    let number = i64::deserialize(deserializer)?;
    shard_count(&number.to_string()).map(Some).map_err(D::Error::custom)
}

fn switch<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    let word = match toml::Value::deserialize(deserializer)? {
        toml::Value::Boolean(is_on) => return Ok(Some(is_on)),
        toml::Value::String(word) => word,
        toml::Value::Integer(number) => number.to_string(),
        _ => return Err(D::Error::custom("true or false is needed")),
    };
    ringdove_protocol::switch::parse(&word).map(Some).map_err(D::Error::custom)
}

fn limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match u64::try_from(i64::deserialize(deserializer)?) {
        Ok(most @ 1..) => Ok(Some(most)),
        Ok(0) | Err(_) => Err(D::Error::custom("a limit is at least 1")),
    }
}

/// A limit in bytes, or with a unit.
fn size_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    const FORMS: &str = r#"a size is a number of bytes, or a text such as "64MiB""#;
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Size {
        Bytes(i64),
        Text(String),
    }
    let bytes = match Size::deserialize(deserializer).map_err(|_| D::Error::custom(FORMS))? {
        Size::Bytes(bytes) => bytes,
        Size::Text(text) => super::units::bytes(&text).ok_or(D::Error::custom(FORMS))? as i64,
    };
    limit(bytes.into_deserializer())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{Cli, Command};
    use clap::{CommandFactory, Parser};

    #[test]
    fn a_size_may_have_a_unit() {
        let size =
            |text| toml::from_str::<FileLimits>(&format!("key-memory = {text}")).ok()?.key_memory;
        assert_eq!([r#""1GiB""#, r#""50Mi""#, "7"].map(size), [1 << 30, 50 << 20, 7].map(Some));
        assert_eq!([r#""1Mbit""#, r#""0MB""#, r#""7""#, "0", "1.5"].map(size), [None; 5]);
    }

    fn settings(typed: &[&str], file: &str) -> Result<Settings, CliError> {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("ringdove.toml");
        std::fs::write(&path, file).expect("written");
        let path = path.to_str().expect("UTF-8");
        let typed = [&["ringdove", "start", "--config", path], typed].concat();
        let cli = Cli::try_parse_from(typed).expect("flags");
        let Command::Start(args) = cli.command else { panic!("start was typed") };
        Settings::of(&cli.common, &args)
    }

    #[test]
    fn a_file_may_set_everything_and_flags_take_precedence() {
        let file = r#"
            listen = "10.0.0.1:1"
            advertise = "10.0.0.1:2"
            hosts = ["db.example"]
            data = "d"
            seeds = ["a:1", "b"]
            expect = 3
            cluster = "shop"
            name = "ann"
            zone = "cellar"
            copies = 5
            shards = 4
            sync = "interval"
            fronts = ["native", "redis"]
            secret-file = "s"
            no-secret = true
            non-atomic = true
            tls-cert = "c"
            tls-key = "k"
            pages = "p"
            hold-protocol = true
            replace-by-name = true
            no-console = true
            [limits]
            requests = 7
            request-bytes = 8
            hint-bytes = 9
            key-memory = 10
        "#;
        let told = Settings {
            listen: "10.0.0.1:1".to_owned(),
            advertise: Some("10.0.0.1:2".to_owned()),
            hosts: vec!["db.example".to_owned()],
            data: "d".into(),
            seeds: vec!["a:1".to_owned(), "b".to_owned()],
            expect: Some(3),
            cluster: Some("shop".to_owned()),
            name: Some("ann".to_owned()),
            zone: "cellar".to_owned(),
            copies: 5,
            shards: Some(4),
            sync: SyncMode::Interval(SYNC_INTERVAL),
            fronts: Fronts { http: false, ..Fronts::default() },
            secret_file: Some("s".into()),
            no_secret: true,
            non_atomic: true,
            tls_cert: Some("c".into()),
            tls_key: Some("k".into()),
            pages: Some("p".into()),
            hold_protocol: true,
            replace_by_name: true,
            no_console: true,
            restored: false,
            keep_id: false,
            salvage: false,
            rejoin: false,
            requests: 7,
            request_bytes: Some(8),
            hint_bytes: Some(9),
            key_memory: Some(10),
            empty_file: false,
        };
        assert_eq!(settings(&[], file).expect("well formed"), told);
        let typed = ["--listen", "x", "--seeds", "c", "--copies", "1", "--sync", "os"];
        let typed = [&typed[..], &["--hold-protocol=no"]].concat();
        let changed = Settings {
            listen: "x".to_owned(),
            seeds: vec!["c".to_owned()],
            copies: 1,
            sync: SyncMode::Os,
            hold_protocol: false,
            ..told
        };
        assert_eq!(settings(&typed, file).expect("well formed"), changed);
        let standard = settings(&[], "\n# nothing yet\n").expect("nothing is fine");
        assert!(standard.empty_file);
        assert_eq!((standard.listen.as_str(), standard.copies), ("127.0.0.1:7400", 3));
        assert_eq!((standard.sync, standard.requests), (SyncMode::Always, 65_536));
        assert_eq!((standard.request_bytes, standard.hint_bytes), (None, None));
    }

    #[test]
    fn a_switch_in_a_file_may_be_any_of_the_usual_words() {
        let file = "hold-protocol = \"Yes\"\r\nreplace-by-name = \"false\"\r\nno-console = 1\r\n";
        let read = settings(&[], file).expect("well formed");
        assert_eq!(
            [read.hold_protocol, read.replace_by_name, read.no_console],
            [true, false, true]
        );
    }

    #[test]
    fn a_tilde_in_a_path_is_the_home_directory() {
        let home = std::env::home_dir().expect("tests run at home");
        let read = settings(&["--pages=~/p"], "data = \"~/rd\"\r\n").expect("well formed");
        assert_eq!((read.data, read.pages), (home.join("rd"), Some(home.join("p"))));
    }

    #[test]
    fn the_file_in_the_help_is_one() {
        let cli = Cli::command();
        let help = cli.find_subcommand("start").and_then(|start| start.get_after_help());
        let help = help.expect("examples").to_string();
        let file =
            help.split_once("take precedence over the file:\n").expect("an example of a file").1;
        let read = settings(&[], file).expect("it is well formed");
        assert_eq!((read.seeds.len(), read.name.as_deref()), (3, Some("ann")));
        assert_eq!(read.requests, Limits::default().requests);
    }

    #[test]
    fn what_is_wrong_in_a_file_is_told_with_its_line() {
        let cases = [
            ("name = \"a\"\nlisen = \"b\"", "line 2: unknown field `lisen`"),
            ("[limits]\n\nbytes = 3", "line 3: unknown field `bytes`"),
            ("name = 7", "line 1: invalid type: integer `7`, expected a string"),
            ("\n\nseeds = \"a:1\"", "line 3: invalid type: string \"a:1\", expected a sequence"),
            ("\nno-console = \"never\"", "line 2: \"never\" is neither true nor false"),
            ("expect = 0", "line 1: a number from 1 to 256 is needed"),
            ("copies = 8", "line 1: a number from 1 to 7 is needed"),
            ("zone = \"z\"\nshards = 3", "line 2: a power of two from 1 to 64 is needed"),
            ("sync = \"often\"", "line 1: unknown variant `often`, expected one of"),
            ("[limits]\nrequests = 0", "line 2: a limit is at least 1"),
            ("name = \"a\"\nname = \"b\"", "line 2: duplicate key"),
            ("zone\nname", "line 1: "),
            ("name =\u{a0}\"ann\"", "line 1: the line has a no-break space (U+00A0)"),
            ("\nname = \u{201c}ann\u{201d}", "line 2: the line has a curly quote (U+201C)"),
        ];
        for (file, expected) in cases {
            let error = settings(&[], file).expect_err(expected);
            assert!(error.what.contains(expected), "{expected}: {}", error.what);
            assert_eq!((error.exit, error.lines.len()), (Exit::Usage, 1), "{expected}");
        }
    }
}
