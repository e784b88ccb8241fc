//! The state of scatter-gather questions: the partial answers that one driver has received so far.
//!
//! Not here: sending the questions (`drivers/gather.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_control::Severity;
use ringdove_core::shard::event::{Gathered, Origin};
use ringdove_core::shard::{merge_pages, merge_sorted_pages};
use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::units::until_caught_up;
use ringdove_protocol::wire::{
    Answer, ClusterAnswer, FailureReason, Finding, HintStats, LogStats, Question, RecoveryState,
    Response, SiblingInfo, SiblingList, Status, TypedKeyPage,
};

/// The questions for which one driver is gathering answers. Their number is bounded by the clients'
/// requests in flight.
#[derive(Debug, Default)]
pub(in crate::server) struct Gathers {
    last: u64,
    open: BTreeMap<u64, Gather>,
}

/// One question in flight.
#[derive(Debug)]
struct Gather {
    reply_to: Origin,
    deadline: Duration,
    /// The number of parts that are still missing.
    missing: usize,
    parts: Parts,
    /// The question for the control thread. It is asked after the shards, because it needs their
    /// answers.
    control_question: Option<Question>,
}

/// What the driver must do after a part has arrived.
#[derive(Debug)]
pub(in crate::server) enum NextStep {
    /// Wait, because other parts are still missing.
    Wait,
    /// Ask the control thread, and pass on the progress of the members that are catching up.
    Ask(Box<Question>, BTreeMap<MemberNumber, RecoveryState>),
    /// Reply, because the answer is complete or has failed.
    Finish(Option<FailureReason>),
}

/// The node-wide values that no single shard knows.
#[derive(Debug)]
pub(in crate::server) struct NodeSums<'a> {
    pub(in crate::server) hints: HintStats,
    pub(in crate::server) copied: u64,
    pub(in crate::server) log: LogStats,
    pub(in crate::server) ring: Option<&'a Ring>,
}

impl Gathers {
    /// Begins to gather an answer that has `missing` parts. Returns its ID.
    pub(in crate::server) fn begin(
        &mut self,
        reply_to: Origin,
        deadline: Duration,
        missing: usize,
        parts: Parts,
    ) -> u64 {
        self.last += 1;
        let control_question = match parts {
            Parts::Status { .. } => Some(Question::Status),
            Parts::Doctor { .. } => Some(Question::Doctor),
            Parts::Siblings { .. } | Parts::Keys { .. } => None,
        };
        self.open
            .insert(self.last, Gather { reply_to, deadline, missing, parts, control_question });
        self.last
    }

    /// Whether an answer can be given although `busy` shards were too busy to be asked.
    pub(in crate::server) fn tolerates_missing(&mut self, id: u64, busy: usize) -> bool {
        match self.open.get_mut(&id) {
            // Problems are reported even if some shards are too busy to add theirs.
            Some(Gather { parts: Parts::Doctor { .. }, missing, .. }) => *missing -= busy,
            _ if busy > 0 => return false,
            _ => {}
        }
        true
    }

    /// Adds a part that a shard or the control machine has sent.
    pub(in crate::server) fn add(&mut self, id: u64, message: Response) -> NextStep {
        let Some(gather) = self.open.get_mut(&id) else { return NextStep::Wait };
        gather.missing -= 1;
        match gather.parts.add(message) {
            Some(failure) => NextStep::Finish(Some(failure)),
            None => gather.advance(),
        }
    }

    /// Adds what a shard has counted.
    pub(in crate::server) fn add_shard_counts(&mut self, id: u64, part: Gathered) -> NextStep {
        let Some(gather) = self.open.get_mut(&id) else { return NextStep::Wait };
        gather.missing -= 1;
        gather.parts.add_shard_counts(part);
        gather.advance()
    }

    /// Removes a question, and returns where its reply goes and the parts that have arrived.
    pub(in crate::server) fn end(&mut self, id: u64) -> Option<(Origin, Parts)> {
        self.open.remove(&id).map(|gather| (gather.reply_to, gather.parts))
    }

