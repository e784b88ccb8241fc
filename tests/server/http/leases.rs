//! Leases over HTTP.

use std::sync::Mutex;

use super::{Answer, Http, ask};
use crate::{Cluster, eventually};

const HOUR: (&str, &str) = ("ringdove-ttl", "1h");

fn fence(answer: &Answer) -> (&'static str, &str) {
    ("ringdove-fence", answer.header("ringdove-fence").unwrap_or_else(|| panic!("{answer:?}")))
}

fn number(answer: &Answer) -> u64 {
    answer.json()["fence"].as_u64().unwrap_or_else(|| panic!("{answer:?}"))
}

#[test]
fn a_lease_is_acquired_renewed_inspected_and_released() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let mut send = |method: &str, headers: &[(&str, &str)]| {
        http.ask(&format!("{method} /v1/lease/b/job"), headers, b"")
    };
    assert_eq!(send("GET", &[]).problem(), "404 not_found");
    let ann = [HOUR, ("ringdove-writer", "%22%C3%84nn%22 2"), ("idempotency-key", "7")];
    let held = send("POST", &ann);
    assert_eq!((held.status, &held.json()["holder"]), (200, &"\"Änn\" 2".into()), "{held:?}");
    assert_eq!(fence(&held).1, number(&held).to_string());
    assert_eq!(number(&send("POST", &ann)), number(&held), "a retry finds its own lease");
    let refused = send("POST", &ann[..2]);
    assert_eq!(refused.problem(), "409 lease_held");
    assert_eq!(refused.json()["lease"]["fence"], number(&held));
    assert_eq!(refused.header("ringdove-fence"), None);

    assert_eq!(number(&send("PUT", &[fence(&held), ("ringdove-ttl", "9h")])), number(&held));
    assert!(send("GET", &[]).json()["remaining_ms"].as_u64().unwrap() > 3_600_000);
    assert_eq!(send("DELETE", &[("ringdove-fence", "0")]).problem(), "412 lease_lost");
    assert_eq!(send("DELETE", &[fence(&held)]).json()["outcome"], "ok");
    assert_eq!(send("PUT", &[fence(&held), HOUR]).problem(), "412 lease_lost");

    let brief = send("POST", &[("ringdove-ttl", "1ms")]);
    let next =
        eventually("the lease expires", || send("POST", &[HOUR]).unless(&["409 lease_held"]));
    assert!(number(&held) < number(&next));
    // So short a lease can end before it is committed, and the outcome is then unknown.
    if brief.status != 504 {
        assert!(number(&held) < number(&brief) && number(&brief) < number(&next));
    }
    let late = send("PUT", &[fence(&held), HOUR]);
    assert_eq!((late.status, &late.json()["lease"]["fence"]), (412, &number(&next).into()));
}

#[test]
fn a_wrong_request_for_a_lease_is_refused() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let seven = ("ringdove-fence", "7");
    for (line, headers, body) in [
        ("POST ", [].as_slice(), ""),
        ("POST ", &[("ringdove-ttl", "0s")], ""),
        ("POST ", &[HOUR, seven], ""),
        ("POST ", &[HOUR, ("ringdove-expires-at", "2999-01-31T12:00:00Z")], ""),
        ("POST ", &[HOUR], "ann"),
        ("POST ?available", &[HOUR], ""),
        ("PUT ", &[HOUR], ""),
        ("PUT ", &[seven], ""),
        ("PUT ", &[HOUR, ("ringdove-fence", "-1")], ""),
        ("DELETE ", &[], ""),
        ("DELETE ", &[seven, HOUR], ""),
        ("GET ", &[seven], ""),
    ] {
        let refused = http.ask(&line.replace(' ', " /v1/lease/b/k"), headers, body.as_bytes());
        assert_eq!(refused.problem(), "400 invalid", "{line} {headers:?}");
    }
    assert_eq!(http.ask("GET /v1/lease/b/k", &[], b"").status, 404);
    http.ask("PUT /v1/kv/b/k", &[], b"v");
    assert_eq!(http.ask("POST /v1/lease/b/k", &[HOUR], b"").problem(), "409 not_a_lease");
}

#[test]
fn clients_hold_a_lease_one_after_the_other_while_a_node_dies() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let (addrs, doomed) = (&cluster.addrs, cluster.nodes[2].take().unwrap());
    // Each holder records its number when it begins and when it ends.
    let record = Mutex::new(Vec::new());
    let hold = |node: usize, name: &str| {
        let until = |method: &str, headers: &[(&str, &str)], statuses: &[u16]| {
            eventually(method, || {
                let answer = ask(addrs[node], &format!("{method} /v1/lease/b/k"), headers, b"");
                if statuses.contains(&answer.status) {
                    return Ok(answer);
                }
                // Another client has the lease, or the request has met the node that dies.
                answer.unless(&["409 lease_held", "503 not_decided", "504 outcome_unknown"])
            })
        };
        let held = until("POST", &[HOUR, ("idempotency-key", name)], &[200]);
        record.lock().unwrap().push(number(&held));
        let renewed = until("PUT", &[HOUR, fence(&held)], &[200, 412]);
        record.lock().unwrap().push(number(&renewed));
        // The retry of a release with an unknown outcome finds the lease gone.
        until("DELETE", &[fence(&held)], &[200, 412]);
    };
    std::thread::scope(|scope| {
        for client in 0..4 {
            scope.spawn(move || {
                (0..3).for_each(|round| hold(client % 2, &format!("{client}.{round}")))
            });
        }
        hold(2, "last");
        doomed.kill();
    });
    let mut record = record.into_inner().unwrap();
    assert!(record.len() == 26 && record.is_sorted(), "{record:?}");
    record.dedup();
    assert_eq!(record.len(), 13);
}
