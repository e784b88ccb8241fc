//! Every command with too few arguments, and with extreme numbers: the node answers and goes on.

use super::{Redis, Reply};
use crate::Cluster;

/// Commands that wait, or that change how the connection behaves.
const SKIPPED: &str = "quit reset hello multi subscribe psubscribe unsubscribe punsubscribe \
                       rd.watch rd.level select";
const NUMBERS: [&str; 4] =
    ["0", "9223372036854775807", "-9223372036854775808", "18446744073709551615"];
const FORMS: [&str; 7] =
    ["#", "k #", "k # #", "k 0 #", "k a #", "k 0 COUNT #", "k -inf +inf LIMIT # #"];

#[test]
fn no_command_stops_a_node() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let names = Vec::from_iter(redis.ask("COMMAND LIST").items().iter().map(Reply::text));
    let is_skipped = |name: &str| SKIPPED.split(' ').any(|it| it.eq_ignore_ascii_case(name));
    for name in names.iter().filter(|name| !is_skipped(name)) {
        let filling = match name.to_ascii_lowercase().as_bytes() {
            [b'h', ..] => "HSET k a 1 b 2",
            [b'z', ..] => "ZADD k 1 a 2 b",
            [b's', b'r' | b's' | b'p', ..] => "SADD k a b",
            _ => "SET k 1",
        };
        let mut commands = vec![name.clone(), format!("{name} k")];
        for number in NUMBERS {
            commands.extend(["DEL k", filling].map(str::to_owned));
            commands.extend(FORMS.map(|form| format!("{name} {}", form.replace('#', number))));
        }
        commands.push("PING".to_owned());
        assert_eq!(redis.pipeline(&commands).last().unwrap().text(), "PONG", "{name}");
    }
}
