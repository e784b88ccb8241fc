//! `start`: runs a node, and reports its state in sentences.

mod addresses;
mod fronts;

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ringdove_core::storage::StoreError;
use ringdove_io::rt;
use ringdove_protocol::shell;
use serde::Serialize;

use crate::cli::args::{Common, Format, StartArgs};
use crate::cli::connection::with_port;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::redact::redacted;
use crate::cli::output::{Output, log_queue};
use crate::cli::render::json_line;
use crate::cli::settings::Settings;
use crate::cli::words::{count, list};
use crate::server::{
    Limits, Node, NodeConfig, OwnStatus, SECURE, StartError, SyncMode, has_damaged_notes,
};

/// The interval at which the node is polled until it serves.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The same once the node has its ring, and only its shards are not ready yet.
const LAST_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a node with a damaged log waits for the other replicas, which may be starting after the
/// same power cut.
const REPLICA_WAIT: Duration = Duration::from_secs(60);

/// Runs a node until the process is asked to stop. Blocks.
pub(crate) fn start(
    common: &Common,
    args: &StartArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    // SIGHUP must not end a node that is still loading its data. If listening fails here, it also
    // fails in `run_until`, which reports it.
    let _hangups = rt::Hangups::listen();
    let settings = Settings::of(common, args)?;
    let config = config_of(&settings, output)?;
    // Printed first: reading a long log takes a while, and if it fails, this tells where the
    // settings are.
    if let Some(file) = &args.config {
        report_event(output, "config", None, &format!("settings from {}", file.display()));
        if settings.empty_file {
            let sentence =
                format!("warning: {} sets nothing, so the defaults apply", file.display());
            report_event(output, "warning", None, &sentence);
        }
    }
    let data = settings.data.display();
    let whose = match is_empty(&settings.data) {
        true => "a new directory",
        false => "existing data, loading now",
    };
    let how = describe_fsync(settings.sync);
    report_event(output, "data", None, &format!("data in {data} ({whose}), synced {how}"));
    let node = Node::start(NodeConfig { timeout_factor: common.timeout_factor, ..config })
        .map_err(|error| start_error(&error, &settings))?;
    // Whoever reads the next lines may ask the node to stop at once, and that signal must not be lost.
    let signals = rt::StopSignals::listen();
    let addr = Some(node.addr());
    let sentence = format!("ringdove {} as {}", env!("CARGO_PKG_VERSION"), node.name());
    report_event(output, "node", addr, &sentence);
    let at = node.addr();
    let listen = node.listen_addr();
    let sentence = &match &settings.advertise {
        None => format!("listening on {at}, for clients and peers"),
        Some(_) => format!("listening on {listen}; clients and peers use {at}"),
    };
    Event { event: "listening", addr, listen: Some(listen), sentence }.report(output);
    // These lines are for people. A program has the address from the event `listening`.
    if output.format == Format::Table {
        for line in fronts::describe(&settings, &node) {
            report_event(output, "front", addr, &line);
        }
    }
    // Others may reach a node that advertises a loopback address.
    let at = if at.ip().is_loopback() { listen } else { at };
    if settings.secret_file.is_none() && !at.ip().is_loopback() {
        let sentence = format!(
            "warning: anyone who reaches {at} can read and change everything; to end that: {}",
            SECURE
        );
        report_event(output, "warning", addr, &sentence);
    }
    if node.accepts_plain() {
        let sentence = format!(
            "warning: anyone who reaches {at} can read and change everything until the line \
             `plain` is removed from the secret file"
        );
        report_event(output, "warning", addr, &sentence);
    }
    if settings.seeds.is_empty() {
        let sentence = "no seeds: a new directory becomes a cluster of its own";
        report_event(output, "seeds", addr, sentence);
    } else {
        report_event(output, "seeds", addr, &format!("seeds are {}", list(&settings.seeds)));
    }
    let watch = rt::spawn(report_startup(node.own_status(), settings, output.format));
    let impatience = rt::spawn(exit_on_second_interrupt());
    let ended = node.run_until(signals);
    rt::block_on(impatience.cancel());
    rt::block_on(watch.cancel());
    match ended {
        Ok(()) => {
            report_event(output, "stopped", addr, "stopped; all acknowledged writes are on disk");
            Ok(Exit::Ok)
        }
        Err(error) => Err(CliError::new(
            Exit::Error,
            format!("the node stopped: {error}"),
            "all acknowledged writes are on disk",
            "read the log above (RINGDOVE_LOG=info shows more), then start the node again",
        )),
    }
}

/// Ends the process on a Ctrl-C that follows a request to stop. Otherwise a stopping node first
/// finishes its requests in flight.
async fn exit_on_second_interrupt() {
    let Ok(mut signals) = rt::StopSignals::listen() else { return };
    let mut asked = false;
    while let Ok(signal) = signals.next().await {
        if asked && signal == "SIGINT" {
            log_queue::say("stopped at once; the next start reads the log again\n");
            log_queue::exit(Exit::Interrupted);
        }
        asked = true;
    }
}

