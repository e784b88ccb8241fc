//! `import redis://…`: copies the keys of a running Redis, or checks them first or afterwards.
//!
//! ```text
//! reader thread (`source`, `keys`) ─▶ workers, one key each (`target`) ─▶ `report`
//! ```
//!
//! Invariant: the source is only read. Every key is counted, and each one with a problem is named. A
//! key replaces what the cluster has under its name, so the command can be repeated.

mod keys;
mod paging;
mod report;
mod server;
mod server_facts;
mod source;
mod target;

use std::sync::Arc;
use std::time::Instant;

use async_channel::{Receiver, Sender};
use indicatif::{ProgressBar, ProgressStyle};
use ringdove_client::RequestError;
use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::RedisSettings;
use ringdove_protocol::wire::KeyBounds;
use ringdove_resp::RedisAddress;

use self::keys::Found;
use self::report::{KeyOutcome, Mode, Report};
use self::source::Source;
use self::target::{Cluster, Outcome, Target};
use crate::cli::args::{Common, Existing, ImportArgs};
use crate::cli::connection::{Client, connect};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::process::environment::variable;
use crate::cli::requests::key_pages::{KeyPages, KeyRange, PAGE_KEYS};
use crate::cli::requests::redis_settings::redis_settings;

/// The variable in which redis-cli takes a password, too.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// Copies, checks or verifies the keys of the server at a URL.
pub(super) async fn import_redis(
    common: &Common,
    args: &ImportArgs,
    url: &str,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let address = address_of(url, args)?;
    let target = target_of(common, args).await?;
    let mode = match target {
        Target::Measure => Mode::DryRun,
        Target::Copy { .. } => Mode::Copy,
        Target::Verify(_) => Mode::Verify,
    };
    let began = Instant::now();
    let timeout = common.timeout;
    let bucket = args.into.clone();
    let own_cluster = match &target {
        Target::Copy { cluster, .. } | Target::Verify(cluster) => {
            cluster.client.node().and_then(|node| node.cluster)
        }
        Target::Measure => None,
    };
    let redis = match &target {
        _ if bucket.is_some() && own_cluster.is_none() => RedisSettings::default(),
        Target::Copy { cluster, .. } | Target::Verify(cluster) => {
            redis_settings(&cluster.client).await?
        }
        // A dry run needs no cluster, but follows the databases of one that answers.
        Target::Measure => match connect(common).await {
            Ok(client) => redis_settings(&client).await.unwrap_or_default(),
            Err(_) => RedisSettings::default(),
        },
    };
    let (source, calls) = rt::blocking(move || {
        let mut source = Source::open(&address, bucket.as_deref(), redis, timeout)?;
        if let Some(cluster) = own_cluster {
            source.check_is_other_than(&cluster.to_string())?;
        }
        if mode == Mode::Verify && bucket.is_none() && address.database.is_none() {
            source.add_empty_databases()?;
        }
        let calls = if mode == Mode::DryRun { source.command_calls()? } else { None };
        Ok::<_, CliError>((source, calls))
    })
    .await?;
    source.warnings.iter().for_each(|warning| output.note(warning));
    let mut job = ImportJob {
        report: Report::new(mode, calls),
        bar: progress(source.keys(), output),
        output,
    };
    let ended = match (job.all_keys(source, &target, args.pace.in_flight).await, &target) {
        (Ok(source), Target::Verify(cluster)) => job.find_extra_keys(source, &cluster.client).await,
        (ended, _) => ended.map(drop),
    };
    job.bar.finish_and_clear();
    job.report.seconds = began.elapsed().as_secs_f64();
    job.report.print(job.output);
    ended.map(|()| job.report.exit()).map_err(|mut error| {
        error.state = match mode {
            Mode::Copy => "not all keys are copied; the same command can be run again",
            Mode::DryRun | Mode::Verify => "not all keys were looked at; nothing was changed",
        }
        .to_owned();
        if let Target::Copy { cluster, existing } = &target {
            let first = if *existing == Existing::Replace { "" } else { "delete it and " };
            error.state.extend(cluster.begun().iter().map(|key| {
                format!("\n{key} may be incomplete; to complete it, {first}repeat the import")
            }));
        }
        error
    })
}

