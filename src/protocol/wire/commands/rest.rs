//! Continues a command whose result comes in several answers.
//!
//! Invariant: all requests for one result together are in proportion to its size.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{Command, CommandResult, ListCommand};
use crate::types::{DataType, Range};

/// The least number of members that a continued lookup asks for.
const LOOKUP_MEMBERS_MIN: usize = 16;

impl Command {
    /// Like [`Command::rest`], but a lookup names only twice as many members as the last answer
    /// had. Sending all remaining members for each answer would take quadratic time.
    ///
    /// The other members wait in `held_back` for the next call. While there are any, the command
    /// must be sent alone, because those after it would run too early.
    pub fn next_part(
        &self,
        result: &CommandResult,
        held_back: &mut VecDeque<Bytes>,
    ) -> Option<Command> {
        let (&Command::Lookup { data_type, ref members, contents }, CommandResult::Contents(found)) =
            (self, result)
        else {
            held_back.clear();
            return self.rest(result);
        };
        for unanswered in members.iter().skip(found.len()).rev() {
            held_back.push_front(unanswered.clone());
        }
        let count = (2 * found.len()).max(LOOKUP_MEMBERS_MIN).min(held_back.len());
        let members = held_back.drain(..count).collect();
        (count > 0).then_some(Command::Lookup { data_type, members, contents })
    }

    /// The command that gets the rest of an incomplete result. A long result comes in several
    /// answers, so that it holds up no other request.
    pub fn rest(&self, result: &CommandResult) -> Option<Command> {
        match (self, result) {
            (
                &Command::Lookup { data_type, ref members, contents },
                CommandResult::Contents(found),
            ) => {
                let members = members.get(found.len()..).filter(|rest| !rest.is_empty())?.to_vec();
                Some(Command::Lookup { data_type, members, contents })
            }
            (
                &Command::Scan { data_type, limit: None, contents, .. },
                CommandResult::Members { next, .. },
            ) => Some(Command::Scan { data_type, cursor: (*next)?, limit: None, contents }),
            (&Command::Fields { limit: None, contents }, CommandResult::Members { next, .. }) => {
                let data_type = DataType::Hash;
                Some(Command::Scan { data_type, cursor: (*next)?, limit: None, contents })
            }
            (Command::Range { range, reverse, .. }, CommandResult::Members { members, next }) => {
                let limit = Some((*next)?);
                let Some((name, content)) = members.last() else { return Some(self.clone()) };
                // Other clients' writes shift the ranks, so the next page begins after a member.
                let range =
                    if matches!(range, Range::Ranks(..)) { Range::ALL } else { range.clone() };
                let after = Some((content.score()?, name.clone()));
                Some(Command::Range { range, reverse: *reverse, after, skip: 0, limit })
            }
            (
                &Command::List(ListCommand::Range { start, stop, .. }),
                CommandResult::Members { next, .. },
            ) => Some(Command::List(ListCommand::Range { start, stop, from: Some((*next)?) })),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_lookup_answers_each_member_once_and_sends_it_at_most_three_times() {
        let all = Vec::from_iter((0..10_000).map(|it| Bytes::from(it.to_string())));
        let mut next = Some(Command::Lookup {
            data_type: DataType::Set,
            members: all.clone(),
            contents: false,
        });
        let mut held_back = VecDeque::new();
        let mut answered = Vec::new();
        let mut sent = 0;
        while let Some(command) = next {
            let page = command.weight().min(70);
            sent += command.weight();
            answered.extend(command.names().take(page).cloned());
            next = command.next_part(&CommandResult::Contents(vec![None; page]), &mut held_back);
        }
        assert_eq!(answered, all);
        assert!(sent <= 3 * all.len(), "{sent}");
    }
}