fn config_of(settings: &Settings, output: &mut Output) -> Result<NodeConfig, CliError> {
    if settings.seeds.iter().any(|seed| seed.trim().is_empty()) {
        return Err(wrong_setting(
            "one of the seeds is empty",
            "write each as HOST:PORT, with commas between them; without seeds, the node is a cluster of its own",
        ));
    }
    let listen = addresses::listen(&settings.listen)?;
    let waiting = |sentence: &str| report_event(output, "waiting", None, sentence);
    let advertise = settings.advertise.as_deref().map(|text| addresses::advertise(text, waiting));
    Ok(NodeConfig {
        listen,
        advertise: advertise.transpose()?,
        hosts: names(settings),
        seeds: settings.seeds.iter().map(|seed| with_port(seed)).collect(),
        name: settings.name.clone(),
        zone: settings.zone.clone(),
        copies: settings.copies,
        shards: settings.shards,
        sync: settings.sync,
        fronts: settings.fronts,
        secret_file: settings.secret_file.clone(),
        no_secret: settings.no_secret,
        non_atomic: settings.non_atomic,
        tls_cert: settings.tls_cert.clone(),
        tls_key: settings.tls_key.clone(),
        limits: Limits {
            requests: settings.requests,
            request_bytes: settings.request_bytes,
            hint_bytes: settings.hint_bytes,
        },
        key_memory: settings.key_memory,
        pages: settings.pages.clone(),
        restored: settings.restored,
        keep_id: settings.keep_id,
        salvage: settings.salvage,
        advertised_name: settings.advertise.as_deref().and_then(addresses::name_in),
        expect: settings.expect,
        cluster: settings.cluster.clone(),
        rejoin: settings.rejoin,
        replica_wait: Some(REPLICA_WAIT),
        hold_protocol: settings.hold_protocol,
        replace_by_name: settings.replace_by_name,
        no_console: settings.no_console,
        ..NodeConfig::new(&settings.data)
    })
}

/// The host names by which HTTP clients may call the node: those in its addresses, and those in
/// `--hosts`.
fn names(settings: &Settings) -> Vec<String> {
    let addresses = settings.advertise.iter().chain([&settings.listen]);
    let hosts = addresses.map(|address| match with_port(address).rsplit_once(':') {
        Some((host, _)) => host.to_owned(),
        None => address.clone(),
    });
    hosts.chain(settings.hosts.iter().cloned()).collect()
}

fn wrong_setting(what: impl Into<String>, next: &str) -> CliError {
    CliError::new(Exit::Usage, what, "the node did not start", next)
}

fn is_empty(data: &Path) -> bool {
    std::fs::read_dir(data).map_or(true, |mut entries| entries.next().is_none())
}

fn describe_fsync(sync: SyncMode) -> String {
    match sync {
        SyncMode::Always => "before each write is acknowledged".to_owned(),
        SyncMode::Interval(pace) => format!("every {} ms", pace.as_millis()),
        SyncMode::Os => "every 30 s, by the operating system".to_owned(),
    }
}

