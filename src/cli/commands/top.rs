//! `top`: shows the hottest keys of the cluster, and its slowest recent requests.

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{ActivityQuery, ClusterAnswer, ClusterRequest, Request, Response};

use crate::cli::args::{Common, Format, TopArgs};
use crate::cli::connection::{connect, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;

/// Asks all nodes what their clients do.
pub(crate) async fn top(
    common: &Common,
    args: &TopArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(bucket) = &args.bucket {
        Key::new(bucket, b"k")?;
    }
    let client = connect(common).await?;
    let request = ClusterRequest::Activity(ActivityQuery::Top { bucket: args.bucket.clone() });
    let Response::ClusterAnswer(ClusterAnswer::Activity(mut activity)) =
        client.execute(Request::Cluster(request)).await?
    else {
        return Err(wrong_answer());
    };
    activity.rank(args.most as usize);
    output.print(match output.format {
        Format::Table => render::top_text(&activity, output.paint),
        Format::Json => render::top_json(&activity),
    });
    Ok(Exit::Ok)
}
