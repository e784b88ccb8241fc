//! The rules of merging, by examples and by random histories. The checks know what each write was meant
//! to do, and use nothing of the module but what a client's node does.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::catch_unwind;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use ringdove_protocol::causality::{Actor, ContextError, DotSet, Meta, RetiredActors, Secret};
use ringdove_protocol::key::Key;
use ringdove_protocol::rules::without;
use ringdove_protocol::testing::guards::DOCUMENT_RULES;
use ringdove_protocol::wire::Version;
use serde_json::{Value as Json, json};

use super::*;

type Stored = Vec<(Dot, Value)>;

/// What a client has after a read.
#[derive(Clone, Default)]
struct Seen {
    texts: Vec<String>,
    context: DotSet,
    base: Vec<u8>,
}

fn read(stored: &Stored) -> Seen {
    let mut context = DotSet::EMPTY;
    for (dot, value) in stored {
        context.union(&value.meta.context);
        context.insert(*dot);
    }
    let shown = ringdove_protocol::causality::as_shown(stored.clone(), &Default::default());
    let Merged { values, base, omitted } = merged(shown).unwrap();
    assert!(omitted.is_empty());
    let texts = values.iter().map(|(_, it)| String::from_utf8(it.bytes.to_vec()).unwrap());
    Seen { texts: texts.collect(), context, base }
}

/// Replicas that exchange their siblings when they are told to.
struct Store {
    replicas: Vec<Stored>,
    writes: u64,
    /// The actor that each replica writes as.
    actors: Vec<Actor>,
    retired: RetiredActors,
}

impl Store {
    fn new(replicas: usize, first: &str) -> Self {
        let actors = (1..=replicas as u16).map(|it| Actor::new(it, 2)).collect();
        let mut store = Store {
            replicas: vec![Vec::new(); replicas],
            writes: 0,
            actors,
            retired: RetiredActors::NONE,
        };
        store.put(0, first, &Seen::default());
        (1..replicas).for_each(|replica| store.send(0, replica));
        store
    }

    fn get(&self, replica: usize) -> Seen {
        read(&self.replicas[replica])
    }

    /// Returns the write's operation ID.
    fn put(&mut self, replica: usize, text: &str, seen: &Seen) -> u128 {
        let operation = u128::from(self.writes) + 1;
        self.attempt(replica, text, seen, (operation, false));
        operation
    }

    fn attempt(
        &mut self,
        replica: usize,
        text: &str,
        seen: &Seen,
        (operation, is_retry): (u128, bool),
    ) {
        self.writes += 1;
        let (dot, document) = (
            Dot::new(self.actors[replica], self.writes),
            parse::parse_limited(text.as_bytes()).unwrap(),
        );
        let annotation = write::annotate(
            &document,
            &context::decode_base(&seen.base).unwrap(),
            false,
            operation,
        )
        .unwrap();
        let mut context = seen.context.clone();
        if is_retry {
            context.insert(dot);
        }
        let meta = Meta {
            operation,
            stamp: self.writes,
            writer: format!("w{operation}"),
            ttl_ms: None,
            context,
        };
        self.apply(replica, vec![(dot, Value { meta, bytes: to_stored(text, &annotation) })]);
    }

    fn send(&mut self, from: usize, to: usize) {
        self.apply(to, self.replicas[from].clone());
    }

    fn apply(&mut self, replica: usize, more: Stored) {
        let both = BTreeMap::from_iter(self.replicas[replica].drain(..).chain(more));
        let is_live = |dot: &Dot| {
            !both.iter().any(|(other, it)| other != dot && it.meta.context.contains(*dot))
        };
        self.replicas[replica] = both.clone().into_iter().filter(|(dot, _)| is_live(dot)).collect();
    }

    fn heal(&mut self) {
        let count = self.replicas.len();
        (1..count).for_each(|replica| self.send(replica, 0));
        (1..count).for_each(|replica| self.send(0, replica));
    }

    /// Retires the actor of a replica, and returns the context that covers all retired actors. As in a
    /// cluster, all replicas have its writes by then.
    fn retire(&mut self, replica: usize) -> DotSet {
        self.heal();
        let new =
            Actor::new(replica as u16 + 1, 2 * (self.writes + u64::from(self.retired.count()) + 2));
        self.retired =
            self.retired.and([std::mem::replace(&mut self.actors[replica], new)]).unwrap();
        DotSet::of_retired(self.retired.count(), &self.retired)
    }
}

