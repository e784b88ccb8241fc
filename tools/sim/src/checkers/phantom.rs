//! Every value shown was written, to that key, and is unchanged.
//!
//! Checks that a value parses, that its checksum is right, and that it names its own key and a put
//! that was invoked. Whether the value should still be present is left to other checkers.

use ringdove_protocol::causality::Value;

use super::Violation;
use crate::history::{History, OpId};
use crate::value;

/// The write that a value comes from.
pub(crate) fn origin_of(history: &History, key: usize, shown: &Value) -> Result<OpId, Violation> {
    let phantom = |what: String| Violation::new("phantom", what);
    let name = &history.keys[key].name;
    let origin = value::parse(&shown.bytes).map_err(|why| phantom(format!("{name}: {why}")))?;
    if origin.key != *name {
        return Err(phantom(format!("{name} shows a value of {}", origin.key)));
    }
    let op = history.ops.get(origin.seq as usize);
    let op = op.filter(|op| op.is_put() && op.key == key && op.session == origin.session);
    let Some(op) = op else {
        return Err(phantom(format!("{name} shows {origin:?}, which nobody wrote")));
    };
    if History::operation(op.id) != shown.meta.operation {
        let (operation, id) = (shown.meta.operation, op.id);
        return Err(phantom(format!("{name} shows {id} under operation {operation}")));
    }
    Ok(op.id)
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::Meta;

    use super::*;
    use crate::checkers::lost::tests::{TestHistory, put};
    use crate::value::{Origin, compose};

    #[test]
    fn only_what_was_written_may_be_shown() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let value = |key: &str, seq, operation| {
            let bytes = compose(&Origin { key: key.into(), session: 0, seq }, 0);
            Value { meta: Meta { operation, ..Meta::default() }, bytes }
        };
        assert_eq!(origin_of(&case.history, 0, &value("k", a.0, 1)), Ok(a));
        for wrong in [value("j", a.0, 1), value("k", 7, 8), value("k", a.0, 2)] {
            assert!(origin_of(&case.history, 0, &wrong).is_err());
        }
    }
}
