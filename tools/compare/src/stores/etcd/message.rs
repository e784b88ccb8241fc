//! The few messages of etcd that the load needs, in the encoding of protocol buffers.

use crate::Fallible;

/// Appends a length-delimited field.
fn append(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    out.push(field << 3 | 2);
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(bytes);
}

pub fn put(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + value.len() + 12);
    append(&mut out, 1, key);
    append(&mut out, 2, value);
    out
}

/// A linearizable read: etcd's default.
pub fn get(key: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    append(&mut out, 1, key);
    out
}

/// Writes that succeed together, without a condition.
pub fn transaction(puts: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut out = Vec::new();
    for put in puts {
        let mut operation = Vec::new();
        append(&mut operation, 2, &put);
        append(&mut out, 2, &operation);
    }
    out
}

/// A transaction that writes the key if it has the expected value. Several of them, one after the
/// other, are one transaction with all their conditions and writes.
pub fn put_if(key: &[u8], expected: &[u8], value: &[u8]) -> Vec<u8> {
    // The target is `VALUE`. The comparison is `EQUAL` by default.
    let mut comparison = vec![2 << 3, 3];
    append(&mut comparison, 3, key);
    append(&mut comparison, 7, expected);
    let mut out = Vec::new();
    append(&mut out, 1, &comparison);
    out.extend(transaction([put(key, value)].into_iter()));
    out
}

/// A transaction that writes the key if it has the expected value, and otherwise reads it.
pub fn compare_and_set(key: &[u8], expected: &[u8], value: &[u8]) -> Vec<u8> {
    let mut out = put_if(key, expected, value);
    let mut read = Vec::new();
    append(&mut read, 1, &get(key));
    append(&mut out, 3, &read);
    out
}

/// The answer to the read of a [`compare_and_set`], or `None` if that has written.
pub fn read_instead(reply: &[u8]) -> Fallible<Option<&[u8]>> {
    let response = find(reply, 3)?.ok_or("etcd answered a transaction without a result")?;
    match (find(response, 1)?, find(response, 2)?) {
        (None, None) => Err("etcd answered a transaction with neither a read nor a write".into()),
        (read, _) => Ok(read),
    }
}

/// The first value in the answer to a read.
pub fn value(reply: &[u8]) -> Fallible<Option<&[u8]>> {
    let Some(pair) = find(reply, 2)? else { return Ok(None) };
    find(pair, 5)
}

/// The length of that value.
pub fn value_bytes(reply: &[u8]) -> Fallible<Option<usize>> {
    Ok(value(reply)?.map(<[u8]>::len))
}

/// The first field of bytes with this number.
fn find(mut message: &[u8], number: u64) -> Fallible<Option<&[u8]>> {
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        let bytes = match tag & 7 {
            0 => {
                varint(&mut message)?;
                continue;
            }
            1 => 8,
            2 => varint(&mut message)? as usize,
            5 => 4,
            _ => return Err("etcd sent a field of an unknown type".into()),
        };
        let field = message.split_at_checked(bytes).ok_or("etcd sent half a message")?;
        if tag == number << 3 | 2 {
            return Ok(Some(field.0));
        }
        message = field.1;
    }
    Ok(None)
}

fn varint(message: &mut &[u8]) -> Fallible<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first().ok_or("etcd sent half a message")?;
        *message = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err("etcd sent a number that is too long".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_value_among_other_fields() {
        let mut pair = get(b"key");
        pair.extend([2 << 3, 0x96, 0x01]); // A revision: 150.
        append(&mut pair, 5, &[7; 300]);
        let mut reply = Vec::new();
        append(&mut reply, 1, b"header");
        append(&mut reply, 2, &pair);
        assert_eq!(value_bytes(&reply).unwrap(), Some(300));
        assert_eq!(value_bytes(&reply[..8]).unwrap(), None);
        assert!(value_bytes(&reply[..reply.len() - 1]).is_err());
        assert!(value_bytes(&[0xff; 20]).is_err());
        assert!(value_bytes(&[1 << 3 | 3]).is_err());
    }

    #[test]
    fn tells_which_branch_a_transaction_has_taken() {
        let reply = |branch| {
            let (mut reply, mut response) = (Vec::new(), Vec::new());
            append(&mut response, branch, b"answer");
            append(&mut reply, 3, &response);
            reply
        };
        assert_eq!(read_instead(&reply(1)).unwrap(), Some(&b"answer"[..]));
        assert_eq!(read_instead(&reply(2)).unwrap(), None);
        assert!(read_instead(&reply(3)).is_err() && read_instead(b"").is_err());
    }

    #[test]
    fn a_transaction_holds_its_writes() {
        let puts = [put(b"a", b"1"), put(b"b", &[2; 200])];
        let bytes = transaction(puts.clone().into_iter());
        let operation = find(&bytes, 2).unwrap().unwrap();
        assert_eq!(find(operation, 2).unwrap(), Some(&puts[0][..]));
    }
}
