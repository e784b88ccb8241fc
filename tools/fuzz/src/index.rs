//! The files of the index, as `dump` reads them: a manifest, whose checksum does not matter, or a run.

use ringdove::key::Key;
use ringdove_core::storage::{Body, Counters, IndexOptions, MemoryDisk, Options, Store, dump};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{DataType, Subkey};

use crate::memory;
use crate::segments::sealed_note;

const MANIFEST: &str = "index.note";

pub(crate) fn check(bytes: &[u8]) {
    let manifest = sealed_note(bytes).unwrap_or_default();
    for (name, file) in [(MANIFEST, &manifest[..]), ("00000001.run", bytes)] {
        // An index has a large table of slots, whatever its size.
        memory::packed(bytes.len(), || dump(name, file, &mut std::io::sink()))
            .expect("the sink takes all output");
    }
}

/// The manifest and the run of a store with plain values, siblings, members and a hint.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let disk = MemoryDisk::new(0);
    let index =
        IndexOptions { block_bytes: 60, small_entries: 1, memory: 0, ..IndexOptions::for_tool() };
    let options = Options { index, ..Options::with_segments(4 << 10) };
    let (mut store, _) = Store::open(disk.clone(), options).expect("it is empty");
    let key = Key::new("default", b"k").expect("a key");
    let slot = Token::of(&key).slot();
    let members = [b"a", b"b"].map(|name| Subkey::member(DataType::Hash, name).key(&key));
    for (counter, stored) in (1..).zip(members.iter().chain([&key])) {
        let dots =
            Vec::from_iter((1..=counter as u16).map(|it| Dot::new(Actor::new(it, 1), counter)));
        let values = dots.iter().map(|dot| (*dot, Body::New(Value::default()))).collect();
        store.stage_entry(slot, stored, &dots, &[], Entry::from_parts(values, DotSet::EMPTY));
    }
    store.stage_hint(2, slot, &key, Delta::delete(Dot::new(Actor::new(1, 1), 9), DotSet::EMPTY));
    let job = store.flush().expect("there is room").expect("something was staged");
    job.run().expect("the disk has no faults");
    store.on_synced(job.upto);
    store.save_index(Counters::default).expect("there is room");
    let files = disk.contents();
    vec![files[MANIFEST].clone(), files["00000001.run"].clone()]
}
