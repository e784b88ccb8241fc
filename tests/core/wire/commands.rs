//! The commands on counters and collections, their results and their write batches: random
//! instances, and what is refused.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::Union;
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet};
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::types::DataType::{self, Hash, Set, SortedSet};
use ringdove_protocol::types::{
    Amount, Bound, Content, Decimal, MEMBER_BYTES_MAX, Range, Score, Subkey,
};
use ringdove_protocol::wire::{
    Action, Ballot, COMMANDS_BYTES_MAX, Command, CommandResult, Commands, Conditions, Expiry,
    FailureReason, Get, Increment, Level, Mark, Member, Operation, Payload, Receipt, Request,
    Response, Results, RivalCheck, ScoreConditions, SeenSubtotal, WriteBatch,
};

use super::random::{bytes, delta, dot, key, level, set, value};
use super::samples::{COMMAND_ERRORS, contributions, description, framed};
use super::{Spoken, read};

fn score() -> impl Strategy<Value = Score> {
    let any_double = any::<u64>().prop_map(|bits| Score::new(f64::from_bits(bits)));
    prop_oneof![
        any_double.prop_map(Option::unwrap_or_default),
        select(vec![Score::MIN, Score::MAX])
    ]
}

fn decimal() -> impl Strategy<Value = Decimal> {
    "-?[0-9]{1,19}[.][0-9]{0,17}".prop_map(|it| Decimal::parse(it.as_bytes()).expect("a decimal"))
}

fn content() -> impl Strategy<Value = Content> {
    prop_oneof![bytes(40).prop_map(Content::Bytes), score().prop_map(Content::Score)]
}

fn members(content: impl Strategy<Value = Content>) -> impl Strategy<Value = Vec<Member>> {
    vec((bytes(20), content), 0..5)
}

fn receipt() -> impl Strategy<Value = Box<Receipt>> {
    let total = prop_oneof![decimal().prop_map(Amount::Decimal), score().prop_map(Amount::Score)];
    let subtotal = (dot(), any::<u64>(), total).prop_map(|(id, counter, total)| SeenSubtotal {
        floor_counter: counter / 2,
        id,
        counter,
        total,
    });
    (select(DataType::ALL.to_vec()), any::<(u64, Option<u64>)>(), bytes(400), vec(subtotal, 0..20))
        .prop_map(|(data_type, (cursor, next), context, subtotals)| {
            Box::new(Receipt { data_type, cursor, next, context, runs: subtotals })
        })
}

fn expiry() -> impl Strategy<Value = Expiry> {
    any::<u64>().prop_flat_map(|ms| {
        select(vec![Expiry::Kept, Expiry::Never, Expiry::In(ms), Expiry::At(ms)])
    })
}

fn score_conditions() -> impl Strategy<Value = ScoreConditions> {
    any::<[bool; 4]>().prop_map(|[absent, present, greater, less]| ScoreConditions {
        absent,
        present,
        greater,
        less,
    })
}

fn range() -> impl Strategy<Value = Range> {
    fn bound<T: Clone + std::fmt::Debug>(
        at: impl Strategy<Value = T>,
    ) -> impl Strategy<Value = Bound<T>> {
        (at, 0..4_usize).prop_map(|(at, form)| {
            [Bound::Lowest, Bound::Included(at.clone()), Bound::Excluded(at), Bound::Highest][form]
                .clone()
        })
    }
    prop_oneof![
        any::<[i64; 2]>().prop_map(|[first, last]| Range::Ranks(first, last)),
        (bound(score()), bound(score())).prop_map(|(min, max)| Range::Scores(min, max)),
        (bound(bytes(20)), bound(bytes(20))).prop_map(|(min, max)| Range::Names(min, max)),
    ]
}

fn collection() -> impl Strategy<Value = DataType> {
    select(vec![Hash, Set, SortedSet])
}

