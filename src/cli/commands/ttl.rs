//! `expire` and `persist`: change the TTL of one key, without writing its values again.
//!
//! Both commands send an `Action::Renew` through the client.

use std::time::{Duration, SystemTime};

use ringdove_client::{RenewResponse, RequestError};
use ringdove_protocol::key::Key;

use crate::cli::args::expiry::Expiry;
use crate::cli::args::{
    BucketCommand, Command, Common, ExpireArgs, Format, LeaseArgs, LeaseCommand, PersistArgs,
    PolicyArgs, RenewArgs, SiblingsArgs, SiblingsCommand,
};
use crate::cli::connection::{connect, context_of, key_error, named_key};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, key_command};
use crate::cli::requests::writes::{describe_acks, note_short};
use crate::cli::{typed, words};

/// Gives a key a new TTL or deadline.
pub(crate) async fn expire(
    common: &Common,
    args: &ExpireArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let expiry = args.at.map(Expiry::At).or(args.ttl.map(Expiry::After));
    let expiry = expiry.expect("the parser requires a TTL or a deadline");
    renew(common, &args.renew, Some(expiry), output).await
}

/// Removes the TTL of a key.
pub(crate) async fn persist(
    common: &Common,
    args: &PersistArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    renew(common, &args.renew, None, output).await
}

/// Names the deadline if a command has given a TTL of a month or more. `30M` is 30 months, and easily
/// typed for 30 minutes.
pub(super) fn note_long_ttl(command: &Command, output: &mut Output) {
    /// A month as the parser counts it.
    const MONTH: Duration = Duration::from_secs(2_630_016);
    let ttl = match command {
        Command::Put(args) => args.ttl,
        Command::Expire(args) => args.ttl,
        Command::Transact(args) => args.ttl,
        Command::Bucket(PolicyArgs { command: BucketCommand::Set(args) }) => args.ttl,
        Command::Siblings(SiblingsArgs { command: SiblingsCommand::Resolve(args) }) => args.ttl,
        Command::Lease(LeaseArgs { command: LeaseCommand::Acquire(args) }) => Some(args.ttl.ttl),
        Command::Lease(LeaseArgs { command: LeaseCommand::Renew { ttl, .. } }) => Some(ttl.ttl),
        _ => None,
    };
    if let Some(ttl) = ttl.filter(|ttl| *ttl >= MONTH) {
        let months = words::count(
            ttl.saturating_add(MONTH / 2).as_secs() / MONTH.as_secs(),
            "month",
            "months",
        );
        let at = words::time(Expiry::After(ttl).deadline());
        output.note(&format!("the TTL is about {months}: counted from now, it expires at {at}"));
    }
}

async fn renew(
    common: &Common,
    args: &RenewArgs,
    expiry: Option<Expiry>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = named_key(&args.key.bucket, args.key.encoding, args.key.key.as_encoded_bytes())?;
    let context = args.context.as_deref().map(context_of).transpose()?;
    // A node would delete the key, and a time in the past is more often a typing error.
    if let Some(expiry) = expiry.filter(|expiry| expiry.has_passed()) {
        return Err(CliError::usage(
            format!("{} is in the past", words::time(expiry.deadline())),
            format!("name a later time, or delete the key:\n{}", key_command("delete", &key, "")),
        ));
    }
    let client = connect(common).await?;
    let (request, effect) = match expiry {
        Some(Expiry::After(ttl)) => {
            (client.expire(&key, ttl), format!("expires in {}", words::format_duration(ttl)))
        }
        Some(Expiry::At(at)) => {
            let deadline = SystemTime::UNIX_EPOCH + Duration::from_millis(at);
            (client.expire_at(&key, deadline), format!("expires at {}", words::time(at)))
        }
        None => (client.persist(&key), "never expires".to_owned()),
    };
    let conditions = args.conditions.unwrap_or_default();
    let request = request
        .conditions(conditions)
        .context(context.unwrap_or_default())
        .consistency(args.read.read_level, args.level.with(args.options));
    let reply = request.reply().await.map_err(|error| failed(&key, error))?;
    let response = RenewResponse::from_reply(&reply);
    typed::note_short(reply.is_short() && reply.dot.is_none(), output);
    match response {
        RenewResponse::Renewed { replicas, fallbacks, needed, .. } => {
            output.print(match output.format {
                Format::Json => {
                    render::renewed_json(replicas, fallbacks, needed, response.is_short())
                }
                Format::Table => {
                    let acks = describe_acks(replicas, fallbacks, needed);
                    format!("{} {effect}: {acks}\n", output.paint.good("ok"))
                }
            });
            note_short(response.is_short(), output);
            Ok(Exit::Ok)
        }
        RenewResponse::NotFound if args.context.is_some() => Err(CliError::new(
            Exit::NotFound,
            format!("{key} has no value that the context covers"),
            "nothing was changed",
            format!("read it again: {}", key_command("get", &key, "-o json")),
        )),
        RenewResponse::NotFound => Err(CliError::new(
            Exit::NotFound,
            format!("{key} has no value"),
            "nothing was changed",
            format!("write it: {}", render::put_command(&key, "VALUE")),
        )
        .naming_bucket_of(&key)),
        RenewResponse::ConditionNotMet => Err(CliError::new(
            Exit::ConditionNotMet,
            format!("{key} {}", render::unmet_conditions(conditions)),
            "nothing was changed",
            format!("leave out --if, or see when it expires:\n{}", show_command(&key)),
        )),
        other => unreachable!("the client of this release has no {other:?}"),
    }
}

/// The error for a request without a result. A renewal has no operation ID, so the advice for other
/// writes, `--retry`, does not apply.
fn failed(key: &Key, error: RequestError) -> CliError {
    let is_unknown = error.may_have_applied();
    let mut failure = key_error(key, error);
    if is_unknown {
        failure.next =
            format!("repeat the command, or see when it expires:\n{}", show_command(key));
    }
    failure
}

/// The command that shows the deadlines of a key.
fn show_command(key: &Key) -> String {
    key_command("siblings show", key, "")
}
