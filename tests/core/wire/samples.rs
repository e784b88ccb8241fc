//! One message of every kind, with the fields of its body by name and length.

use bytes::Bytes;
use ringdove::causality::{
    Actor, Delta, Dot, DotSet, Entry, Meta, Renewal, Renewals, RetiredActors, Secret, Value,
};
use ringdove::key::Key;
use ringdove::ring::steps::SettingChange;
use ringdove::ring::{
    BucketPolicy, ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Ring, Settings, Slot,
    Token,
};
use ringdove::types::{
    Amount, Bound, Cell, Content, Contribution, DataType, Decimal, Range, Run, RunState, Score,
    Subkey,
};
use ringdove::wire::control::{Ballot, ControlMessage, RingId, Vote};
use ringdove::wire::*;

use super::Spoken;

/// A message, and the names and lengths of the fields in its body. A MessagePack body has none.
pub struct Sample {
    pub spoken: Spoken,
    pub fields: Vec<(&'static str, usize)>,
}

fn key() -> Key {
    Key::new("cart", b"ann").expect("a key")
}

fn dot(member: u16, counter: u64) -> Dot {
    Dot::new(Actor::new(member, 0x0a0b_0c0d_0e0f), counter)
}

fn set(dots: &[Dot]) -> DotSet {
    dots.iter().copied().collect()
}

fn value(bytes: &'static [u8]) -> Value {
    let meta = Meta {
        operation: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
        stamp: 1_700_000_000_000,
        writer: "till-3".to_owned(),
        ttl_ms: None,
        context: set(&[dot(1, 1)]),
    };
    Value { meta, bytes: Bytes::from_static(bytes) }
}

fn preview() -> ValuePreview {
    let Value { meta, bytes } = value(b"tea");
    ValuePreview { meta, head: bytes, len: 70_000 }
}

fn delta() -> Delta<Value> {
    Delta {
        values: vec![(dot(2, 4), value(b"tea"))],
        deleted: Some(dot(1, 7)),
        replaced: Vec::new(),
        renewals: Renewals::NONE,
        context: set(&[dot(1, 1), dot(1, 2)]),
    }
}

fn entry() -> Entry<Option<Value>> {
    let values = vec![(dot(1, 3), None), (dot(2, 4), Some(value(b"tea")))];
    Entry::from_parts(values, set(&[dot(1, 2)]))
}

fn caller() -> Caller {
    Caller {
        node: NodeId(0xa1),
        cluster: Some(ClusterId(0xc1)),
        member: Some(MemberNumber(1)),
        to: Some(NodeId(0xa2)),
    }
}

const VALUE: usize = 1 + 16 + 8 + 7 + (2 + 11) + 4;
const KEY: usize = 1 + 8;
/// A set of one actor with one run of counters.
const SET: usize = 2 + 8 + 3;
const DELTA: usize = SET + (1 + 16) + (1 + 16 + VALUE);
const ENTRY: usize = SET + 1 + (16 + 1) + (16 + 1 + VALUE);

/// A renewal until 900 ms, if that is later than the key's deadline.
pub fn renew() -> Renew {
    let mut renew = Renew::new(Some(900), Level::Quorum);
    renew.conditions.later = true;
    renew
}

/// The operation that says the same as the vector `renewal-put`.
fn operation() -> Sample {
    let Spoken::Message(frame) = sample(Kind::Put).spoken else { panic!("a put") };
    let mut operation = Operation::new(key(), Action::Renew(renew()))
        .with_level(Level::Count(2), true)
        .with_timeout_ms(5_000);
    operation.forwarded = true;
    Sample {
        spoken: Spoken::Request(frame.map(|_| Request::Operation(operation))),
        fields: Vec::new(),
    }
}

/// The request that sets a policy, or the list that has it.
fn with_policy(kind: Kind) -> Sample {
    let Spoken::Message(frame) = sample(Kind::Question).spoken else { panic!("a question") };
    let (pattern, mut policy) = ("cart*".parse().expect("a pattern"), BucketPolicy::default());
    (policy.read_level, policy.write_level) = (Level::One, Level::Count(2));
    (policy.strict, policy.local, policy.available, policy.ttl_ms) = (true, true, true, Some(900));
    let spoken = if kind == Kind::Cluster {
        let change = ClusterRequest::Change(SettingChange::SetPolicy { pattern, policy });
        Spoken::Request(frame.map(|_| Request::Cluster(change)))
    } else {
        let list = PolicyList { policies: vec![(pattern, policy)] };
        Spoken::Response(frame.map(|_| Response::Policies(list)))
    };
    Sample { spoken, fields: Vec::new() }
}

/// The copies and zones of a cluster that is getting a second site.
fn placement() -> Sample {
    let Spoken::Message(frame) = sample(Kind::Question).spoken else { panic!("a question") };
    // Other crates cannot construct these types.
    let answer = serde_json::json!({"Placement": {
        "epoch": 9,
        "copies": {"ByZone": {"east": 3, "west": 1}},
        "previous": {"Total": 3},
        "zones": [{"name": "east", "copies": 3, "members": 4, "members_up": 3}],
        "zone_changes": [{"name": "dee", "id": "d", "from": "east", "to": "west"}],
    }});
    let answer = Response::ClusterAnswer(serde_json::from_value(answer).expect("an answer"));
    Sample { spoken: Spoken::Response(frame.map(|_| answer)), fields: Vec::new() }
}

/// The forms that only renewals have, each with the name of its vector.
pub fn with_renewals() -> Vec<(&'static str, Sample)> {
    const RENEWALS: usize = 1 + 1 + 9 + 9 + 1 + 2 + SET;
    let renewal =
        Renewal { value: dot(2, 4), began: 7, deadline: Some(900), context: set(&[dot(1, 1)]) };
    let renewals: Renewals = [(dot(1, 2), renewal)].into_iter().collect();
    let delta = Delta::renew(renewals.clone());
    let store =
        Store { key: key(), delta, reason: StoreReason::Write, overwrites: false, local: false };
    let keys = vec![(
        key(),
        Entry::from_parts(vec![(dot(2, 4), ())], DotSet::EMPTY).with_renewals(renewals),
    )];
    let listed = ListedSlot {
        slot: slot(7),
        counts: true,
        clock: DotSet::EMPTY,
        expired: vec![dot(2, 4)],
        keys,
    };
    let listed = Listed { through: Token(0xffff), slots: vec![listed] };
    let Spoken::Message(Frame { message: Message::Put(put), .. }) = sample(Kind::Put).spoken else {
        panic!("a put")
    };
    let put = legacy::renewal_put(&renew(), Put { writer: String::new(), ..put });
    let put_fields = [
        ("level", 2),
        ("options", 1),
        ("timeout", 4),
        ("operation", 16),
        ("writer", 1),
        ("key", KEY),
        ("length of the renewal", 1),
        ("tag", 1),
        ("flags", 1),
        ("read level", 2),
        ("deadline", 2),
    ];
    let store_fields = [
        ("reason", 1),
        ("key", KEY),
        ("context", 2),
        ("flags", 1),
        ("renewals", RENEWALS),
        ("how many values", 1),
    ];
    let listed_fields = [
        ("through", 8),
        ("how many slots", 1),
        ("slot", 2),
        ("flags", 1),
        ("expired", 1 + 16),
        ("clock", 2),
        ("how many keys", 1),
        ("key", KEY),
        ("it has renewals", 2),
        ("renewals", RENEWALS),
        ("residual", 2),
        ("values", 1 + 16),
    ];
    vec![
        ("put", message_sample(Message::Put(put), &put_fields)),
        ("store", message_sample(PeerMessage::Store(store).into(), &store_fields)),
        ("listed", message_sample(PeerMessage::Listed(listed).into(), &listed_fields)),
    ]
}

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
        Command::Context,
        Command::DeleteSeen { data_type: Set, context: Bytes::from("sealed") },
    ]
}

