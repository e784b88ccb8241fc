//! Golden tests of `explain` for counters and collections.

use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::types::{Amount, Content, Contribution, DataType, Score};
use serde_json::{from_value, json};

use super::*;
use crate::cli::typed::origins::{Explained, Origin};

const NOW_MS: u64 = 1_794_000_000_000;

/// A write through the member with this number. Only nodes and decoding can build one.
fn write(via: u16, value: Option<Content>, added: Option<Amount>) -> Contribution {
    let (dot, written_at) = (Dot::new(Actor::new(via, 0xa1b2c0), 7), NOW_MS + u64::from(via));
    let fields = json!({"dot": dot, "writer": "shop", "written_at": written_at});
    let mut write: Contribution = from_value(fields).expect("a contribution");
    (write.value, write.added) = (value, added);
    write
}

fn amount(number: i64) -> Option<Amount> {
    Some(Amount::Decimal(number.into()))
}

fn text(value: &'static str) -> Option<Content> {
    Some(Content::Bytes(value.into()))
}

fn origin(name: &'static [u8], content: Option<Content>, writes: Vec<Contribution>) -> Origin {
    Origin { name: name.into(), content, writes }
}

#[test]
fn golden_explain_counters_and_collections() {
    let mut heir = write(2, None, amount(-3));
    heir.inherited = amount(40);
    let sum = vec![write(1, text("100"), None), write(1, None, amount(5)), heir];
    let cart = vec![
        origin(b"tea", text("3"), vec![write(1, None, amount(1)), write(2, None, amount(2))]),
        origin(b"\xff", text("b"), vec![write(1, text("a"), None), write(9, text("b"), None)]),
    ];
    let tags = vec![
        origin(b"green", text(""), vec![write(1, text(""), None), write(2, text(""), None)]),
        origin(b"black", None, Vec::new()),
    ];
    let score = |number| Some(Content::Score(Score::new(number).expect("a number")));
    let raised = write(2, None, Some(Amount::Score(Score::new(0.5).expect("a number"))));
    let board = vec![origin(b"ann", score(12.5), vec![write(1, score(12.0), None), raised])];

    let names = [(1, "a".to_owned()), (2, "b".to_owned())].into();
    let (mut texts, mut lines) = (Vec::new(), String::new());
    for (name, data_type, expires_at, members) in [
        ("stock", DataType::String, None, vec![origin(b"", text("142"), sum)]),
        ("cart", DataType::Hash, Some(NOW_MS + 90_000), cart),
        ("tags", DataType::Set, None, tags),
        ("board", DataType::SortedSet, None, board),
    ] {
        let about = json!({
            "data_type": data_type,
            "members": members.iter().filter(|it| it.content.is_some()).count(),
            "is_counter": data_type == DataType::String,
            "expires_at": expires_at,
        });
        let about = from_value(about).expect("a description");
        let explained = Explained { about, members, is_short: false };
        let key = Key::new("default", name.as_bytes()).expect("a key");
        texts.push(explained.text(&key, &names, Paint::Plain));
        lines += &explained.json(&key, &names);
    }
    golden("explain-types.txt", &texts.join("\n"));
    golden("explain-types.json", &lines);
}