/// The store after each side has written its documents, one after the other.
fn concurrently(first: &str, sides: &[&[&str]]) -> Store {
    let mut store = Store::new(sides.len(), first);
    for (side, texts) in sides.iter().enumerate() {
        texts.iter().for_each(|text| _ = store.put(side, text, &store.get(side)));
    }
    store.heal();
    store
}

type Texts = &'static [&'static str];

/// A document, what each side makes of it, and what a read then gives.
const EXAMPLES: &[(&str, &[Texts], Texts)] = &[
    (r#"["tea","jam"]"#, &[&[r#"["tea"]"#], &[r#"["tea","jam","milk"]"#]], &[r#"["tea","milk"]"#]),
    (r#"["tea","jam"]"#, &[&["[]"], &[r#"["tea","jam","milk"]"#]], &[r#"["milk"]"#]),
    (
        r#"["tea"]"#,
        &[&[r#"["tea","milk"]"#], &[r#"["tea","milk"]"#]],
        &[r#"["tea","milk","milk"]"#],
    ),
    (r#"["tea"]"#, &[&["[]", r#"["tea"]"#], &["[]"]], &[r#"["tea"]"#]),
    ("[1,2,3]", &[&["[1,2,3,4]"], &["[3,2,1]"]], &["[3,4,2,1]"]),
    ("[1,2,3]", &[&["[3,2,1]"], &["[3,2,1]"]], &["[3,2,1]"]),
    ("[1,2]", &[&["[3,2]"], &["[4,2]"]], &["[3,2]", "[4,2]"]),
    ("[1,2]", &[&["[3,2]"], &["[1,4]"]], &["[3,4]"]),
    (r#"{"a":1,"b":1}"#, &[&[r#"{"a":2,"b":1}"#], &[r#"{"a":1}"#]], &[r#"{"a":2}"#]),
    (r#"{"a":1}"#, &[&[r#"{"a":2}"#], &[r#"{"a":2}"#]], &[r#"{"a":2}"#]),
    (r#"{"a":1}"#, &[&[r#"{"a":2}"#], &["{}"]], &[r#"{"a":2}"#]),
    (
        r#"{"a":1}"#,
        &[&[r#"{"a":2,"b":1}"#], &[r#"{"a":3,"c":1}"#]],
        &[r#"{"a":2,"b":1,"c":1}"#, r#"{"a":3,"b":1,"c":1}"#],
    ),
    (
        r#"{"a":{"x":1,"y":1}}"#,
        &[&["{}"], &[r#"{"a":{"x":2,"y":1}}"#]],
        &["{}", r#"{"a":{"x":2,"y":1}}"#],
    ),
    (
        r#"[{"id":7,"x":1,"y":1}]"#,
        &[&[r#"[{"id":7,"x":2,"y":1}]"#], &[r#"[0,{"id":7,"x":1,"y":2}]"#]],
        &[r#"[0,{"id":7,"x":2,"y":2}]"#],
    ),
    // Another spelling is no change, and a merge keeps all digits.
    (
        r#"{"é":1.0,"l":[{"p":1,"q":100}]}"#,
        &[
            &[r#"{ "\u00e9": 1, "l": [{"q":1e2,"p":1}] }"#],
            &[r#"{"l":[],"n":0.10000000000000000000010}"#],
        ],
        &[r#"{"l":[],"n":0.10000000000000000000010}"#],
    ),
    ("[0,0,0]", &[&["[0,5,0]"], &["[0,0,7]"]], &["[0,5,7]"]),
    ("[0,0,0,0]", &[&["[5,0,0,6]"], &["[0,7,0,0]"]], &["[5,7,0,6]"]),
    (r#"[{"id":1}]"#, &[&[r#"[{"id":1},{"id":1,"x":2}]"#], &["[]"]], &[r#"[{"id":1,"x":2}]"#]),
    ("1", &[&["2"], &["1"]], &["2"]),
    (r#"{"a":1}"#, &[&["[1]"], &[r#"{"a":2}"#]], &["[1]", r#"{"a":2}"#]),
    (
        r#"{"a":[1]}"#,
        &[&[r#"{"a":{}}"#], &[r#"{"a":"x"}"#], &[r#"{"a":[1],"b":2}"#]],
        &[r#"{"a":{},"b":2}"#, r#"{"a":"x","b":2}"#],
    ),
];

#[test]
fn the_examples_hold() {
    for (first, sides, wanted) in EXAMPLES {
        assert_eq!(
            concurrently(first, sides).get(0).texts,
            *wanted,
            "{first} changed to {sides:?}"
        );
    }
}

#[test]
fn two_resolutions_conflict() {
    let mut store = concurrently(r#"{"a":1}"#, &[&[r#"{"a":2}"#], &[r#"{"a":3}"#]]);
    let (seen, texts) = (store.get(0), [r#"{"a":3}"#, r#"{"a":2}"#]);
    texts.iter().for_each(|text| _ = store.put(0, text, &seen));
    assert_eq!(store.get(0).texts, texts);
}

#[test]
fn an_attempt_that_turns_up_after_its_retry_changes_nothing() {
    let mut store = Store::new(2, "[]");
    let seen = store.get(0);
    let operation = store.put(0, "[1,2]", &seen);
    store.attempt(1, "[1,2]", &seen, (operation, true));
    for text in ["[1,2,3]", "[3]", "[3,4]"] {
        store.put(1, text, &store.get(1));
    }
    store.heal();
    assert_eq!((store.replicas[0].len(), store.get(0).texts), (2, vec!["[3,4]".to_owned()]));
}

/// Every value of a random history is a number that is used once. This finds each with its place.
fn facts(document: &Json) -> BTreeMap<u64, String> {
    let number = |it: &Json| it.as_u64().unwrap();
    let tags = document["tags"].as_array().unwrap();
    let mut facts = BTreeMap::from_iter(tags.iter().map(|it| (number(it), "tags".to_owned())));
    assert_eq!(facts.len(), tags.len(), "an element is there twice");
    facts.extend(
        document["fields"].as_object().unwrap().iter().map(|(name, it)| (number(it), name.clone())),
    );
    for line in document["lines"].as_array().unwrap() {
        assert_eq!(line.as_object().unwrap().len(), 3, "a part of an object");
        facts.extend(
            ["price", "quantity"]
                .map(|name| (number(&line[name]), format!("{name} of {}", line["id"]))),
        );
    }
    facts
}

fn parsed(seen: &Seen) -> Vec<Json> {
    seen.texts.iter().map(|it| serde_json::from_str(it).unwrap()).collect()
}

/// Makes one random change. If it `is_disjoint`, no two writes change the same place.
fn change(document: &mut Json, rng: &mut StdRng, number: u64, is_disjoint: bool) {
    let (kind, pick) = (rng.random_range(0..9), rng.random_range(0..1_000));
    let part = &mut document
        [["tags", "tags", "tags", "fields", "fields", "lines", "lines", "lines", "tags"][kind]];
    match (kind, part) {
        (0 | 1, Json::Array(tags)) => tags.insert(pick % (tags.len() + 1), number.into()),
        (2 | 6, Json::Array(all)) if !all.is_empty() => _ = all.remove(pick % all.len()),
        (3, fields) => {
            fields[format!("f{}", if is_disjoint { number } else { number / 3 % 4 })] =
                number.into()
        }
        (4, Json::Object(fields))
            if let Some(name) = fields.keys().nth(pick % (fields.len() + 1)).cloned() =>
        {
            fields.remove(&name);
        }
        (5, Json::Array(lines)) => {
            lines.push(json!({"id": number, "price": number + 1, "quantity": number + 2}))
        }
        (7, Json::Array(lines)) if !is_disjoint && pick % 3 < lines.len() => {
            lines[pick % 3]["quantity"] = number.into()
        }
        (8, Json::Array(tags)) => tags.shuffle(rng),
        _ => {}
    }
}

/// Clients write long after their reads, and at other replicas. Returns how many reads had a conflict.
fn history(seed: u64, is_disjoint: bool) -> usize {
    const EMPTY: &str = r#"{"tags":[],"fields":{},"lines":[]}"#;
    let (mut rng, mut conflicts) = (StdRng::seed_from_u64(seed), 0);
    let mut store = Store::new(rng.random_range(1..=4), EMPTY);
    // For each number the write that has added it, and those that have dropped it, with what they had seen.
    let (mut written, mut dropped) =
        (BTreeMap::new(), BTreeMap::<u64, Vec<(u128, BTreeSet<u128>)>>::new());
    let (mut operations, mut pending, mut retired) =
        (Vec::<(u128, Dot)>::new(), Vec::new(), DotSet::EMPTY);
    let mut lost_attempts = Vec::new();
    for step in 0..120 {
        let (replica, roll) = (rng.random_range(0..store.replicas.len()), rng.random_range(0..100));
        if roll < 2 {
            store.apply(replica, std::mem::take(&mut lost_attempts));
            retired = store.retire(replica);
        } else if roll < 5 {
            store.apply(replica, Vec::from_iter(lost_attempts.pop()));
        } else if roll < 25 {
            store.send(rng.random_range(0..store.replicas.len()), replica);
        } else if roll < 60 || pending.is_empty() {
            let mut seen = store.get(replica);
            seen.context.union(&retired);
            let known = BTreeSet::from_iter(
                operations.iter().filter(|(_, dot)| seen.context.contains(*dot)).map(|it| it.0),
            );
            assert!(
                seen.texts.len() == 1 || !is_disjoint,
                "a conflict between changes of different places"
            );
            let sides = count_sides(&store.replicas[replica]).unwrap();
            assert_eq!(
                sides > 1,
                seen.texts.len() > 1,
                "a replica counts conflicts as a read finds them"
            );
            conflicts += usize::from(seen.texts.len() > 1);
            let shown = BTreeMap::from_iter(parsed(&seen).iter().flat_map(facts));
            for (number, (by, place)) in &written {
                // A conflict may show a value again, and whoever resolves it then writes or drops it anew.
                let mut drops = dropped.get(number).into_iter().flatten();
                let is_wanted = known.contains(by)
                    && !drops.any(|(it, saw)| known.contains(it) && saw.contains(by));
                assert!(
                    shown.contains_key(number) || !is_wanted,
                    "{place} was lost in history {seed}"
                );
                let may_return = place != "tags" && !is_disjoint;
                assert!(
                    is_wanted || !shown.contains_key(number) || may_return,
                    "{place} came back in history {seed}"
                );
            }
            pending.push((seen, known));
        } else {
            let (seen, known) = pending.swap_remove(rng.random_range(0..pending.len()));
            let mut document = parsed(&seen).choose(&mut rng).unwrap().clone();
            change(&mut document, &mut rng, 3 * step, is_disjoint);
            let (text, operation, is_retry) =
                (document.to_string(), u128::from(step) + 100, roll >= 90);
            if is_retry {
                // The first attempt is on a node that nobody reaches for a while.
                let kept = std::mem::take(&mut store.replicas[replica]);
                store.attempt(replica, &text, &seen, (operation, false));
                operations.push((operation, Dot::new(store.actors[replica], store.writes)));
                lost_attempts.extend(std::mem::replace(&mut store.replicas[replica], kept));
            }
            store.attempt(replica, &text, &seen, (operation, is_retry));
            operations.push((operation, Dot::new(store.actors[replica], store.writes)));
            let (before, after) =
                (BTreeMap::from_iter(parsed(&seen).iter().flat_map(facts)), facts(&document));
            for number in before.keys().filter(|it| !after.contains_key(it)) {
                dropped.entry(*number).or_default().push((operation, known.clone()));
            }
            written.extend(
                after
                    .into_iter()
                    .filter(|it| !before.contains_key(&it.0))
                    .map(|(it, place)| (it, (operation, place))),
            );
        }
    }
    store.heal();
    store.put(0, EMPTY, &store.get(0));
    let [(_, last)] = &store.replicas[0][..] else { panic!("siblings are left") };
    let annotation = Annotation::decode(split_stored(&last.bytes).unwrap().1).unwrap();
    assert_eq!(annotation.places.len(), 6, "something is left of the removed parts");
    conflicts
}

#[test]
fn random_histories_lose_nothing_and_bring_nothing_back() {
    let seeds = std::env::var("RINGDOVE_DOCUMENT_SEEDS").map_or(100, |it| it.parse().unwrap());
    let conflicts: usize = (0..seeds).map(|seed| history(seed, true) + history(seed, false)).sum();
    assert!(conflicts as u64 > seeds, "only {conflicts} reads had a conflict");
}

#[test]
fn every_rule_of_documents_is_needed() {
    for rule in DOCUMENT_RULES {
        let checks = || {
            the_examples_hold();
            two_resolutions_conflict();
            an_attempt_that_turns_up_after_its_retry_changes_nothing();
        };
        assert!(
            without(rule, || catch_unwind(checks).is_err()),
            "nothing notices the loss of {rule:?}"
        );
    }
}

#[test]
fn conflicts_name_their_fields_and_the_writers_of_those() {
    let first = r#"{"lines":[{"id":"tea","n":1}],"a b":[1,2],"gift":{"to":"x"}}"#;
    let store = concurrently(
        first,
        &[
            &[
                r#"{"lines":[{"id":"tea","n":2}],"a b":[1,3]}"#,
                r#"{"lines":[{"id":"tea","n":2}],"a b":[1,3],"z":0}"#,
            ],
            &[r#"{"lines":[{"id":"tea","n":5}],"a b":[1,4],"gift":{"to":"y"}}"#],
        ],
    );
    let conflicts = Merge::of(&store.replicas[0]).unwrap().conflicts().unwrap();
    let lines = conflicts.iter().map(|it| {
        let sides = it
            .sides
            .iter()
            .map(|it| format!(" {} {}", it.writer, it.value.as_deref().unwrap_or("-")));
        it.path.clone() + &String::from_iter(sides)
    });
    let wanted = [
        r#"$.lines[id="tea"].n w2 2 w4 5"#,
        r#"$["a b"][1] w2 3 w4 4"#,
        r#"$.gift w4 {"to":"y"} w3 -"#,
    ];
    assert_eq!(Vec::from_iter(lines), wanted);
}

#[test]
fn concurrent_overwrites_share_their_equal_elements() {
    let overwrite = |counter, text: &str| {
        let bytes = store_again(text.as_bytes(), counter, false).unwrap();
        (Dot::new(Actor::new(1, 2), counter), Value { bytes, ..Value::default() })
    };
    assert_eq!(read(&vec![overwrite(1, "[1,1,2]"), overwrite(2, "[1,1,3]")]).texts, ["[1,1,2,3]"]);
}

#[test]
fn the_copies_of_a_conflict_stay_whole() {
    let copy = |counter, text: &str| {
        let bytes = store_again(text.as_bytes(), counter, true).unwrap();
        (Dot::new(Actor::new(1, 2), counter), Value { bytes, ..Value::default() })
    };
    let stored = vec![copy(1, "[1, 2]"), copy(2, "[1, 3]")];
    assert_eq!(
        (read(&stored).texts, count_sides(&stored)),
        (vec!["[1, 2]".to_owned(), "[1, 3]".to_owned()], Ok(2))
    );
}

#[test]
fn a_conflict_with_too_many_large_sides_is_read_in_parts() {
    let text = |number| format!(r#"{{"n":{number},"text":"{}"}}"#, "x".repeat(900_000));
    let mut store = Store::new(1, &text(0));
    let seen = store.get(0);
    (1..=6).for_each(|number| _ = store.put(0, &text(number), &seen));
    let read = merged(store.replicas[0].clone()).unwrap();
    assert_eq!((read.values.len(), read.omitted.len()), (3, 3));
}

#[test]
fn what_is_no_document_is_refused_with_its_position() {
    let refusal = |text: &[u8]| {
        parse::parse_limited(text).and_then(|it| it.hashes()).err().map(|it| it.to_string())
    };
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let list = |values: usize| format!("[0{}]", ",0".repeat(values - 2));
    let string = |bytes: usize| format!("\"{}\"", "x".repeat(bytes - 2));
    let valid = [nested(DOCUMENT_DEPTH_MAX), list(DOCUMENT_VALUES_MAX), string(DOCUMENT_BYTES_MAX)];
    for text in valid
        .iter()
        .map(String::as_str)
        .chain(["\u{feff} null\n", r#"{"\ud800":1e999999999999,"":"\\"}"#])
    {
        assert_eq!(refusal(text.as_bytes()), None);
        let stored = store_again(text.as_bytes(), 1, false).unwrap();
        assert!(Annotation::decode(split_stored(&stored).unwrap().1).is_ok());
    }
    for (text, wanted) in [
        (&b""[..], "is not JSON: EOF while parsing a value at line 1 column 0"),
        (b"{\n\"a\": tea}", "is not JSON: expected ident at line 2 column 7"),
        (b"1 2", "is not JSON: trailing characters at line 1 column 3"),
        (b"\"caf\xe9\"", "is not JSON: byte 5 is not UTF-8"),
        (b"[{\"a\":1,\n \"\\u0061\":2}]", "has the name \"\\u0061\" twice at line 2 column 2"),
        (nested(101).as_bytes(), "is nested deeper than 100 levels at line 1 column 101"),
        (list(32_769).as_bytes(), "has more than 32768 values at line 1 column 65536"),
        (string(1_048_577).as_bytes(), "has 1048577 bytes, and the limit is 1048576"),
    ] {
        assert_eq!(refusal(text), Some(format!("the document {wanted}")));
    }
}

#[test]
fn values_are_compared_as_json() {
    let hash = |text: &str| parse::parse(text.as_bytes()).unwrap().hashes().unwrap()[0].value;
    let classes: [&[&str]; 10] = [
        &["0", "-0", "0.00", "0e9"],
        &["120", "1.2E+2", "1200e-1", "0.012e4"],
        &["-120"],
        &["12"],
        &["9007199254740993"],
        &["9007199254740992"],
        &["\"120\"", "\"\\u003120\""],
        &["[1,2]"],
        &["[2,1]"],
        &[r#"{"a":1,"b":[]}"#, r#"{ "b":[ ], "a":1.0 }"#],
    ];
    assert!(classes.iter().all(|class| class.iter().all(|it| hash(it) == hash(class[0]))));
    assert_eq!(BTreeSet::from_iter(classes.map(|class| hash(class[0]))).len(), classes.len());
}

#[test]
fn the_stored_form_never_changes() {
    let stored = store_again(br#"{"a":[1.5,{"id":"x"}]}"#, 7, false).unwrap();
    let wanted = "01167b2261223a5b312e352c7b226964223a2278227d5d7d000000010001a978bae4a4df41bd0000000000\
                  00000000000609000000000000000000050a16783589c83dc01b00040b0000000000000000000008fb2e67\
                  c50b42a1bb005751d083455b7a5d09a8f257a5a3c29d3d0001084223c5e66c239d7d0003e45dfb21240241";
    assert_eq!(format!("{stored:x}"), wanted);
}

#[test]
fn a_base_is_hidden_and_opens_only_unchanged_for_its_key() {
    let (secret, key) = (Secret([7; 16]), Key::text("json:b", "k").unwrap());
    let sealed = seal(&secret, &key, b"plain", Version::ABSENT, b"the base");
    assert_eq!(context::open(&secret, &key, &sealed), Ok(Some(b"the base".to_vec())));
    assert!(!sealed.windows(4).any(|it| it == b"base"));
    assert_eq!(
        context::open(&secret, &Key::text("json:b", "j").unwrap(), &sealed),
        Err(ContextError::NotOurs)
    );
    for at in 0..sealed.len() {
        let mut changed = sealed.to_vec();
        changed[at] ^= 1;
        for wrong in [&changed[..], &sealed[..at]] {
            assert!(!matches!(context::open(&secret, &key, wrong), Ok(Some(_))));
        }
    }
}

#[test]
fn a_patch_changes_only_what_it_names() {
    for (target, change, wanted) in [
        (
            Some(r#"{"z":1.50,"a":{"b":1,"c":2}}"#),
            r#"{"n":[null],"\u0061":{"b":null}}"#,
            r#"{"z":1.50,"a":{"c":2},"n":[null]}"#,
        ),
        (Some(r#"{"a":[1],"e":null}"#), r#"{"a":{"b":{"c":null}}}"#, r#"{"a":{"b":{}},"e":null}"#),
        (Some(r#"{"a":1}"#), "[2]", "[2]"),
        (Some("[1]"), r#"{"a":1,"b":null}"#, r#"{"a":1}"#),
        (None, r#"{"a":1}"#, r#"{"a":1}"#),
    ] {
        assert_eq!(
            patch(target.map(str::as_bytes), change.as_bytes()).as_deref(),
            Ok(wanted.as_bytes())
        );
    }
    assert!(patch(None, br#"{"a":1,"a":2}"#).is_err());
}

#[test]
fn damaged_documents_cause_no_panic() {
    let store = concurrently("[]", &[&[r#"[{"id":1,"a":[2]},3]"#], &[r#"[{"id":1,"a":4}]"#]]);
    let mut rng = StdRng::seed_from_u64(1);
    let mut errors = 0;
    for _ in 0..3_000 {
        let mut stored = store.replicas[0].clone();
        let mut bytes = stored[0].1.bytes.to_vec();
        let at = rng.random_range(0..bytes.len());
        bytes[at] = rng.random_range(0..16);
        fuzz(&bytes);
        stored[0].1.bytes = bytes.into();
        errors += usize::from(
            Merge::of(&stored).and_then(|it| it.conflicts().and(it.documents(usize::MAX))).is_err(),
        );
    }
    assert!((1..3_000).contains(&errors));
}