    /// The deadline of the oldest question. Questions expire in the order in which they came.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.open.first_key_value().map(|(_, gather)| gather.deadline)
    }

    /// The ID of the oldest question, if its deadline has passed.
    pub(in crate::server) fn overdue(&self, now: Duration) -> Option<u64> {
        self.open.first_key_value().filter(|(_, gather)| gather.deadline <= now).map(|(id, _)| *id)
    }
}

impl Gather {
    fn advance(&mut self) -> NextStep {
        if self.missing > 0 {
            return NextStep::Wait;
        }
        let Some(question) = self.control_question.take() else { return NextStep::Finish(None) };
        self.missing = 1;
        NextStep::Ask(Box::new(question), self.parts.recovering())
    }
}

/// The kind of page that a client has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum PageForm {
    /// In token order, without the types of the keys.
    Plain,
    /// In token order.
    Typed,
    /// In byte order.
    Sorted,
}

/// The parts of an answer that have arrived.
#[derive(Debug)]
pub(in crate::server) enum Parts {
    /// Keys with siblings.
    Siblings { limit: u32, list: SiblingList, lines: BTreeSet<SiblingInfo> },
    /// Pages of keys.
    Keys { limit: u32, form: PageForm, pages: Vec<TypedKeyPage> },
    /// The status from the control machine, and the sums over the shards.
    Status { status: Option<Box<Status>>, sum: Gathered },
    /// Problems that the control thread finds, and members that are catching up.
    Doctor { findings: Option<Vec<Finding>>, sum: Gathered },
}

impl Parts {
    /// An empty list of keys with siblings.
    pub(in crate::server) fn siblings(limit: u32) -> Self {
        Parts::Siblings { limit, list: SiblingList::default(), lines: BTreeSet::new() }
    }

    /// No pages of keys yet.
    pub(in crate::server) fn keys(limit: u32, form: PageForm) -> Self {
        Parts::Keys { limit, form, pages: Vec::new() }
    }

    /// An empty status.
    pub(in crate::server) fn status() -> Self {
        Parts::Status { status: None, sum: Gathered::default() }
    }

    /// An empty list of problems.
    pub(in crate::server) fn doctor() -> Self {
        Parts::Doctor { findings: None, sum: Gathered::default() }
    }
}

impl Parts {
    /// Adds a part that a shard or the control machine has sent. Returns the failure if the part
    /// makes the whole answer fail.
    pub(in crate::server) fn add(&mut self, message: Response) -> Option<FailureReason> {
        match (message, self) {
            (Response::Answer(Answer::Siblings(part)), Parts::Siblings { list, lines, .. }) => {
                lines.extend(part.keys);
                list.more |= part.more;
                list.lacks_quorum |= part.lacks_quorum;
                list.missing.extend(part.missing);
                None
            }
            (Response::ClusterAnswer(ClusterAnswer::Keys(part)), Parts::Keys { pages, .. }) => {
                pages.push(part);
                None
            }
            (Response::Answer(Answer::Status(part)), Parts::Status { status, .. }) => {
                *status = Some(Box::new(part));
                None
            }
            (Response::Answer(Answer::Doctor(part)), Parts::Doctor { findings, .. }) => {
                *findings = Some(part);
                None
            }
            // Without a ring the shards count nothing, but the status can still say what the node
            // is waiting for.
            (Response::Failure(_), Parts::Status { .. } | Parts::Doctor { .. }) => None,
            (Response::Failure(failure), Parts::Siblings { .. } | Parts::Keys { .. }) => {
                Some(failure)
            }
            (other, _) => {
                log::error!("a {} cannot be part of an answer", other.kind());
                None
            }
        }
    }

    /// Adds what a shard has counted.
    pub(in crate::server) fn add_shard_counts(&mut self, part: Gathered) {
        if let Parts::Status { sum, .. } | Parts::Doctor { sum, .. } = self {
            sum.keys += part.keys;
            sum.bytes += part.bytes;
            sum.conflicts += part.conflicts;
            sum.hints += part.hints;
            for member in &part.missing {
                sum.recovering.entry(*member).or_default().is_missing = true;
            }
            sum.missing.extend(part.missing);
            for (member, more) in part.recovering {
                sum.recovering.entry(member).or_default().add(more);
            }
        }
    }