fn address_of(url: &str, args: &ImportArgs) -> Result<RedisAddress, CliError> {
    let mut address = RedisAddress::parse(url).map_err(|why| {
        let form =
            "write redis://HOST:PORT, or with all parts rediss://USER:PASSWORD@HOST:PORT/DATABASE";
        CliError::usage(format!("the URL of the source is not valid: {why}"), form)
    })?;
    if args.from_line.is_some() {
        return Err(CliError::usage(
            "--from-line is for files, and this is a server",
            "leave it out; an import that is repeated doubles nothing",
        ));
    }
    if args.as_siblings {
        return Err(CliError::usage(
            "--as-siblings is for files, and this is a server",
            "use --replace, or --skip-existing",
        ));
    }
    if let Some(password) = variable(PASSWORD_VARIABLE) {
        // A login without a colon is a password to redis-cli, but beside this one it is a user.
        if address.user.is_empty() && !url.contains("://:") {
            address.user = address.password.take().unwrap_or_default();
        }
        address.password.get_or_insert(password.into_encoded_bytes());
    }
    Ok(address)
}

async fn target_of(common: &Common, args: &ImportArgs) -> Result<Target, CliError> {
    if let Some(bucket) = &args.into {
        Key::new(bucket, b"k")?;
    }
    if args.dry_run {
        return Ok(Target::Measure);
    }
    let client = connect(common).await?;
    let cluster = Cluster { client, chosen: args.level.with(args.options), begun: Arc::default() };
    Ok(match args.verify {
        true => Target::Verify(cluster),
        false => Target::Copy { cluster, existing: args.existing() },
    })
}

/// A command in progress.
struct ImportJob<'a> {
    report: Report,
    bar: ProgressBar,
    output: &'a mut Output,
}

impl ImportJob<'_> {
    fn count(&mut self, key: KeyOutcome) {
        self.bar.inc(1);
        if let Some(line) = self.report.add(key, self.output.format) {
            self.bar.suspend(|| self.output.say(&line));
        }
    }

    /// Passes every key of the source to the target.
    async fn all_keys(
        &mut self,
        mut source: Source,
        target: &Target,
        in_flight: u16,
    ) -> Result<Source, CliError> {
        let (found, to_do) = async_channel::bounded(in_flight.into());
        let (done, outcomes) = async_channel::bounded(in_flight.into());
        let checks_first = matches!(target, Target::Copy { .. });
        let reader = rt::spawn(rt::blocking(move || {
            let emit = |database, it| found.send_blocking((database, it)).is_ok();
            source.read(checks_first, emit).map(|()| source)
        }));
        for _ in 0..in_flight {
            rt::spawn(work(target.clone(), to_do.clone(), done.clone())).detach();
        }
        drop((to_do, done));
        while let Ok(outcome) = outcomes.recv().await {
            // After an error the workers and the reader end, because their channels close.
            self.count(outcome?);
        }
        reader.await
    }

    /// Names the keys that only the cluster has.
    async fn find_extra_keys(
        &mut self,
        mut source: Source,
        client: &Client,
    ) -> Result<(), CliError> {
        for (database, bucket) in source.buckets.clone() {
            let range =
                KeyRange { bucket: Some(bucket), prefix: Vec::new(), bounds: KeyBounds::default() };
            let mut pages = KeyPages::new(client, range, String::new())?.unsorted();
            while let Some(keys) = pages.next(PAGE_KEYS).await? {
                let names = keys.into_iter().map(|it| it.info.key).collect();
                let lacking;
                (lacking, source) =
                    rt::blocking(move || (source.lacking(database, names), source)).await;
                for name in lacking? {
                    let outcome = Outcome::Differs("only the cluster has it".to_owned());
                    self.count(KeyOutcome { database, name, outcome });
                }
            }
            pages.check("")?;
        }
        Ok(())
    }
}

/// Handles one key after the other, until there are no more or the command stops.
async fn work(
    target: Target,
    to_do: Receiver<(i64, Found)>,
    done: Sender<Result<KeyOutcome, RequestError>>,
) {
    while let Ok((database, found)) = to_do.recv().await {
        let (name, outcome) = match found {
            Found::Key(key) => (key.header.key.key().to_vec(), target.take(*key).await),
            Found::Unfit(name, why) => (name.to_vec(), Ok(Some(Outcome::Unfit(why)))),
            Found::Gone => (Vec::new(), Ok(Some(Outcome::Gone))),
        };
        let Some(outcome) = outcome.transpose() else { continue };
        if done.send(outcome.map(|outcome| KeyOutcome { database, name, outcome })).await.is_err() {
            return;
        }
    }
}

/// A progress bar on a terminal, otherwise a hidden one.
fn progress(keys: u64, output: &Output) -> ProgressBar {
    let template = match keys {
        _ if !output.progress => return ProgressBar::hidden(),
        0 => "{spinner} {human_pos} keys  {elapsed}",
        _ => "{bar:32} {percent:>3} %  {human_pos} of {human_len} keys  {elapsed}, {eta} to go",
    };
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    ProgressBar::new(keys).with_style(style.progress_chars("█▌░"))
}
