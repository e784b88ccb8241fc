//! Connects to a node, parses the keys and contexts of requests, and converts the client library's
//! errors to those of the command line.

pub(super) mod credentials;
pub(super) mod fallback;

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use ringdove_client::{ClientOptions, RequestError};
use ringdove_io::rt;
use ringdove_io::security::Credentials;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Policies;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::{
    Answer, CommandError, Consistency, FailureCode, FailureReason, Question,
};

use self::credentials::credentials;
use super::args::{BucketArgs, Common, KeyArgs, KeyEncoding};
use super::error::CliError;
use super::error::type_names::{actual_type, name_type};
use super::exit::Exit;
use super::output::Output;
#[cfg(feature = "http")]
use crate::server::ProxyTimeouts;
use crate::server::{DEFAULT_PORT, OBSERVER_NAME};

/// The client that commands use. Its errors have typed reasons.
pub(crate) type Client = ringdove_client::Client;

/// The pause between two attempts to reach a cluster that does not run yet.
const CONNECT_PAUSE: Duration = Duration::from_millis(250);

/// Connects to the first endpoint that answers.
pub(crate) async fn connect(common: &Common) -> Result<Client, CliError> {
    connect_with(common, credentials(common)?).await
}

/// Connects like [`connect`], for a few questions about the cluster. A node answers those even if it has
/// no room for another client.
pub(crate) async fn connect_as_observer(common: &Common) -> Result<Client, CliError> {
    connect(&Common { writer: OBSERVER_NAME.to_owned(), ..common.clone() }).await
}

/// Connects like [`connect`], but keeps trying for up to `limit` while no node can be reached.
pub(crate) async fn connect_within(
    common: &Common,
    limit: Duration,
    output: &mut Output,
) -> Result<Client, CliError> {
    let began = Instant::now();
    // A file with credentials may be a pipe, which can be read only once.
    let credentials = credentials(common)?;
    let mut is_reported = false;
    loop {
        match connect_with(common, credentials.clone()).await {
            Err(error) if error.exit == Exit::Unreachable && began.elapsed() < limit => {
                if !std::mem::replace(&mut is_reported, true) {
                    output.note(&format!("{}; the command keeps trying", error.what));
                }
                rt::sleep(CONNECT_PAUSE.min(limit.saturating_sub(began.elapsed()))).await;
            }
            ended => return ended,
        }
    }
}

/// Connects like [`connect`], but with these credentials instead of those of the command line.
pub(crate) async fn connect_with(
    common: &Common,
    credentials: Option<Credentials>,
) -> Result<Client, CliError> {
    if common.endpoint.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err(CliError::usage(
            "an endpoint is empty",
            "write each as HOST:PORT, with commas between them; without --endpoint it is 127.0.0.1:7400",
        ));
    }
    if let Some(endpoint) = common.endpoint.iter().find(|endpoint| endpoint.contains('/')) {
        return Err(CliError::usage(
            format!("invalid endpoint {endpoint:?}"),
            "write HOST:PORT, like 127.0.0.1:7400, without http://",
        ));
    }
    let endpoints: Vec<String> =
        common.endpoint.iter().map(|endpoint| with_port(endpoint)).collect();
    fallback::open(common, endpoints, credentials).await
}

/// Whether no node was reached at all, as opposed to one that has turned this client away.
fn is_down(error: &RequestError) -> bool {
    matches!(error, RequestError::Unreachable { .. })
        && !error.is_locked_out()
        && !error.is_other_cluster()
        && !error.is_other_protocol()
}

/// Whether an endpoint was given up because the lookup of its name had not ended.
fn is_slow_lookup(why: &str) -> bool {
    why.ends_with("during the name lookup")
}

/// Opens clients with the name and the timeouts of a command line.
#[derive(Debug, Clone)]
pub(crate) struct Dialler {
    options: ClientOptions,
    /// How long one endpoint may take to accept a client.
    limit: Duration,
    factor: TimeoutFactor,
}

impl Dialler {
    pub(crate) fn of(common: &Common) -> Self {
        let mut options = default_options(common.timeout_factor);
        let limit = common.timeout.unwrap_or(options.connect_timeout);
        options.name.clone_from(&common.writer);
        options.timeout = common.timeout.unwrap_or(options.timeout);
        // A long timeout must not delay the failover to another endpoint.
        options.connect_timeout = options.connect_timeout.min(limit);
        Dialler { options, limit, factor: common.timeout_factor }
    }

    pub(crate) async fn open(
        self,
        endpoints: &[String],
        credentials: Option<Credentials>,
    ) -> Result<Client, RequestError> {
        let client = Client::open_within(self.limit, endpoints, self.options, credentials).await?;
        Ok(client.with_timeout_factor(self.factor))
    }
}