    fn recovering(&self) -> BTreeMap<MemberNumber, RecoveryState> {
        match self {
            Parts::Status { sum, .. } | Parts::Doctor { sum, .. } => sum.recovering.clone(),
            Parts::Siblings { .. } | Parts::Keys { .. } => BTreeMap::new(),
        }
    }

    /// Merges the parts into the final answer.
    pub(in crate::server) fn finish(self, node: NodeSums<'_>) -> Result<Response, FailureReason> {
        let answer = match self {
            Parts::Siblings { limit, mut list, lines } => {
                list.more |= lines.len() > limit as usize;
                list.keys = lines.into_iter().take(limit as usize).collect();
                list.missing.sort();
                list.missing.dedup();
                Answer::Siblings(list)
            }
            Parts::Keys { limit, form, pages } => {
                let merge = if form == PageForm::Sorted { merge_sorted_pages } else { merge_pages };
                let page = merge(pages, limit);
                if form != PageForm::Plain {
                    return Ok(Response::ClusterAnswer(ClusterAnswer::Keys(page)));
                }
                Answer::Keys(page.into())
            }
            Parts::Status { status: Some(mut status), sum } => {
                apply_counts(&mut status, sum, node);
                Answer::Status(*status)
            }
            Parts::Doctor { findings: Some(mut findings), sum } => {
                findings.extend(conflicts_not_final(&sum, node.ring));
                Answer::Doctor(findings)
            }
            Parts::Status { status: None, .. } | Parts::Doctor { findings: None, .. } => {
                return Err(FailureReason::ControlTimedOut);
            }
        };
        Ok(Response::Answer(answer))
    }
}

fn apply_counts(status: &mut Status, sum: Gathered, node: NodeSums<'_>) {
    let not_final = conflicts_not_final(&sum, node.ring);
    (status.keys, status.bytes) = (sum.keys, sum.bytes);
    status.conflicts = sum.conflicts;
    status.hints_pending = sum.hints;
    status.node_hints = node.hints;
    status.node_copied = node.copied;
    // The control thread has counted the key files.
    status.node_log = LogStats { bytes: node.log.bytes + status.node_log.bytes, ..node.log };
    status.missing.extend(sum.missing.into_iter().map(|member| name_of(node.ring, member)));
    status.missing.sort();
    status.missing.dedup();
    if sum.conflicts > 0 {
        let keys = counted(sum.conflicts, "key has", "keys have");
        status
            .sentences
            .push(format!("{keys} conflicting values. To list them: `ringdove siblings list`."));
    }
    status.sentences.extend(not_final.map(|finding| finding.what));
    if sum.hints > 0 {
        let hints = counted(sum.hints, "hint waits", "hints wait");
        status.sentences.push(format!("{hints} for delivery."));
    }
}

/// Names the members that may lack writes, if there are any. Two replicas that have different values
/// of a key count no conflict until one has got the value of the other.
fn conflicts_not_final(sum: &Gathered, ring: Option<&Ring>) -> Option<Finding> {
    let behind =
        sum.recovering.iter().filter(|(_, it)| it.is_catching_up() || it.copy.may_be_behind);
    let mut members = Vec::from_iter(behind.map(|(member, _)| name_of(ring, *member)));
    members.sort();
    (!members.is_empty()).then(|| Finding {
        grade: Severity::Note.name().to_owned(),
        code: "conflicts-not-final".to_owned(),
        what: ringdove_protocol::wire::not_final_sentence(&until_caught_up(&members)),
        since_ms: None,
        members,
        next: String::new(),
    })
}

fn name_of(ring: Option<&Ring>, member: MemberNumber) -> String {
    match ring.and_then(|ring| Some((ring, ring.member(member)?))) {
        Some((ring, known)) if ring.is_reborn(known) => {
            format!("the former {}", known.name)
        }
        Some((_, known)) => known.name.clone(),
        None => format!("member {member}"),
    }
}

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
