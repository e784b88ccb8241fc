//! `status`: shows the health of the cluster, or waits until it is healthy.

use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::wire::{
    Answer, ClusterHealth, KeyCacheInfo, PlacementInfo, Question, Status,
};

use crate::cli::args::{Common, Format, StatusArgs};
use crate::cli::connection::connect_as_observer;
use crate::cli::connection::fallback::minority_note;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::ring_change::progress_lines::ProgressLines;

/// The interval at which endpoints are asked while `status` waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// All that `status` shows.
struct Report {
    status: Status,
    placement: Option<PlacementInfo>,
    key_cache: Option<KeyCacheInfo>,
    history_bytes: Option<u64>,
}

/// Shows the health of the cluster.
pub(crate) async fn status(
    common: &Common,
    args: &StatusArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let Report { status, placement, key_cache, history_bytes } = match args.wait {
        Some(wait) => wait_for_health(common, Instant::now() + wait, output).await?,
        None => ask_status(common).await?,
    };
    let details = render::StatusDetails { placement: placement.as_ref(), key_cache, history_bytes };
    output.advise(&match output.format {
        Format::Table => render::status_text(&status, details, output.width, output.paint),
        Format::Json => render::status_json(&status, details),
    });
    if let Some(note) = minority_note(common, &status) {
        output.note(&note);
    }
    let degraded = (args.check || args.wait.is_some()) && !is_healthy(&status);
    Ok(if degraded { Exit::Degraded } else { Exit::Ok })
}

/// Polls one endpoint after the other until each has reported the same healthy cluster, or until
/// the deadline. Returns the last answer.
async fn wait_for_health(
    common: &Common,
    until: Instant,
    output: &mut Output,
) -> Result<Report, CliError> {
    let mut lines = ProgressLines::new();
    let mut left = common.endpoint.iter();
    let mut first: Option<(&String, String)> = None;
    let mut next = left.next();
    loop {
        let endpoint = next.into_iter().cloned().collect();
        let one = Common { endpoint, ..common.clone() };
        let mut answer = ask_status(&one).await;
        if let (Ok(Report { status, .. }), Some((other, cluster)), Some(asked)) =
            (&mut answer, &first, next)
            && !status.cluster_id.is_empty()
            && status.cluster_id != *cluster
        {
            mark_split_clusters(status, other, asked);
        }
        match &answer {
            Ok(Report { status, .. })
                if is_healthy(status)
                    && (is_settled(status) && !awaits_switch(&one).await
                        || Instant::now() >= until) =>
            {
                let cluster = status.cluster_id.clone();
                first = first.or_else(|| next.map(|asked| (asked, cluster)));
                next = left.next();
                if next.is_none() {
                    return answer;
                }
                continue;
            }
            Ok(_) | Err(_) if Instant::now() >= until => return answer,
            // One of two clusters may still join the other, so start again at the first endpoint.
            Ok(Report { status, .. })
                if first.as_ref().is_some_and(|(_, id)| *id != status.cluster_id) =>
            {
                left = common.endpoint.iter();
                (first, next) = (None, left.next());
            }
            Ok(_) | Err(_) => {}
        }
        if let Ok(report) = &answer
            && lines.take_turn()
        {
            ProgressLines::print(report.placement.as_ref(), output);
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

fn is_healthy(status: &Status) -> bool {
    ClusterHealth::of(status) == Some(ClusterHealth::Healthy)
}

/// Whether waiting longer would not improve the report. Just after founding, a member can be up
/// before its connections are open, and its keys would then be missing from the counts.
fn is_settled(status: &Status) -> bool {
    status.missing.is_empty() && !is_catching_up(status)
}

/// Whether all members are upgraded, and the cluster is about to switch to their protocol. Until then it
/// refuses the new features.
async fn awaits_switch(common: &Common) -> bool {
    let Ok(client) = connect_as_observer(common).await else { return true };
    let Ok(Answer::Doctor(findings)) = client.ask(Question::Doctor).await else { return false };
    let has = |code| findings.iter().any(|finding| finding.code == code);
    has("switch-waits") && !has("older-release") && !has("protocol-held")
}

/// Whether a replica that was added or restored is still catching up, so that the cluster could not
/// survive the loss of a member.
fn is_catching_up(status: &Status) -> bool {
    let could_do_without = status.members >= 3 && status.copies >= 3;
    could_do_without && status.survives == 0 && !status.moves.is_empty()
}

/// Reports endpoints of different clusters as degraded, however healthy each cluster is.
fn mark_split_clusters(status: &mut Status, other: &str, asked: &str) {
    ClusterHealth::Degraded.name().clone_into(&mut status.health);
    let sentence = format!("Degraded: {other} and {asked} belong to different clusters.");
    status.sentences.insert(0, sentence);
}

async fn ask_status(common: &Common) -> Result<Report, CliError> {
    let client = connect_as_observer(common).await?;
    Ok(Report {
        status: client.status().await?,
        placement: client.placement().await?,
        key_cache: client.key_cache().await?,
        history_bytes: client.history_bytes().await?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healthy_cluster_is_awaited_until_it_can_do_without_another_member() {
        let moves = vec!["n4 is catching up".to_owned()];
        let status = Status { members: 3, copies: 3, survives: 0, moves, ..Status::default() };
        assert!(is_catching_up(&status) && !is_settled(&status));
        let caught_up = Status { survives: 1, ..status.clone() };
        assert!(is_settled(&caught_up));
        assert!(!is_settled(&Status { missing: vec!["bob".to_owned()], ..caught_up }));
        assert!(!is_catching_up(&Status { survives: 1, ..status.clone() }));
        assert!(!is_catching_up(&Status { members: 2, ..status.clone() }), "it never could");
        assert!(!is_catching_up(&Status { moves: Vec::new(), ..status }), "nothing will change");
    }
}