fn start_error(error: &StartError, settings: &Settings) -> CliError {
    let (exit, next) = match error {
        // The restore-detection file may be on another disk than the one that this advice names.
        _ if is_disk_full(error) && !matches!(error, StartError::Page { .. }) => (
            Exit::Error,
            format!("free space on the disk of {}, then start again", settings.data.display()),
        ),
        StartError::Config(_) | StartError::Shards { .. } | StartError::Secret(_) | StartError::CannotHoldProtocol => {
            (Exit::Usage, "correct the setting and start again".to_owned())
        }
        StartError::NoSecret { .. } if is_empty(&settings.data) => (
            Exit::Usage,
            "make a secret once, and start each node with a copy as --secret-file. Only on a network that you trust, \
             --no-secret does without:\nringdove secret new > cluster.secret"
                .to_owned(),
        ),
        // The other members have no secret either, and would be cut off by a node that demands one.
        StartError::NoSecret { .. } => (
            Exit::Usage,
            format!("if the cluster has a secret, name it with --secret-file. To go on without one, add --no-secret. To give it one: {SECURE}"),
        ),
        StartError::NeedsFullStop { .. } => (
            Exit::Error,
            "the older release can still open this directory, so start the node with that until all can be stopped".to_owned(),
        ),
        StartError::Listen { why, .. } if why.kind() != ErrorKind::AddrInUse => (
            Exit::Error,
            "choose an address of this machine with --listen; '[::]:7400' takes all of them".to_owned(),
        ),
        StartError::Listen { .. } => (
            Exit::Error,
            "choose another address with --listen; 127.0.0.1:0 takes any free port".to_owned(),
        ),
        StartError::Notes { .. } if has_damaged_notes(&settings.data) => {
            let next = if settings.salvage {
                format!(
                    "start with an empty directory: the node then gets its data from the other replicas\n\
                     or serve this data as a cluster of its own, to export it:\n\
                     ringdove start --data {} --listen 127.0.0.1:0 --salvage",
                    shell::path(&settings.data)
                )
            } else {
                "start with --salvage, which keeps the keys and replaces the damaged file; or restore a backup".to_owned()
            };
            (Exit::Error, next)
        }
        StartError::Directory(_) | StartError::Notes { .. } => (
            Exit::Error,
            format!("check {}, or choose another directory with --data", settings.data.display()),
        ),
        StartError::CopyInUse { .. } => {
            let next = "stop the other process, or start with an empty directory; to try a backup, restore it with --detach";
            (Exit::Error, next.to_owned())
        }
        StartError::Page { .. } => {
            (Exit::Error, "name another directory with --pages, or leave it out".to_owned())
        }
        StartError::Store { shard, why: StoreError::Damaged { file, .. } } => {
            let dir = settings.data.join(format!("shard-{shard}"));
            let next = format!(
                "start with --salvage: the readable records of {dir} go into a new log, and the node gets the \
                 rest from other replicas, if there are any. The damaged log is kept; `ringdove inspect {}` prints it",
                shell::path(dir.join(file)),
                dir = dir.display(),
            );
            (Exit::Error, next)
        }
        StartError::Control(_) | StartError::Store { .. } => (
            Exit::Error,
            "restore the directory from a backup, or start with an empty one: the node then gets its data \
             from its peers"
                .to_owned(),
        ),
        StartError::Random(_) | StartError::System(_) => {
            (Exit::Error, "check the system's limits for this process: ulimit -a".to_owned())
        }
    };
    let state = if settings.salvage {
        "the node did not start; if --salvage has replaced a log, the damaged one is kept beside it"
    } else {
        "the node did not start; its data is unchanged"
    };
    CliError::new(exit, error.to_string(), state, next)
}

/// Whether the node did not start because a disk has no space left.
fn is_disk_full(error: &StartError) -> bool {
    let mut causes =
        std::iter::successors(Some(error as &(dyn Error + 'static)), |&cause| cause.source());
    causes.any(|cause| {
        let io = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        matches!(io, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
    })
}

/// Polls the node, and reports what it is waiting for, until it serves requests.
///
/// The node is asked within the process, because its advertised address may lead to another node, or
/// nowhere.
async fn report_startup(node: OwnStatus, settings: Settings, format: Format) {
    let mut said = String::new();
    loop {
        let Some(status) = node.get().await else {
            rt::sleep(LAST_POLL_INTERVAL).await;
            continue;
        };
        let mut output = Output::queued(format);
        let addr = node.addr();
        if !status.cluster_id.is_empty() && status.waiting.is_empty() {
            let leaving = node.leaving().await.unwrap_or(0);
            let staying = u64::from(status.members).saturating_sub(leaving);
            let mut members = count(staying, "member", "members");
            if leaving > 0 {
                members += &format!(" and {} leaving", count(leaving, "that is", "that are"));
            }
            let advice = first_command(&settings, addr);
            let sentence = format!("serving cluster {}, {members}; {advice}", status.cluster_id);
            return report_event(&mut output, "serving", Some(addr), &sentence);
        }
        if said != status.waiting {
            said = status.waiting;
            report_event(&mut output, "waiting", Some(addr), &said);
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// What the user is told once the node serves.
fn first_command(settings: &Settings, addr: SocketAddr) -> String {
    if !settings.fronts.native {
        return "the native front is off, so the ringdove command needs another node".to_owned();
    }
    // Another terminal may have another working directory, and none of the node's variables.
    let secret = settings.secret_file.as_ref().map_or_else(String::new, |file| {
        format!(
            " --secret-file {}",
            shell::path(std::path::absolute(file).as_ref().unwrap_or(file))
        )
    });
    format!("try: ringdove --endpoint {}{secret} status", shell::addr(addr))
}

/// A line of the node's output.
#[derive(Serialize)]
struct Event<'a> {
    event: &'a str,
    /// The address at which clients and peers reach the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    addr: Option<SocketAddr>,
    /// The address of the node's sockets.
    #[serde(skip_serializing_if = "Option::is_none")]
    listen: Option<SocketAddr>,
    sentence: &'a str,
}

impl Event<'_> {
    fn report(self, output: &mut Output) {
        let sentence = &*redacted(self.sentence);
        match output.format {
            Format::Table => output.print(format!("{sentence}\n")),
            Format::Json => output.print(json_line(&Event { sentence, ..self })),
        }
        output.flush();
    }
}

/// Reports an event, with the node's address once it has one.
fn report_event(output: &mut Output, event: &str, addr: Option<SocketAddr>, sentence: &str) {
    Event { event, addr, listen: None, sentence }.report(output);
}
