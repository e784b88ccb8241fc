//! Samples of the commands on counters and collections, and of the messages that go with them.

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, DotSet, RetiredActors};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::types::{
    Amount, Bound, Cell, Content, Contribution, DataType, Decimal, Range, Score, Subkey, Subtotal,
    SubtotalState,
};
use ringdove_protocol::wire::*;

use super::Sample;
use super::parts::{ENTRY, KEY, SET, VALUE, dot, entry, framed, key, message_sample, set, value};
use super::renewals::renew;
use crate::Spoken;

fn score(value: f64) -> Score {
    Score::new(value).expect("a number")
}

/// Every command, with every form of its fields.
pub fn every_command() -> Vec<Command> {
    use DataType::{Hash, Set, SortedSet, String};
    let (tea, pie) = (|| Bytes::from("tea"), || Bytes::from("pie"));
    let half = Decimal::parse(b"-0.5").expect("a decimal");
    let rising = ScoreConditions { present: true, greater: true, ..ScoreConditions::default() };
    let scores = Range::Scores(Bound::Excluded(score(1.5)), Bound::Highest);
    vec![
        Command::Describe,
        Command::Delete,
        Command::Expire { expiry: Expiry::In(900), conditions: renew().conditions },
        Command::GET,
        Command::Get { expiry: Expiry::Never },
        Command::Set { value: tea(), expiry: Expiry::At(1_700_000_000_000), get: true },
        Command::increment(String, Bytes::new(), Increment::Integer(-3)),
        Command::increment(Hash, tea(), Increment::Decimal(half)),
        Command::Increment {
            data_type: SortedSet,
            member: tea(),
            by: Increment::Score(score(2.5)),
            conditions: rising,
        },
        Command::put(Hash, vec![(tea(), Content::Bytes(pie()))]),
        Command::put(Set, vec![(tea(), Content::EMPTY), (pie(), Content::EMPTY)]),
        Command::Put {
            data_type: SortedSet,
            members: vec![(tea(), Content::Score(Score::MAX))],
            conditions: rising,
            beside: false,
        },
        Command::Remove { data_type: Set, members: vec![tea()] },
        Command::Lookup { data_type: Hash, members: vec![tea(), pie()], contents: true },
        Command::Count { data_type: Set },
        Command::Scan { data_type: Hash, cursor: 7, limit: Some(100), contents: true },
        Command::Sample { data_type: Set, count: 3, distinct: true, contents: false },
        Command::Rank { member: tea(), reverse: true },
        Command::Range {
            range: scores,
            reverse: true,
            after: Some((score(9.0), pie())),
            skip: 2,
            limit: Some(10),
        },
        Command::CountRange { range: Range::Names(Bound::Lowest, Bound::Included(tea())) },
        Command::RemoveRange { range: Range::Ranks(0, -11) },
        Command::Explain { data_type: Hash, member: tea() },
        Command::put_beside(Set, vec![(tea(), Content::EMPTY)]),
        Command::Snapshot { data_type: Hash, cursor: 7 },
        Command::DeleteSeen { receipt: receipt() },
        Command::SetIf {
            condition: Condition::Absent,
            value: tea(),
            expiry: Expiry::In(900),
            get: false,
        },
        Command::SetIf {
            condition: Condition::Differs(pie()),
            value: tea(),
            expiry: Expiry::Kept,
            get: true,
        },
        Command::DeleteIf { condition: Condition::Present },
        Command::DeleteIf { condition: Condition::Equals(tea()) },
        Command::PutIfAbsent { field: tea(), value: pie() },
        Command::Pop { data_type: SortedSet, count: 2, reverse: true },
        Command::Version,
        Command::Require { version: 7 },
    ]
}

fn receipt() -> Box<Receipt> {
    let subtotals = vec![SeenSubtotal {
        id: dot(1, 2),
        counter: 3,
        total: Amount::Decimal(40.into()),
        floor_counter: 0,
    }];
    let (data_type, context) = (DataType::Hash, Bytes::from("sealed"));
    Box::new(Receipt { data_type, cursor: 7, next: Some(9), context, runs: subtotals })
}

/// Every reason why a command is not done.
pub const COMMAND_ERRORS: [CommandError; 8] = [
    CommandError::WrongType(DataType::SortedSet),
    CommandError::NotAnInteger,
    CommandError::NotANumber,
    CommandError::Overflow,
    CommandError::UndefinedScore,
    CommandError::SampleTooLarge(2_048),
    CommandError::BadContext,
    CommandError::Siblings,
];

/// A description, which other crates cannot construct.
pub fn description() -> Description {
    let fields = serde_json::json!({
        "data_type": "Hash", "members": 2, "is_counter": false, "expires_at": 1_700_000_000_000_u64,
    });
    serde_json::from_value(fields).expect("a description")
}

/// The contributions of a value and of a subtotal.
pub fn contributions() -> Vec<Contribution> {
    let state = SubtotalState {
        total: Amount::Decimal(3.into()),
        inherited_actors: 1,
        inherited: Amount::Decimal(40.into()),
        ..SubtotalState::NEW
    };
    let subtotal = Subtotal { id: dot(1, 2), latest: Some((dot(1, 3), value(b"").meta)), state };
    let values = vec![(dot(2, 4), value(b"5"))];
    Cell { data_type: DataType::Hash, values, subtotals: vec![subtotal] }
        .contributions(&RetiredActors::NONE)
}

