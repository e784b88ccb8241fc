//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`. A watched transaction is a serial operation,
//! and so needs a majority of its key's replicas.
//!
//! Not here: queueing the commands (`multi`), and running them (`plan::batch`).

use crate::resp::multi::Transaction;
use crate::resp::parse::Arguments;
use crate::resp::plan::{Batch, Handlers, fetch};
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, Step, StepResult, Watch};
use crate::wire::{Command, CommandResult};

/// `MULTI`
pub fn multi(settings: &mut Settings, _: &Arguments) -> StepResult {
    if settings.transaction.is_some() {
        return Err(Reply::error("MULTI calls can not be nested"));
    }
    settings.transaction = Some(Transaction::default());
    Ok(Step::Done(Reply::OK))
}

/// `EXEC`
pub fn exec(settings: &mut Settings, handlers: Handlers) -> StepResult {
    let transaction =
        settings.transaction.take().ok_or_else(|| Reply::error("EXEC without MULTI"))?;
    let watch = settings.watch.take();
    let batch = Batch::new(transaction.into_commands()?, handlers, true);
    match watch {
        None => batch.advance(settings),
        Some(Watch::Key(key, version)) => batch.advance_if(key, version, settings),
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

/// `WATCH key`
pub fn watch(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if settings.transaction.is_some() {
        return Err(Reply::error("WATCH inside MULTI is not allowed"));
    }
    // A client that has sent its transaction along must not have it run unguarded after an error.
    let has_watched = matches!(settings.watch, Some(Watch::Key(..) | Watch::Lost));
    let before = settings.watch.replace(if has_watched { Watch::Lost } else { Watch::Failed });
    let key = settings.key(&arguments[1])?;
    let is_same = matches!(&before, Some(Watch::Key(watched, _)) if *watched == key);
    if has_watched && !is_same || arguments[2..].iter().any(|other| *other != arguments[1]) {
        return Err(Reply::error(
            "WATCH of several keys is not supported: other keys have other replicas; keep what \
             must change together in one hash",
        ));
    }
    if is_same {
        settings.watch = before;
        return Ok(Step::Done(Reply::OK));
    }
    fetch(settings, &key.clone(), vec![Command::Version], |results, settings| {
        let [CommandResult::Version(version)] = results[..] else { return Err(Reply::misfit()) };
        settings.watch = Some(Watch::Key(key, version));
        Ok(Step::Done(Reply::OK))
    })
}

/// `UNWATCH`
pub fn unwatch(settings: &mut Settings, _: &Arguments) -> StepResult {
    settings.watch = None;
    Ok(Step::Done(Reply::OK))
}