/// Every reason why a command is not done.
pub const COMMAND_ERRORS: [CommandError; 7] = [
    CommandError::WrongType(DataType::SortedSet),
    CommandError::NotAnInteger,
    CommandError::NotANumber,
    CommandError::Overflow,
    CommandError::UndefinedScore,
    CommandError::SampleTooLarge(2_048),
    CommandError::BadContext,
];

/// A description, which other crates cannot construct.
pub fn description() -> Description {
    let fields = serde_json::json!({
        "data_type": "Hash", "members": 2, "is_counter": false, "expires_at": 1_700_000_000_000_u64,
    });
    serde_json::from_value(fields).expect("a description")
}

/// The contributions of a value and of a run.
pub fn contributions() -> Vec<Contribution> {
    let state = RunState {
        total: Amount::Decimal(3.into()),
        inherited_actors: 1,
        inherited: Amount::Decimal(40.into()),
        ..RunState::NEW
    };
    let run = Run { id: dot(1, 2), latest: Some((dot(1, 3), value(b"").meta)), state };
    let values = vec![(dot(2, 4), value(b"5"))];
    Cell { data_type: DataType::Hash, values, runs: vec![run] }.contributions(&RetiredActors::NONE)
}

/// An answer with every result.
fn results() -> Sample {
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
    ];
    all.extend(COMMAND_ERRORS.map(CommandResult::Error));
    let spoken = Spoken::Response(framed(Response::Results(Results::new(all, true))));
    Sample { spoken, fields: Vec::new() }
}