/// The options of a client for which no command line states anything.
pub(crate) fn default_options(factor: TimeoutFactor) -> ClientOptions {
    let defaults = ClientOptions::default();
    ClientOptions {
        timeout: defaults.timeout * factor,
        connect_timeout: defaults.connect_timeout * factor,
        ..defaults
    }
}

/// How long a command waits for the answer to a request.
pub(crate) fn request_timeout(common: &Common) -> Duration {
    Dialler::of(common).options.timeout
}

/// How long the proxy of the console waits for a node.
#[cfg(feature = "http")]
pub(crate) fn proxy_timeouts(common: &Common) -> ProxyTimeouts {
    ProxyTimeouts { connect: Dialler::of(common).limit, factor: common.timeout_factor }
}

/// Completes an endpoint to `host:port`. A missing port is the default port, and a missing host is
/// this machine.
pub(crate) fn with_port(endpoint: &str) -> String {
    let endpoint = endpoint.trim();
    if endpoint.parse::<u16>().is_ok() {
        format!("127.0.0.1:{endpoint}")
    } else if endpoint.parse::<Ipv6Addr>().is_ok() {
        format!("[{endpoint}]:{DEFAULT_PORT}")
    } else if endpoint.contains(':') && !endpoint.ends_with(']') {
        endpoint.to_owned()
    } else {
        format!("{endpoint}:{DEFAULT_PORT}")
    }
}

/// The key from the command line.
pub(crate) fn key_of(args: &KeyArgs) -> Result<Key, CliError> {
    named_key(&args.bucket, args.encoding, args.key.as_encoded_bytes())
}

/// The key with these bytes in the bucket from the command line.
pub(crate) fn named_key(
    args: &BucketArgs,
    encoding: KeyEncoding,
    typed: &[u8],
) -> Result<Key, CliError> {
    Ok(Key::new(args.name(), &key_bytes(encoding, typed)?)?)
}

/// Decodes a key from the command line, which is base64 under `--key-base64`.
pub(crate) fn key_bytes(encoding: KeyEncoding, typed: &[u8]) -> Result<Vec<u8>, CliError> {
    if !encoding.key_base64 {
        return Ok(typed.to_vec());
    }
    data_encoding::BASE64.decode(typed).map_err(|error| {
        let next = "use the `key_base64` that -o json prints, or leave out --key-base64";
        CliError::usage(format!("the key is not base64: {error}"), next)
    })
}

/// Parses a causal context in the form that `-o json` prints, or reads it from the file after an `@`.
pub(crate) fn context_of(text: &str) -> Result<Vec<u8>, CliError> {
    let wrong = |why: &str| {
        CliError::usage(
            format!("invalid context: {why}"),
            "use the whole `context` that `get -o json` or `put -o json` printed",
        )
    };
    // The context of a large document is longer than an argument may be.
    let file = text.strip_prefix('@').map(|path| {
        std::fs::read_to_string(path)
            .map_err(|error| wrong(&format!("cannot read {path}: {error}")))
    });
    let file = file.transpose()?;
    let text = file.as_deref().unwrap_or(text);
    if text.trim().is_empty() {
        return Err(wrong("it is empty"));
    }
    let decoded = data_encoding::BASE64URL_NOPAD.decode(text.trim().as_bytes());
    decoded.map_err(|error| wrong(&error.to_string()))
}

/// The names of the members by their numbers; empty if the node does not answer.
pub(crate) async fn member_names(client: &Client) -> BTreeMap<u16, String> {
    match client.ask(Question::Members).await {
        Ok(Answer::Members(members)) => {
            members.into_iter().map(|member| (member.number, member.name)).collect()
        }
        Ok(_) | Err(_) => BTreeMap::new(),
    }
}

/// The error for an answer that does not match the question.
pub(crate) fn wrong_answer() -> CliError {
    CliError::new(
        Exit::Error,
        "the node sent an answer of the wrong kind",
        "nothing was changed",
        "check that the node and this command have compatible versions",
    )
}

/// The error of a request about a key. A refusal for lack of replicas says how to go on with fewer,
/// and one for the key's type names the command that reads it.
pub(crate) fn key_error(key: &Key, error: RequestError) -> CliError {
    let (advice, actual) = (availability_advice(key, &error), actual_type(&error));
    let mut failure = CliError::from(error);
    if let Some(actual) = actual {
        name_type(&mut failure, key, actual);
    }
    failure.next.extend(advice.map(|advice| format!("\n{advice}")));
    failure
}

/// [`key_error`] for a read. An available read still fails if its node cannot know the key's
/// values, and then the advice to make it available would mislead.
pub(crate) async fn read_error(
    client: &Client,
    key: &Key,
    chosen: Consistency,
    error: RequestError,
) -> CliError {
    let mut is_available = chosen.available;
    if !is_available && chosen.level.is_none() && error.availability_advice().is_some() {
        // Not every token may list the policies. Without them the advice stays.
        let mut policies = Policies::default();
        for (pattern, policy) in client.policies().await.unwrap_or_default() {
            policies.set(&pattern, Some(policy));
        }
        is_available = policies.of(key.bucket()).is_some_and(|policy| policy.available);
    }
    if is_available && actual_type(&error).is_none() { error.into() } else { key_error(key, error) }
}

