//! What an import reads of a Redis server: its URL, and its replies.

use ringdove_resp::{RedisAddress, SourceReply};

pub(crate) fn check(input: &[u8]) {
    let mut rest = input;
    if let Ok(reply) = SourceReply::read(&mut rest) {
        let whole = &input[..input.len() - rest.len()];
        assert_eq!(SourceReply::read(&mut &whole[..]).ok(), Some(reply));
        assert!(SourceReply::read(&mut &whole[..whole.len() - 1]).is_err());
    }
    if let Ok(Ok(address)) = str::from_utf8(input).map(RedisAddress::parse) {
        let shown = RedisAddress::parse(&format!("redis://{address}"))
            .expect("it is shown as a URL has it");
        assert!(
            shown.password.is_none() && (shown.host, shown.port) == (address.host, address.port)
        );
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let replies = "*4\r\n$1\r\n0\r\n*2\r\n+OK\r\n$-1\r\n:-2\r\n-ERR no\r\n";
    [replies, "rediss://ann:p%40ss@[::1]:6380/2", "redis://db"].map(Vec::from).into()
}