/// A batch that writes a member of a set and deletes a run.
fn write_batch(owed_to: Option<MemberNumber>) -> Sample {
    let member = Subkey::member(DataType::Set, b"tea").key(&key());
    let run = Subkey::member(DataType::String, b"").with_run(dot(1, 2)).key(&key());
    let deltas = vec![
        (member, Delta::put(dot(2, 4), value(b""), DotSet::EMPTY)),
        (run, Delta::delete(dot(2, 5), set(&[dot(1, 2)]))),
    ];
    let (local, needs) = (owed_to.is_some(), set(&[dot(1, 1), dot(1, 2)]));
    let batch = WriteBatch { key: key(), owed_to, local, needs, deltas };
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
    Sample { spoken: Spoken::Payload(framed(Payload::WriteBatch(batch))), fields: fields.concat() }
}

/// The further forms that counters and collections add to older kinds, and to their own, each with
/// the name of its vector.
pub fn with_types() -> Vec<(&'static str, Sample)> {
    let mut commands = Commands::new(every_command(), Level::Quorum, "till-3");
    commands.default_ttl_ms = Some(900);
    let operation = Operation::new(key(), Action::Commands(commands)).with_timeout_ms(5_000);
    let spoken = Spoken::Request(framed(Request::Operation(operation)));
    let clock = set(&[dot(1, 1)]);
    let fetched = Fetched { recovering: false, has_subkeys: true, clock, entry: entry() };
    let fields = [("flags: has subkeys", 1), ("clock", SET), ("entry", ENTRY)];
    vec![
        ("commands", Sample { spoken, fields: Vec::new() }),
        ("fetched", message_sample(PeerMessage::Fetched(fetched).into(), &fields)),
        ("hints", write_batch(Some(MemberNumber(3)))),
    ]
}