/// How to be served by fewer replicas, if a request was refused for lack of them.
pub(crate) fn availability_advice(key: &Key, error: &RequestError) -> Option<String> {
    let RequestError::Refused(reason) = error else { return None };
    reason.availability_advice(key.bucket(), "add --available to this command")
}

impl From<RequestError> for CliError {
    fn from(error: RequestError) -> Self {
        let (exit, detail) = match &error {
            // The node was reached but rejected the credentials, so another endpoint will not help.
            RequestError::Unreachable { .. } if error.is_locked_out() => (Exit::Refused, None),
            RequestError::Unreachable { .. }
            | RequestError::Timeout { .. }
            | RequestError::Broken(_) => (Exit::Unreachable, None),
            RequestError::Invalid(_) => (Exit::Usage, None),
            RequestError::Unknown(_) => (Exit::LevelNotMet, Some("unknown".to_owned())),
            RequestError::NotStable(_) => (Exit::LevelNotMet, Some("not_stable".to_owned())),
            RequestError::Undecided(_) => (Exit::LevelNotMet, Some("undecided".to_owned())),
            RequestError::Command(CommandError::WrongType(_) | CommandError::IsList)
            | RequestError::Refused(FailureReason::IsList) => {
                (Exit::Refused, Some("wrong_type".to_owned()))
            }
            RequestError::Command(_) => (Exit::Refused, None),
            RequestError::Refused(reason) => {
                let exit = match reason.code() {
                    FailureCode::Refused | FailureCode::BadContext => Exit::Refused,
                    FailureCode::LevelNotMet | FailureCode::NotYet => Exit::LevelNotMet,
                    FailureCode::TooManySiblings => Exit::Conflict,
                    FailureCode::NotReady => Exit::Unreachable,
                    FailureCode::Overloaded
                    | FailureCode::ReadOnly
                    | FailureCode::DiskFull
                    | FailureCode::Damaged => Exit::Error,
                };
                (exit, Some(format!("{:?}", reason.code())))
            }
            _ => (Exit::Error, None),
        };
        let next = match &error {
            RequestError::Unreachable { tried, .. }
                if is_down(&error) && tried.iter().any(|it| is_slow_lookup(&it.why)) =>
            {
                "a name server may be down, and the next is asked only after 5 s: \
                 add --timeout 15s, or name the node by its IP address"
                    .to_owned()
            }
            // Without its usual flags, `start` would found an empty cluster beside the real one.
            error if is_down(error) => {
                "name a running node with --endpoint HOST:PORT, or start this one again as before; \
                 only if there is no cluster yet, found one with `ringdove start`"
                    .to_owned()
            }
            RequestError::Unknown(unknown) if unknown.repeatable => {
                format!(
                    "read the key, or repeat the command with --retry {:x}; no value is doubled",
                    unknown.operation
                )
            }
            RequestError::Undecided(_) => {
                "look at the ring, and repeat the change only if it was not made:\n\
                 ringdove status   # shows its epoch and pending changes\n\
                 ringdove members  # lists its members and their states\n\
                 preview a change of the members again with `plan`\n\
                 if this node is cut off, repeat it with the --endpoint of a member of the majority"
                    .to_owned()
            }
            other => other.remedy().into_owned(),
        };
        let mut failure = CliError::new(exit, error.problem(), error.effect(), next);
        failure.detail = detail;
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_lookup_is_blamed_on_the_name_server() {
        use ringdove_io::dial::{DialDeadline, DialError, DialStep};

        let deadline = DialDeadline::after(Duration::from_secs(3));
        assert!(is_slow_lookup(&deadline.missed(DialStep::Lookup).why));
        assert!(!is_slow_lookup(&deadline.missed(DialStep::Tcp).why));
        assert!(!is_slow_lookup(&DialError::of(DialStep::Lookup, "no such name").why));
    }

    #[test]
    fn the_port_or_the_host_may_be_left_out() {
        assert_eq!(with_port("localhost"), "localhost:7400");
        assert_eq!(with_port("10.0.0.1:7401"), "10.0.0.1:7401");
        assert_eq!(with_port("[::1]"), "[::1]:7400");
        assert_eq!(with_port("[::1]:7401"), "[::1]:7401");
        assert_eq!(with_port("::1"), "[::1]:7400");
        assert_eq!(with_port("7401"), "127.0.0.1:7401");
    }

    #[test]
    fn an_invalid_context_is_refused_before_it_is_sent() {
        let error = context_of("not base64!").expect_err("no context");
        assert_eq!(error.exit, Exit::Usage);
        assert_eq!(context_of(" AQL_ "), Ok(vec![1, 2, 255]));
    }
}