fn write() -> impl Strategy<Value = Command> {
    let number = || {
        prop_oneof![
            any::<i64>().prop_map(Increment::Integer),
            decimal().prop_map(Increment::Decimal)
        ]
    };
    let data_type = SortedSet;
    Union::new([
        Just(Command::Delete).boxed(),
        (expiry(), any::<[bool; 4]>())
            .prop_map(|(expiry, [without_ttl, with_ttl, later, earlier])| Command::Expire {
                expiry,
                conditions: Conditions { without_ttl, with_ttl, later, earlier },
            })
            .boxed(),
        (bytes(40), expiry(), any::<bool>())
            .prop_map(|(value, expiry, get)| Command::Set { value, expiry, get })
            .boxed(),
        number().prop_map(|by| Command::increment(DataType::String, Bytes::new(), by)).boxed(),
        (bytes(20), number()).prop_map(|(field, by)| Command::increment(Hash, field, by)).boxed(),
        (bytes(20), score().prop_map(Increment::Score), score_conditions())
            .prop_map(move |(member, by, conditions)| Command::Increment {
                data_type,
                member,
                by,
                conditions,
            })
            .boxed(),
        members(bytes(40).prop_map(Content::Bytes)).prop_map(|it| Command::put(Hash, it)).boxed(),
        members(Just(Content::EMPTY)).prop_map(|it| Command::put(Set, it)).boxed(),
        (members(score().prop_map(Content::Score)), score_conditions())
            .prop_map(move |(members, conditions)| Command::Put {
                data_type,
                members,
                conditions,
                beside: false,
            })
            .boxed(),
        (collection(), vec(bytes(20), 0..5))
            .prop_map(|(data_type, members)| Command::Remove { data_type, members })
            .boxed(),
        range().prop_map(|range| Command::RemoveRange { range }).boxed(),
        receipt().prop_map(|receipt| Command::DeleteSeen { receipt }).boxed(),
        members(Just(Content::EMPTY)).prop_map(|it| Command::put_beside(Set, it)).boxed(),
    ])
}

fn query() -> impl Strategy<Value = Command> {
    let after = option::of((score(), bytes(20)));
    Union::new([
        Just(Command::Describe).boxed(),
        (select(DataType::ALL.to_vec()), any::<u64>())
            .prop_map(|(data_type, cursor)| Command::Snapshot { data_type, cursor })
            .boxed(),
        expiry().prop_map(|expiry| Command::Get { expiry }).boxed(),
        (collection(), vec(bytes(20), 0..5), any::<bool>())
            .prop_map(|(data_type, members, contents)| Command::Lookup {
                data_type,
                members,
                contents,
            })
            .boxed(),
        collection().prop_map(|data_type| Command::Count { data_type }).boxed(),
        (collection(), any::<(u64, Option<u32>, bool)>())
            .prop_map(|(data_type, (cursor, limit, contents))| Command::Scan {
                data_type,
                cursor,
                limit,
                contents,
            })
            .boxed(),
        (collection(), any::<(u64, bool, bool)>())
            .prop_map(|(data_type, (count, distinct, contents))| Command::Sample {
                data_type,
                count,
                distinct,
                contents,
            })
            .boxed(),
        (bytes(20), any::<bool>())
            .prop_map(|(member, reverse)| Command::Rank { member, reverse })
            .boxed(),
        (range(), after, any::<(bool, u64, Option<u64>)>())
            .prop_map(|(range, after, (reverse, skip, limit))| Command::Range {
                range,
                reverse,
                after,
                skip,
                limit,
            })
            .boxed(),
        range().prop_map(|range| Command::CountRange { range }).boxed(),
        (collection(), bytes(20))
            .prop_map(|(data_type, member)| Command::Explain { data_type, member })
            .boxed(),
    ])
}

pub fn commands() -> impl Strategy<Value = Commands> {
    let all = vec(prop_oneof![write(), query()], 1..6);
    (all, level(), "[a-z]{0,20}", option::of(1..=u64::MAX)).prop_map(
        |(all, read, writer, ttl_ms)| {
            let mut commands = Commands::new(all, read, writer);
            commands.default_ttl_ms = ttl_ms;
            commands
        },
    )
}

