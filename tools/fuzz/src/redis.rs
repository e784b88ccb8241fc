//! Commands of the Redis protocol. The first byte of the input sets the size of the pieces in which
//! the rest arrives.

use bytes::Bytes;
use ringdove_resp::{Batchable, Parsed, Parser, ProtocolError};

use crate::memory;

/// The name and the arguments of a command.
type Arguments = Vec<Bytes>;
/// The commands in the bytes, and how they end: the number of bytes that must be there, or an
/// error.
type Read = (Vec<Arguments>, Result<usize, ProtocolError>);

pub(crate) fn check(input: &[u8]) {
    let Some((&piece, bytes)) = input.split_first() else { return };
    let [whole, pieces] = [bytes.len(), usize::from(piece)].map(|piece| {
        // Allocated first, because this list is not the parser's memory. A command has at least one
        // byte.
        let commands = Vec::with_capacity(bytes.len());
        memory::fixed(bytes.len(), || read(bytes, piece.max(1), commands))
    });
    assert_eq!(pieces, whole);
    // A batched command that is declined is parsed later, and that must not fail.
    if let Some(command) = Batchable::of(bytes) {
        let Ok(Parsed::Command(arguments, len)) = Parser::default().parse(bytes) else {
            panic!("what is batched is no command");
        };
        assert_eq!((&arguments[1][..], len), (command.key, command.bytes.len()));
    }
    for arguments in whole.0 {
        let encoded = encoded(&arguments);
        let len = encoded.len();
        let again = Parser::default().parse(&encoded);
        assert_eq!(again, Ok(Parsed::Command(arguments, len)));
    }
}

/// Reads all commands from bytes that arrive in pieces.
fn read(bytes: &[u8], piece: usize, mut commands: Vec<Arguments>) -> Read {
    let (mut parser, mut from) = (Parser::default(), 0);
    let mut end = piece.min(bytes.len());
    loop {
        let arrived = &bytes[from..end];
        match parser.parse(arrived) {
            Err(why) => return (commands, Err(why)),
            Ok(Parsed::Command(arguments, len)) => {
                assert!(len > 0 && len <= arrived.len());
                commands.push(arguments);
                from += len;
            }
            Ok(Parsed::Needs(needs)) => {
                assert!(needs > arrived.len(), "it has as many bytes as it needs");
                if end == bytes.len() {
                    return (commands, Ok(needs));
                }
                end = bytes.len().min(end + piece);
            }
        }
    }
}

fn encoded(arguments: &[Bytes]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}
