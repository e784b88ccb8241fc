//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`. A watched transaction is a serial operation,
//! and so needs a majority of its key's replicas.
//!
//! Not here: queueing the commands (`multi`), and running them (`plan::batch`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::wire::{Command, CommandResult};

use super::atomicity::{FindKeys, check_transaction};
use crate::multi::Transaction;
use crate::parse::Arguments;
use crate::plan::{Batch, Call, Handlers, fetch_calls};
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, Watch, use_serial_bucket};

/// The most keys that a connection watches in a serial bucket.
const WATCHED_MAX: usize = 4_096;

/// `MULTI`
pub fn multi(settings: &mut Settings, _: &Arguments) -> StepResult {
    if settings.transaction.is_some() {
        return Err(Reply::error("MULTI calls can not be nested"));
    }
    settings.transaction = Some(Transaction::default());
    Ok(Step::Done(Reply::OK))
}

/// `EXEC`
pub fn exec(settings: &mut Settings, handlers: Handlers, find_keys: FindKeys) -> StepResult {
    let transaction =
        settings.transaction.take().ok_or_else(|| Reply::error("EXEC without MULTI"))?;
    let watch = settings.watch.take();
    let commands = transaction.into_commands()?;
    // A watched transaction has a stricter rule of its own, which no setting lifts.
    if watch.is_none() {
        check_transaction(settings, &commands, find_keys)?;
    }
    let batch = Batch::new(commands, handlers, true);
    match watch {
        None => batch.advance(settings),
        Some(Watch::Keys(watched)) => batch.advance_if(watched, settings),
        Some(Watch::Changed) => Ok(Step::Done(Reply::NullArray)),
        Some(Watch::Failed | Watch::Lost) => Err(Reply::Error(
            "EXECABORT Transaction discarded because WATCH has failed.".to_owned(),
        )),
    }
}

/// `DISCARD`
pub fn discard(settings: &mut Settings, _: &Arguments) -> StepResult {
    settings.transaction.take().ok_or_else(|| Reply::error("DISCARD without MULTI"))?;
    settings.watch = None;
    Ok(Step::Done(Reply::OK))
}

/// `WATCH key [key ...]`
pub fn watch(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if settings.transaction.is_some() {
        return Err(Reply::error("WATCH inside MULTI is not allowed"));
    }
    // A client that has sent its transaction along must not have it run unguarded after an error.
    let (mut watched, is_lost) = match settings.watch.take() {
        Some(Watch::Changed) => {
            settings.watch = Some(Watch::Changed);
            return Ok(Step::Done(Reply::OK));
        }
        Some(Watch::Keys(watched)) => (watched, false),
        before => (BTreeMap::new(), matches!(before, Some(Watch::Lost))),
    };
    settings.watch = Some(if is_lost || !watched.is_empty() { Watch::Lost } else { Watch::Failed });
    let mut new =
        arguments[1..].iter().map(|it| settings.key(it)).collect::<Result<BTreeSet<_>, _>>()?;
    new.retain(|key| !watched.contains_key(key));
    let count = watched.len() + new.len();
    let is_in_bucket = watched.keys().next().is_none_or(|it| it.bucket() == settings.bucket);
    if is_lost {
        return Err(Reply::error("an earlier WATCH has failed; send UNWATCH, and begin again"));
    }
    if count > 1 && !is_in_bucket {
        return Err(Reply::error(
            "WATCH of keys in several databases is not supported: a transaction is atomic in one bucket",
        ));
    }
    if count > 1 && !settings.is_serial() {
        return Err(Reply::error(format!(
            "WATCH of several keys is not supported: other keys may have other replicas; keep what \
             must change together in one hash, or {}",
            use_serial_bucket(settings)
        )));
    }
    if count > WATCHED_MAX {
        return Err(Reply::error(format!("a connection can watch at most {WATCHED_MAX} keys")));
    }
    let calls = new.iter().map(|key| Call::standard(key.clone(), Command::Version)).collect();
    fetch_calls(settings, calls, move |results, settings| {
        for (key, result) in new.into_iter().zip(results) {
            let CommandResult::Version(version) = result else { return Err(Reply::misfit()) };
            watched.insert(key, version);
        }
        settings.watch = Some(Watch::Keys(watched));
        Ok(Step::Done(Reply::OK))
    })
}

/// `UNWATCH`
pub fn unwatch(settings: &mut Settings, _: &Arguments) -> StepResult {
    settings.watch = None;
    Ok(Step::Done(Reply::OK))
}
