//! The last resort of a request that is local and available: a replica in another zone.
//!
//! That replica is asked at level one, because it cannot meet the level of this zone anyway.
//!
//! Invariant: the client gets such an answer as a short one, in which no node counts.

use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::Results;
use ringdove_protocol::wire::{Action, GetReply, Level, PutReply, Request, Response, Watched};

/// The request as a replica in another zone gets it.
pub(super) fn request_for_other_zone(mut request: Request) -> Request {
    match &mut request {
        Request::Put(write) => write.put.level = Level::One,
        Request::Get(read) => read.get.level = Level::One,
        Request::Operation(operation) => {
            operation.level = Level::One;
            match &mut operation.action {
                Action::Renew(renew) => renew.read = Level::One,
                Action::Commands(commands) => commands.read = Level::One,
                Action::Watch(_) => {}
            }
        }
        Request::Question(_) | Request::Cluster(_) => {
            unreachable!("only requests about a key are forwarded")
        }
    }
    let options = request.options().with_local(false).with_routed(false);
    request.with_options(options)
}

/// The answer of a replica in another zone as the client gets it. `needed` is what the level needs
/// in this zone.
pub(super) fn answer_from_other_zone(answer: Response, needed: u8) -> Response {
    if !holds(Rule::ShortIsSaid) {
        return answer;
    }
    match answer {
        Response::PutReply(reply) => {
            Response::PutReply(PutReply { owners: 0, fallbacks: 0, needed, ..reply })
        }
        Response::GetReply(reply) => Response::GetReply(GetReply { answered: 0, needed, ..reply }),
        Response::Results(results) => Response::Results(Results { is_short: true, ..results }),
        Response::Watched(watched) => Response::Watched(Watched { is_short: true, ..watched }),
        Response::Answer(_)
        | Response::Policies(_)
        | Response::ClusterAnswer(_)
        | Response::Failure(_) => answer,
    }
}
