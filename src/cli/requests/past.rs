//! What the commands share about history: its errors, snapshots as the results of ordinary reads, and
//! the ancestors of siblings.

use ringdove_client::{GetResponse, RequestError, Snapshot};
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::shell::Command;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Ancestry, CommandError, HistoryError, KeyState, Level, PastMember};

use crate::cli::connection::Client;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::history_problem;

/// The reason, if the history of a key could not serve a request.
pub(in crate::cli) fn history_error(error: &RequestError) -> Option<HistoryError> {
    match error {
        RequestError::Command(CommandError::History(error)) => Some(*error),
        _ => None,
    }
}

/// The error of a request about the history of a bucket. No option lets it go on without a majority.
pub(in crate::cli) fn past_error(bucket: &str, error: RequestError) -> CliError {
    let Some(reason) = history_error(&error) else { return error.into() };
    let (detail, next) = match reason {
        HistoryError::NotKept => (
            "no_history",
            format!(
                "to keep it from now on:\n\
                 {}",
                Command::new("bucket set").argument(bucket).flags("--history 7d")
            ),
        ),
        HistoryError::Preparing => (
            "history_not_ready",
            "try again soon; `ringdove doctor` shows what it waits for".to_owned(),
        ),
        HistoryError::Outside { .. } | HistoryError::Purged { .. } => {
            ("outside_history", "choose a time that the history has".to_owned())
        }
        _ => return error.into(),
    };
    let mut failure =
        CliError::new(Exit::Refused, history_problem(bucket, reason), "nothing was changed", next);
    failure.detail = Some(detail.to_owned());
    failure
}

/// Fails unless a bucket can be read at a time, also if it has no keys. It returns once the clocks
/// of all nodes have passed that time.
pub(in crate::cli) async fn check_readable(
    client: &Client,
    bucket: &str,
    time_ms: u64,
) -> Result<(), CliError> {
    // Any key will do, and this one is unlikely to be large.
    match client.history(&Key::new(bucket, b"\0")?).at(time_ms).await {
        Err(error) if !matches!(history_error(&error), Some(HistoryError::Purged { .. })) => {
            Err(past_error(bucket, error))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The plain values of a snapshot, unless it has none, and its counter and collections.
pub(in crate::cli) fn contents(
    key: &Key,
    Snapshot { values, members, .. }: Snapshot,
) -> (Option<GetResponse>, Vec<TypedValue>) {
    let of_type = |data_type: DataType| {
        let mut all = Vec::from_iter(members.iter().filter(|it| it.data_type == data_type));
        all.sort_unstable_by_key(|it| &it.name);
        let deadlines: Option<Vec<u64>> = all.iter().map(|it| it.expires_at).collect();
        let members = Vec::from_iter(
            all.iter().map(|PastMember { name, content, .. }| (name.clone(), content.clone())),
        );
        let expires_at = deadlines.into_iter().flatten().max();
        (!members.is_empty()).then_some(TypedValue::new(data_type, members, expires_at))
    };
    let typed = TypedValue::assembled(key, DataType::ALL.into_iter().filter_map(of_type).collect());
    let mut state = KeyState::ABSENT;
    state.values = values;
    (Some(GetResponse::from(state.into_reply())).filter(|it| !it.is_missing()), typed)
}

/// The ancestry of a key's siblings; `None` if it has none, or if its bucket keeps no history.
pub(in crate::cli) async fn ancestry(
    client: &Client,
    key: &Key,
) -> Result<Option<Ancestry>, RequestError> {
    let history = client.history(key).available();
    // A read at a higher level would repair the copies that `explain` is about, in any bucket.
    match history.clone().level(Level::One).previews(0).versions(None, 1).await {
        Err(error) if history_error(&error) == Some(HistoryError::NotKept) => {
            return Ok(None);
        }
        asked => asked?,
    };
    Ok(Some(history.level(Level::Quorum).ancestry().await?).filter(|it| it.siblings.len() > 1))
}

/// The ancestry for a command that is useful without it. A failure becomes a note.
pub(in crate::cli) async fn shown_ancestry(
    client: &Client,
    key: &Key,
    output: &mut Output,
) -> Option<Ancestry> {
    ancestry(client, key).await.unwrap_or_else(|error| {
        // Without a replica it is not even known whether the bucket keeps history.
        if !error.retryable() {
            output.note(&format!("the common ancestor is not shown: {}", error.problem()));
        }
        None
    })
}

/// Whether an ancestry is that of the values which a read has shown.
pub(in crate::cli) fn is_of(ancestry: &Ancestry, got: &GetResponse) -> bool {
    got.values.len() == ancestry.siblings.len()
        && ancestry.siblings.iter().all(|it| got.values.iter().any(|(dot, _)| *dot == it.dot))
}
