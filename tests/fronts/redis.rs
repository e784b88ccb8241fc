//! The Redis protocol.

use crate::exchange;
use crate::tools::cluster::Cluster;

/// Sends commands as one pipeline, and checks the reply of each. Its lines are joined by spaces.
#[track_caller]
fn check(cluster: &Cluster, node: usize, session: &[(&str, &str)]) {
    let commands = String::from_iter(session.iter().map(|(command, _)| format!("{command}\r\n")));
    let replies = String::from_iter(session.iter().map(|(_, reply)| format!("{reply} ")));
    let text = format!("{}\r\n{commands}QUIT\r\n", cluster.select());
    let answered = exchange(cluster.addrs[node], &text).replace("\r\n", " ");
    assert_eq!(answered, format!("+OK {replies}+OK "));
}

#[test]
fn each_type_is_written_at_one_node_and_read_at_another() {
    let cluster = Cluster::shared_of_four();
    check(
        &cluster,
        0,
        &[
            ("SET name ann EX 1000", "+OK"),
            ("INCRBY visits 5", ":5"),
            ("HSET cart tea 2", ":1"),
            ("SADD tags a b", ":2"),
            ("ZADD scores 2 bob 1 ann", ":2"),
        ],
    );
    check(
        &cluster,
        1,
        &[
            ("GET name", "$3 ann"),
            ("PERSIST name", ":1"),
            ("INCR visits", ":6"),
            ("HGET cart tea", "$1 2"),
            ("SCARD tags", ":2"),
            ("ZRANGE scores 0 -1", "*2 $3 ann $3 bob"),
            ("DEL name tags", ":2"),
        ],
    );
    check(&cluster, 2, &[("EXISTS name tags cart", ":1"), ("DBSIZE", ":3")]);
}

#[test]
fn locks_transactions_and_scripts_work_through_any_node() {
    let cluster = Cluster::shared_of_four();
    check(&cluster, 0, &[("SET lock ann NX", "+OK")]);
    check(
        &cluster,
        1,
        &[
            ("SET lock bob NX", "$-1"),
            ("MULTI", "+OK"),
            ("INCR hits", "+QUEUED"),
            ("EXPIRE hits 1000", "+QUEUED"),
            ("EXEC", "*2 :1 :1"),
        ],
    );
    check(&cluster, 2, &[(r#"EVAL "return redis.call('INCRBY', KEYS[1], 2)" 1 hits"#, ":3")]);
}