/// An answer with every result.
pub(super) fn results() -> Sample {
    let tea = || Content::Bytes("tea".into());
    let members = vec![("pie".into(), Content::Score(score(1.5)))];
    let mut all = vec![
        CommandResult::Description(Some(description())),
        CommandResult::Count(2),
        CommandResult::Written { added: 2, changed: 1 },
        CommandResult::Content(Some(tea())),
        CommandResult::Contents(vec![None, Some(tea())]),
        CommandResult::Members { members, next: Some(7) },
        CommandResult::Rank(Some((4, Score::MIN))),
        CommandResult::Contributions(contributions()),
        CommandResult::Snapshot { members: vec![("pie".into(), tea())], receipt: receipt() },
        CommandResult::Unmet(Some(tea())),
        CommandResult::Version(7),
        CommandResult::Script(":1\r\n".into()),
    ];
    all.extend(COMMAND_ERRORS.map(CommandResult::Error));
    let spoken = Spoken::of(framed(Response::Results(Results::new(all, true))));
    Sample { spoken, fields: Vec::new() }
}

/// A batch that writes a member of a set and deletes a subtotal.
pub(super) fn write_batch(owed_to: Option<MemberNumber>) -> Sample {
    let member = Subkey::member(DataType::Set, b"tea").key(&key());
    let subtotal = Subkey::member(DataType::String, b"").with_subtotal(dot(1, 2)).key(&key());
    let deltas = vec![
        (member, Delta::put(dot(2, 4), value(b""), DotSet::EMPTY)),
        (subtotal, Delta::delete(dot(2, 5), set(&[dot(1, 2)]))),
    ];
    let (local, needs) = (owed_to.is_some(), set(&[dot(1, 1), dot(1, 2)]));
    let batch = WriteBatch { owed_to, local, ..WriteBatch::new(key(), needs, deltas) };
    let subkey = |section| {
        [
            ("length of the subkey", 1),
            ("128 + the length of the bucket's name, and that name", 5),
            ("length of the key, and the key", 5),
            (section, 1),
            ("hash of the member", 8),
            ("length of the member", 2),
        ]
    };
    let head = [
        ("key", KEY),
        ("is a hint", 1),
        ("owed_to", if owed_to.is_some() { 2 } else { 0 }),
        ("needs", SET),
        ("how many deltas", 1),
    ];
    let fields = [
        &head[..],
        &subkey("section: set"),
        &[("member", 3), ("delta", 2 + 1 + (1 + 16 + VALUE - 3))],
        &subkey("section: string"),
        &[("first dot of the run", 16), ("delta", SET + (1 + 16) + 1)],
    ];
    Sample { spoken: Spoken::of(framed(Payload::WriteBatch(batch))), fields: fields.concat() }
}

/// The request for keys with their types, and its answer.
fn typed_keys() -> [(&'static str, Sample); 2] {
    let (bucket, prefix) = (Some("cart".to_owned()), b"an".to_vec());
    let query = KeyQuery {
        bucket,
        prefix,
        after: "77".to_owned(),
        limit: 100,
        for_deletion: false,
        patience_ms: 0,
    };
    let info = KeyInfo { bucket: "cart".to_owned(), key: b"ann".to_vec(), siblings: 2 };
    let keys = vec![TypedKey { info, types: KeyTypes::PLAIN | KeyTypes::of(DataType::Set) }];
    let page = TypedKeyPage { keys, next: "99".to_owned(), missing: vec!["blue".to_owned()] };
    [
        ("key-query", Spoken::of(framed(Request::Cluster(ClusterRequest::Keys(query))))),
        ("key-page", Spoken::of(framed(Response::ClusterAnswer(ClusterAnswer::Keys(page))))),
    ]
    .map(|(name, spoken)| (name, Sample { spoken, fields: Vec::new() }))
}

/// The further forms that counters and collections add to older kinds, and to their own, each with
/// the name of its vector.
pub fn with_types() -> Vec<(&'static str, Sample)> {
    let mut commands = Commands::new(every_command(), Level::Quorum, "till-3");
    commands.default_ttl_ms = Some(900);
    let operation = Operation::new(key(), Action::Commands(commands)).with_timeout_ms(5_000);
    let spoken = Spoken::of(framed(Request::Operation(operation)));
    let clock = set(&[dot(1, 1)]);
    let fetched =
        Fetched { recovering: false, has_subkeys: true, clock, entry: entry(), recalled: None };
    let fields = [("flags: has subkeys", 1), ("clock", SET), ("entry", ENTRY)];
    let mut samples = vec![
        ("commands", Sample { spoken, fields: Vec::new() }),
        ("fetched", message_sample(PeerMessage::Fetched(fetched).into(), &fields)),
        ("hints", write_batch(Some(MemberNumber(3)))),
    ];
    samples.extend(typed_keys());
    samples
}