fn result() -> impl Strategy<Value = CommandResult> {
    let about = (select(DataType::ALL.to_vec()), any::<(u64, bool, Option<u64>)>()).prop_map(
        |(data_type, rest)| {
            let mut about = description();
            about.data_type = data_type;
            (about.members, about.is_counter, about.expires_at) = rest;
            about
        },
    );
    let amount = || {
        option::of(prop_oneof![
            decimal().prop_map(Amount::Decimal),
            score().prop_map(Amount::Score)
        ])
    };
    let contribution = (dot(), ".{0,20}", any::<u64>(), option::of(content()), amount(), amount())
        .prop_map(|fields| {
            let mut it = contributions().remove(0);
            (it.dot, it.writer, it.written_at, it.value, it.added, it.inherited) = fields;
            it
        });
    prop_oneof![
        option::of(about).prop_map(CommandResult::Description),
        any::<u64>().prop_map(CommandResult::Count),
        any::<[u64; 2]>().prop_map(|[added, changed]| CommandResult::Written { added, changed }),
        option::of(content()).prop_map(CommandResult::Content),
        vec(option::of(content()), 0..5).prop_map(CommandResult::Contents),
        (members(content()), any::<Option<u64>>())
            .prop_map(|(members, next)| CommandResult::Members { members, next }),
        option::of((any::<u64>(), score())).prop_map(CommandResult::Rank),
        (members(content()), receipt())
            .prop_map(|(members, receipt)| CommandResult::Snapshot { members, receipt }),
        vec(contribution, 0..4).prop_map(CommandResult::Contributions),
        select(COMMAND_ERRORS.to_vec()).prop_map(CommandResult::Error),
    ]
}

/// A key, or one of its subkeys of any form.
fn stored_key(parent: Key) -> impl Strategy<Value = Key> {
    (collection(), bytes(20), dot(), 0..5_usize).prop_map(
        move |(data_type, member, subtotal, form)| {
            let subkeys = [
                Subkey::ttl_record(),
                Subkey::member(data_type, &member),
                Subkey::member(Hash, &member).with_subtotal(subtotal),
                Subkey::member(DataType::String, b"").with_subtotal(subtotal),
            ];
            subkeys.get(form).map_or(parent.clone(), |subkey| subkey.key(&parent))
        },
    )
}

fn write_batch() -> impl Strategy<Value = WriteBatch> {
    let deltas = key()
        .prop_flat_map(|key| (Just(key.clone()), vec((stored_key(key), delta(value())), 1..4)));
    let check = prop::sample::select(
        &[RivalCheck::None, RivalCheck::Additions, RivalCheck::Removals, RivalCheck::All][..],
    );
    (deltas, any::<(Option<u16>, bool)>(), set(), option::of(0..1u64 << 62), check).prop_map(
        |((key, deltas), (owed_to, local), needs, turn, check)| WriteBatch {
            rival_check: if owed_to.is_none() && turn.is_none() { check } else { RivalCheck::None },
            overwrites: false,
            turn: turn.filter(|_| owed_to.is_none()),
            key,
            owed_to: owed_to.map(MemberNumber),
            local,
            needs,
            deltas,
        },
    )
}

proptest! {
    #[test]
    fn results_come_back(results in vec(result(), 0..6), wrote: bool, is_short: bool) {
        let mut results = Results::new(results, wrote);
        results.is_short = is_short;
        let sent = Spoken::of(framed(Response::Results(results)));
        prop_assert_eq!(read(&sent.encode()), Ok(Some(sent)));
    }

    #[test]
    fn a_mark_comes_back(batch in write_batch(), claim in dot(), number: u64, is_proposal: bool) {
        let (turn, ballot) = (batch.turn.unwrap_or(1), Ballot { number, claim });
        let mark = Mark { turn, ballot, key: batch.key, decision: is_proposal.then_some(batch.deltas) };
        prop_assert_eq!(Mark::decode(&mark.encode()), Ok(mark));
    }

    #[test]
    fn a_write_batch_comes_back(batch in write_batch()) {
        let sent = Spoken::of(framed(Payload::WriteBatch(batch)));
        prop_assert_eq!(read(&sent.encode()), Ok(Some(sent)));
    }
}

fn cart() -> Key {
    Key::new("cart", b"ann").expect("a key")
}

fn operation(key: Key, commands: Vec<Command>) -> Spoken {
    let action = Action::Commands(Commands::new(commands, Level::One, ""));
    Spoken::of(framed(Request::Operation(Operation::new(key, action))))
}

fn assert_refused(sent: &Spoken) {
    let read = read(&sent.encode());
    assert!(read.as_ref().is_err_and(|error| error.is_about_body()), "{read:?}");
}

