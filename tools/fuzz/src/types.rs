//! The stored forms of counters, collections and marks, and the numbers that clients send. Every
//! parser gets the whole input.

use bytes::Bytes;
use ringdove::key::Key;
use ringdove_protocol::causality::{Actor, Dot, DotSet, Meta, RetiredActors, Value};
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{
    Amount, Cell, Content, DataType, Decimal, Precedence, Score, Subkey, Subtotal, SubtotalState,
    TtlRecord, TtlRecords, encode_member, parse_integer,
};
use ringdove_protocol::wire::Mark;

use crate::memory;

pub(crate) fn check(bytes: &[u8]) {
    check_subkey(bytes);
    check_numbers(bytes);
    let value = value(Bytes::copy_from_slice(bytes));
    check_subtotal(&value);
    if let Ok(mark) = Mark::decode(&value.bytes) {
        assert_eq!(Mark::decode(&mark.encode()), Ok(mark));
    }
    check_member(&value);
    // A TTL record that has no end passes its beginning on to the next.
    let ttl_record = TtlRecord::of_value(&value);
    let next = TtlRecords(vec![ttl_record.clone()]).next(u64::MAX);
    assert_eq!(TtlRecord::of_value(&self::value(next)), ttl_record);
}

fn dot(member: u16) -> Dot {
    Dot::new(Actor::new(member, 7), 1)
}

fn value(bytes: Bytes) -> Value {
    let (writer, context) = (String::new(), DotSet::EMPTY);
    Value { meta: Meta { operation: 0, stamp: 1, writer, ttl_ms: None, context }, bytes }
}

fn check_subkey(bytes: &[u8]) {
    let stored = memory::fixed(bytes.len(), || Subkey::stored_key(Bytes::copy_from_slice(bytes)));
    let Ok(key) = stored else { return };
    let subkey = Subkey::of(&key);
    assert_eq!(Key::from_bytes(key.to_bytes()).is_ok(), subkey.is_none(), "a client can name it");
    let Some(subkey) = subkey else { return };
    let parent = Key::new(key.bucket(), key.key()).expect("a subkey belongs to a valid key");
    assert_eq!((Token::of(&parent), subkey.key(&parent)), (Token::of(&key), key.clone()));
}

fn check_numbers(text: &[u8]) {
    let decimal = memory::fixed(text.len(), || Decimal::parse(text));
    if let Some(decimal) = decimal {
        assert_eq!(Decimal::parse(decimal.to_string().as_bytes()), Some(decimal));
    }
    if let Some(integer) = parse_integer(text) {
        assert_eq!((integer.to_string().as_bytes(), Some(integer.into())), (text, decimal));
    }
    if let Some(score) = Score::parse(text) {
        assert_eq!(Score::parse(score.to_string().as_bytes()), Some(score));
    }
}

/// Checks that a subtotal shows the same after it was written again, and nothing after a reset.
fn check_subtotal(stored: &Value) {
    let bytes = &stored.bytes;
    let Ok(state) = memory::fixed(bytes.len(), || SubtotalState::decode(bytes)) else { return };
    let join = |writer, bytes| {
        Subtotal::join(dot(1), vec![(dot(writer), value(bytes))]).expect("a subtotal")
    };
    let subtotal = join(1, bytes.clone());
    assert_eq!(join(1, state.encode()).state.total, subtotal.state.total);
    let floor = join(2, subtotal.floor(0).encode());
    for data_type in [DataType::String, DataType::SortedSet] {
        let content = |subtotal: &Subtotal| {
            let cell = Cell { data_type, values: Vec::new(), subtotals: vec![subtotal.clone()] };
            cell.content(&RetiredActors::NONE)
        };
        assert!(content(&subtotal).is_some() && content(&floor).is_none());
    }
}

/// Checks that a member shows the same after its content was written again.
fn check_member(stored: &Value) {
    for data_type in [DataType::Hash, DataType::SortedSet] {
        let content = |value: Value| {
            let cell = Cell { data_type, values: vec![(dot(1), value)], subtotals: Vec::new() };
            cell.content(&RetiredActors::NONE).expect("a member with a value exists")
        };
        let shown = content(stored.clone());
        assert_eq!(content(value(encode_member(&shown, Precedence::Newest))), shown);
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let parent = Key::new("cart", b"ann").expect("a short key");
    let field = Subkey::member(DataType::Hash, b"tea");
    let subkeys = [Subkey::ttl_record(), field, field.with_subtotal(dot(1))];
    let (five, score) = (Amount::Decimal(5.into()), Score::new(1.5).expect("a number"));
    let full = SubtotalState {
        total: five,
        floor_counter: 3,
        floor: five,
        inherited_actors: 2,
        inherited_since: 2,
        inherited: five,
        voided_actors: 1,
    };
    let values = [
        full.encode(),
        SubtotalState { total: Amount::Score(score), ..SubtotalState::NEW }.encode(),
        encode_member(&Content::Score(score), Precedence::Greatest),
        TtlRecords::default().next(1_700_000_000_000),
    ];
    let texts = ["-9223372036854775808", "+.5e-3", "1e20", "-inf"].map(Bytes::from);
    let subkeys = subkeys.map(|subkey| subkey.key(&parent).to_bytes());
    subkeys.into_iter().chain(values).chain(texts).map(Vec::from).collect()
}