/// A vote for the second ring of a cluster of one.
fn vote() -> ControlMessage {
    let member = |number: u16| Member {
        number: MemberNumber(number),
        id: NodeId(0xa0 + u128::from(number)),
        name: format!("n{number}"),
        addr: ([10, 0, 0, 1], 7400 + number).into(),
        zone: "east".to_owned(),
        weight: 1,
        since: Epoch(u32::from(number)),
        leaving: false,
    };
    let ring = Ring {
        cluster: ClusterId(0xc1),
        epoch: Epoch(2),
        previous: 0xbeef,
        members: vec![member(1), member(2)],
        partitions: vec![Partition::settled(slot(0), vec![MemberNumber(1)])],
        settings: Settings::default(),
        secret: Secret([7; 16]),
        dead: RetiredActors::NONE,
        highest: 0,
        paused: false,
        lineage: 0,
        lost: Vec::new(),
        away: Vec::new(),
        policies: Default::default(),
        placement: Default::default(),
        protocol: 0,
    };
    let after = RingId { cluster: ring.cluster, lineage: 0, epoch: Epoch(1), hash: 0xbeef };
    let ballot = Ballot { round: 3, node: NodeId(0xa1), run_id: 0xfeed };
    let accepted = Some(Vote { ballot: Ballot { round: 2, ..ballot }, ring: Box::new(ring) });
    ControlMessage::Promise { after, ballot, accepted }
}

/// The sample of each kind. A new kind does not compile before it has one.
pub fn sample(kind: Kind) -> Sample {
    let greeting = |greeting| Sample { spoken: Spoken::Greeting(greeting), fields: Vec::new() };
    let pack = |message| message_sample(message, &[]);
    match kind {
        // The hello of the first release, which speaks protocol 4.
        Kind::Hello => greeting(Greeting::Hello(Hello {
            protocol_min: 4,
            protocol_max: 4,
            ..Hello::new(Purpose::Lane { from: caller(), shard: 3, shards: 4, to_shard: 1 })
        })),
        Kind::Welcome => greeting(Greeting::Welcome(Welcome {
            protocol: 4,
            node: NodeId(0xa2),
            name: "blue".to_owned(),
            cluster: Some(ClusterId(0xc1)),
            member: Some(MemberNumber(2)),
            shards: 2,
            serving: true,
        })),
        Kind::Refused => {
            greeting(Greeting::Refused(Refused::new(Refusal::OtherCluster, "no, because")))
        }
        Kind::Operation => operation(),
        Kind::Cluster | Kind::Policies => with_policy(kind),
        Kind::ClusterAnswer => placement(),
        Kind::Results => results(),
        Kind::WriteBatch => write_batch(None),
        Kind::Failure => pack(Message::Failure(Failure::new(FailureCode::LevelNotMet, "why"))),
        Kind::Question => pack(Message::Question(Question::Explain {
            bucket: "cart".to_owned(),
            key: b"ann".to_vec(),
        })),
        Kind::Answer => pack(Message::Answer(Answer::Siblings(SiblingList {
            keys: vec![SiblingInfo {
                bucket: "cart".to_owned(),
                key: b"ann".to_vec(),
                siblings: 2,
            }],
            more: false,
            missing: vec!["blue".to_owned()],
        }))),
        Kind::Summary => pack(Message::Peer(PeerMessage::Summary(Summary {
            class: 1,
            classes: 2,
            partitions: vec![(slot(1024), 0x1122_3344_5566_7788)],
            recovering: false,
        }))),
        Kind::SlotHashes => pack(Message::Peer(PeerMessage::SlotHashes(SlotHashes {
            slots: vec![(slot(1025), 7)],
            partitions: vec![slot(1024)],
            class: 1,
            classes: 2,
            equal: vec![slot(2048)],
            recovering: vec![slot(2048)],
        }))),
        Kind::Count => pack(Message::Peer(PeerMessage::Count(Count {
            class: 0,
            classes: 1,
            bucket: Some("cart".to_owned()),
            limit: 100,
        }))),
        Kind::List => pack(Message::Peer(PeerMessage::List(List {
            class: 0,
            classes: 1,
            from: Token(0x0123_4567_89ab_cdef),
            through: Token(u64::MAX),
            wanted: KeyFilter { bucket: Some("cart".to_owned()), prefix: b"an".to_vec() },
            limit: 1000,
            bytes: 65_536,
        }))),
        Kind::Control => Sample { spoken: Spoken::Control(vote()), fields: Vec::new() },
        Kind::Put | Kind::PutReply | Kind::Get | Kind::GetReply => request_sample(kind),
        Kind::Relay | Kind::Relayed => relay_sample(kind),
        Kind::Store
        | Kind::KeepHint
        | Kind::Stored
        | Kind::StoredBeside
        | Kind::Kept
        | Kind::Declined
        | Kind::Fetch
        | Kind::Fetched
        | Kind::ClocksWanted
        | Kind::Clocks
        | Kind::ClosingWanted
        | Kind::Closing
        | Kind::Ask
        | Kind::Page
        | Kind::Inspect
        | Kind::Inspected
        | Kind::Listed
        | Kind::Counted => lane_sample(kind),
    }
}