#[test]
fn a_command_that_its_type_does_not_have_is_refused() {
    let (tea, one) = (|| Bytes::from("tea"), Increment::Integer(1));
    let absent = ScoreConditions { absent: true, ..ScoreConditions::default() };
    assert_refused(&operation(cart(), Vec::new()));
    for command in [
        Command::increment(Set, tea(), one),
        Command::increment(SortedSet, tea(), one),
        Command::increment(DataType::String, tea(), one),
        Command::increment(Hash, tea(), Increment::Score(Score::MAX)),
        Command::put(DataType::String, vec![(tea(), Content::EMPTY)]),
        Command::put(Hash, vec![(tea(), Content::Score(Score::MAX))]),
        Command::put(Set, vec![(tea(), Content::Bytes(tea()))]),
        Command::put(SortedSet, vec![(tea(), Content::EMPTY)]),
        Command::Put { data_type: Hash, members: Vec::new(), conditions: absent, beside: false },
        Command::all(DataType::String, true),
        Command::Explain { data_type: DataType::String, member: tea() },
    ] {
        assert_refused(&operation(cart(), vec![Command::Describe, command]));
    }
}

#[test]
fn no_client_can_name_a_subkey() {
    let key = Subkey::member(Set, b"tea").key(&cart());
    assert_refused(&operation(key.clone(), vec![Command::Delete]));
    let get = Get { key, floor: Bytes::new(), level: Level::One, timeout_ms: 1, forwarded: false };
    assert_refused(&Spoken::Message(framed(Payload::Request(Request::from(get)))));
}

#[test]
fn a_batch_has_deltas_and_only_those_of_its_key() {
    let (member, other) = (Subkey::member(Set, b"tea"), Key::new("cart", b"bob").expect("a key"));
    let delete = |key| vec![(key, Delta::delete(Dot::new(Actor::new(1, 1), 1), DotSet::EMPTY))];
    for (key, deltas) in [
        (cart(), Vec::new()),
        (cart(), delete(member.key(&other))),
        (cart(), delete(other)),
        (member.key(&cart()), delete(member.key(&cart()))),
    ] {
        let batch = WriteBatch { turn: None, ..WriteBatch::serial(key, DotSet::EMPTY, deltas, 0) };
        assert_refused(&Spoken::of(framed(Payload::WriteBatch(batch))));
    }
}

#[test]
fn a_transaction_that_is_too_large_for_a_request_is_not_called_a_value() {
    use ringdove_protocol::wire::{Action, TRANSACTION_MEMBERS_MAX, Transaction, TransactionStep};

    let check = |puts: usize| {
        let mut transaction = Transaction::new("serial:bank");
        let put = TransactionStep::Put(vec![0; 64].into(), Some(1_000));
        transaction.steps.extend((0..puts).map(|at| (format!("account:{at}").into(), put.clone())));
        match transaction.operation("").expect("it is valid").action {
            Action::Commands(commands) => commands.check_limits(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(check(TRANSACTION_MEMBERS_MAX), Ok(()));
    assert!(matches!(
        check(2 * TRANSACTION_MEMBERS_MAX),
        Err(FailureReason::SerialTooLarge { .. })
    ));
}

#[test]
fn the_limits_name_what_is_too_large() {
    let check = |name: usize, values: &[usize]| {
        let field = |len: &usize| (vec![0; name].into(), Content::Bytes(vec![0; *len].into()));
        let put = Command::put(Hash, values.iter().map(field).collect());
        Commands::new(vec![put], Level::One, "").check_limits()
    };
    assert_eq!(check(MEMBER_BYTES_MAX, &[VALUE_BYTES_MAX]), Ok(()));
    assert!(matches!(
        check(MEMBER_BYTES_MAX + 1, &[0]),
        Err(FailureReason::MemberTooLong { limit_bytes: MEMBER_BYTES_MAX, .. })
    ));
    assert!(matches!(
        check(1, &[VALUE_BYTES_MAX + 1]),
        Err(FailureReason::ValueTooLarge { limit_bytes: VALUE_BYTES_MAX, .. })
    ));
    assert!(matches!(
        check(1, &[VALUE_BYTES_MAX, 64 << 10]),
        Err(FailureReason::ValueTooLarge { limit_bytes: COMMANDS_BYTES_MAX, .. })
    ));
}
