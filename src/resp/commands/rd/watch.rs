//! `RD.WATCH`, which waits until a key has another version.
//!
//! Invariant: the client holds all state, so its next command can go to any node. Not here:
//! `WATCH`, which guards a transaction (`transaction`).

use data_encoding::BASE64URL_NOPAD;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Action, Operation, Request, Response, WAIT_MS_MAX, Watch, Watched};

use super::{InBucket, marked, value_shown};
use crate::parse::Arguments;
use crate::plan::confirm_if_watched;
use crate::reply::Reply;
use crate::step::{Options, Settings, Step, StepResult, number, refusal, syntax, text};

/// `RD.WATCH key [BUCKET name] [AFTER version] [FLOOR floor] [WAIT milliseconds]`
pub fn watch(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let command = InBucket::of("RD.WATCH", settings, arguments)?;
    let key = command.key(1)?;
    let mut watch = Watch::new(None, WAIT_MS_MAX);
    let mut options = Options::from(&command.arguments, 2);
    while let Some(option) = options.next() {
        let value = options.value()?;
        match option.as_str() {
            "AFTER" => watch.version = Some(text(value)?.parse().map_err(Reply::error)?),
            "FLOOR" => {
                let wrong = |_| Reply::error("the floor is not one that RD.WATCH has returned");
                watch.floor = BASE64URL_NOPAD.decode(value).map_err(wrong)?.into();
            }
            "WAIT" => watch.wait_ms = wait_ms(value)?,
            _ => return Err(syntax()),
        }
    }
    let reading = settings.reading();
    let operation = Operation::new(key.clone(), Action::Watch(watch))
        .with_level(reading.sent_level(), false)
        .with_options(reading.options());
    Ok(Step::Ask(
        Request::Operation(operation),
        Box::new(move |answer, settings| match answer {
            Response::Watched(watched) => match watched.changed.as_ref().map(|it| it.version) {
                Some(version) => confirm_if_watched(settings, &key, version, shown(watched)),
                None => Ok(Step::Done(shown(watched))),
            },
            other => Err(refusal(other)),
        }),
    ))
}

fn wait_ms(argument: &[u8]) -> Result<u32, Reply> {
    let wait_ms = u32::try_from(number(argument)?).ok().filter(|ms| *ms <= WAIT_MS_MAX);
    wait_ms.ok_or_else(|| Reply::error(format!("WAIT takes 0 to {WAIT_MS_MAX} milliseconds")))
}

fn shown(watched: Watched) -> Reply {
    let Some(state) = watched.changed else { return Reply::NullArray };
    let version = state.version.map_or(Reply::Null, |version| Reply::text(version.to_string()));
    let fields = [
        ("version", version),
        ("floor", Reply::text(BASE64URL_NOPAD.encode(&watched.floor))),
        (
            "type",
            Reply::text(if state.is_list {
                "list"
            } else {
                state.data_type.map_or("none", DataType::name)
            }),
        ),
        ("values", Reply::Array(state.into_reply().values.iter().map(value_shown).collect())),
    ];
    marked(fields, watched.is_short)
}