fn slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

/// A message with the header that the samples have.
pub fn framed<M>(message: M) -> Frame<M> {
    let token = Token(0x0123_4567_89ab_cdef);
    Frame { slot: token.slot(), epoch: Epoch(5), request: 0x99, token, message }
}

fn message_sample(message: Message, fields: &[(&'static str, usize)]) -> Sample {
    Sample { spoken: Spoken::Message(framed(message)), fields: fields.to_vec() }
}

fn request_sample(kind: Kind) -> Sample {
    match kind {
        Kind::Put => message_sample(
            Message::Put(Put {
                key: key(),
                value: Some(Bytes::from_static(b"green tea")),
                basis: Basis::Context(Bytes::from_static(b"token")),
                level: Level::Count(2),
                strict: true,
                operation: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
                again: false,
                writer: "till-3".to_owned(),
                timeout_ms: 5000,
                forwarded: true,
            }),
            &[
                ("level: a number, 2", 2),
                ("options: strict, has a value, has a context", 1),
                ("timeout_ms", 4),
                ("operation", 16),
                ("writer", 7),
                ("key", KEY),
                ("context", 6),
                ("value", 9),
            ],
        ),
        Kind::PutReply => message_sample(
            Message::PutReply(PutReply {
                outcome: Outcome::Unknown,
                dot: Some(dot(2, 4)),
                context: Bytes::from_static(b"token"),
                owners: 1,
                fallbacks: 2,
                needed: 3,
                siblings: 4,
            }),
            &[
                ("outcome: unknown", 1),
                ("owners", 1),
                ("fallbacks", 1),
                ("needed", 1),
                ("siblings", 2),
                ("has a dot", 1),
                ("dot", 16),
                ("context", 5),
            ],
        ),
        Kind::Get => message_sample(
            Message::Get(Get {
                key: key(),
                floor: Bytes::from_static(b"seen"),
                level: Level::Quorum,
                timeout_ms: 5000,
                forwarded: false,
            }),
            &[("level: quorum", 2), ("timeout_ms", 4), ("floor", 5), ("key", 8)],
        ),
        _ => message_sample(
            Message::GetReply(GetReply {
                values: vec![(dot(2, 4), value(b"tea")), (dot(1, 3), value(b"pie"))],
                omitted: 1,
                context: Bytes::from_static(b"token"),
                answered: 2,
                needed: 2,
                source: Source::Hints,
            }),
            &[
                ("answered", 1),
                ("needed", 1),
                ("omitted", 2),
                ("source: hints", 1),
                ("context", 6),
                ("how many values", 1),
                ("dot", 16),
                ("value", VALUE),
                ("dot", 16),
                ("value", VALUE),
            ],
        ),
    }
}

fn relay_sample(kind: Kind) -> Sample {
    let reason = StoreReason::Write;
    let store = Store { key: key(), delta: delta(), reason, overwrites: true, local: true };
    let (message, mut fields) = if kind == Kind::Relay {
        let recipient = |member, request| Recipient { member: MemberNumber(member), request };
        let recipients = vec![recipient(5, 0x99), recipient(7, 0x9a)];
        let each = [("member", 2), ("its request ID", 8)];
        let fields = [&[("how many recipients", 1)][..], &each, &each].concat();
        (Payload::Relay(Relay { recipients, store }), fields)
    } else {
        let relayed = Relayed { coordinator: MemberNumber(1), epoch: Epoch(4), store };
        (Payload::Relayed(relayed), vec![("coordinator", 2), ("its epoch", 4)])
    };
    fields.extend([("reason: write", 1), ("key", KEY), ("delta", DELTA)]);
    Sample { spoken: Spoken::Payload(framed(message)), fields }
}

fn lane_sample(kind: Kind) -> Sample {
    let clock = set(&[dot(1, 1), dot(1, 2), dot(2, 4)]);
    // Two actors, one run each.
    const CLOCK: usize = 2 + 11 + 11;
    match kind {
        Kind::Store => message_sample(
            Message::Peer(PeerMessage::Store(Store {
                key: key(),
                delta: delta(),
                reason: StoreReason::Repair,
                overwrites: false,
                local: false,
            })),
            &[("reason: repair", 1), ("key", KEY), ("delta", DELTA)],
        ),
        Kind::KeepHint => message_sample(
            Message::Peer(PeerMessage::KeepHint(KeepHint {
                owed_to: MemberNumber(3),
                key: key(),
                delta: delta(),
            })),
            &[("owed_to", 2), ("key", KEY), ("delta", DELTA)],
        ),
        Kind::Stored => message_sample(Message::Peer(PeerMessage::Stored), &[("", 0)]),
        Kind::StoredBeside => {
            message_sample(Message::Peer(PeerMessage::StoredBeside(clock)), &[("uncovered", CLOCK)])
        }
        Kind::Kept => message_sample(Message::Peer(PeerMessage::Kept), &[("", 0)]),
        Kind::Declined => message_sample(
            Message::Peer(PeerMessage::Declined(Decline::NotMine)),
            &[("why: not mine", 1)],
        ),
        Kind::Fetch => message_sample(
            Message::Peer(PeerMessage::Fetch(Fetch {
                key: key(),
                have: vec![dot(1, 3), dot(2, 4)],
                synced: true,
                local: false,
                digest: false,
            })),
            &[("key", KEY), ("how many dots", 1), ("dot", 16), ("dot", 16), ("synced", 1)],
        ),
        Kind::Fetched => message_sample(
            Message::Peer(PeerMessage::Fetched(Fetched {
                recovering: true,
                has_subkeys: false,
                clock,
                entry: entry(),
            })),
            &[("recovering", 1), ("clock", CLOCK), ("entry", ENTRY)],
        ),
        Kind::Ask => message_sample(
            Message::Peer(PeerMessage::Ask(PageRequest {
                nonce: 0xfeed,
                clock: clock.clone(),
                after: Some(key()),
                began: Some(clock),
            })),
            &[("nonce", 8), ("clock", CLOCK), ("after", KEY), ("has began", 1), ("began", CLOCK)],
        ),
        Kind::Page => message_sample(
            Message::Peer(PeerMessage::Page(AntiEntropyPage {
                nonce: 0xfeed,
                clock: clock.clone(),
                began: set(&[dot(1, 1)]),
                after: None,
                upto: Some(key()),
                entries: vec![(key(), entry())],
                deletes: vec![(dot(2, 4), key())],
                mark: Some(set(&[dot(1, 1)])),
            })),
            &[
                ("nonce", 8),
                ("clock", CLOCK),
                ("began", SET),
                ("after: the slot's beginning", 1),
                ("upto", KEY),
                ("how many entries", 1),
                ("key", KEY),
                ("entry", ENTRY),
                ("how many deletes", 1),
                ("dot", 16),
                ("key", KEY),
                ("has mark", 1),
                ("mark", SET),
            ],
        ),
        Kind::ClocksWanted => message_sample(
            Message::Peer(PeerMessage::ClocksWanted(ClocksWanted {
                slots: vec![slot(7), slot(300)],
            })),
            &[("how many slots", 1), ("slot", 2), ("slot", 2)],
        ),
        Kind::Clocks => message_sample(
            Message::Peer(PeerMessage::Clocks(Clocks {
                clocks: vec![(slot(7), set(&[dot(1, 1)]))],
            })),
            &[("how many clocks", 1), ("slot", 2), ("clock", SET)],
        ),
        Kind::ClosingWanted => message_sample(
            Message::Peer(PeerMessage::ClosingWanted(RetiredDotsRequest {
                slots: vec![slot(7), slot(300)],
            })),
            &[("how many slots", 1), ("slot", 2), ("slot", 2)],
        ),
        Kind::Closing => {
            let dead =
                RetiredActors::new(vec![dot(5, 1).actor, dot(1, 1).actor]).expect("each once");
            let mut report = DotSet::of_retired(1, &dead);
            report.insert(dot(1, 1));
            message_sample(
                Message::Peer(PeerMessage::Closing(RetiredDotsReport {
                    listed: 2,
                    reports: vec![(slot(7), report)],
                })),
                &[("listed", 4), ("how many reports", 1), ("slot", 2), ("report", SET)],
            )
        }
        Kind::Inspect => message_sample(
            Message::Peer(PeerMessage::Inspect(Inspect { key: key() })),
            &[("key", 8)],
        ),
        Kind::Inspected => {
            let held = Entry::from_parts(vec![(dot(2, 4), preview())], DotSet::EMPTY);
            let hint = Delta::put(dot(1, 3), preview(), DotSet::EMPTY);
            message_sample(
                Message::Peer(PeerMessage::Inspected(Inspected {
                    clock,
                    entry: held,
                    hints: vec![(MemberNumber(3), hint)],
                })),
                &[
                    ("clock", CLOCK),
                    ("entry: residual", 2),
                    ("how many values", 1),
                    ("dot", 16),
                    ("glimpse", VALUE + 8),
                    ("how many hints", 1),
                    ("owed_to", 2),
                    ("delta: context", 2),
                    ("is a delete", 1),
                    ("how many values", 1),
                    ("dot", 16),
                    ("glimpse", VALUE + 8),
                ],
            )
        }
        Kind::Listed => {
            let held = Entry::from_parts(vec![(dot(2, 4), ())], set(&[dot(1, 2)]));
            let keys = vec![(key(), held)];
            let slots =
                vec![ListedSlot { slot: slot(7), counts: true, clock, expired: Vec::new(), keys }];
            message_sample(
                Message::Peer(PeerMessage::Listed(Listed { through: Token(0xffff), slots })),
                &[
                    ("through", 8),
                    ("how many slots", 1),
                    ("slot", 2),
                    ("counts", 1),
                    ("clock", CLOCK),
                    ("how many keys", 1),
                    ("key", KEY),
                    ("entry: residual", SET),
                    ("how many values", 1),
                    ("dot", 16),
                ],
            )
        }
        _ => message_sample(
            Message::Peer(PeerMessage::Counted(Counted {
                keys: 10,
                bytes: 4_000,
                conflicts: 3,
                hints: 2,
                recovering: 4,
                missed: vec![MemberNumber(2)],
                siblings: vec![(key(), 2)],
                more: true,
                behind: 0,
            })),
            &[
                ("keys", 8),
                ("bytes", 8),
                ("conflicts", 8),
                ("hints", 8),
                ("recovering", 8),
                ("how many missed", 1),
                ("missed", 2),
                ("more", 1),
                ("how many keys", 1),
                ("key", KEY),
                ("siblings", 2),
            ],
        ),
    }
}
