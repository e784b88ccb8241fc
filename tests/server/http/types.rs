//! Counters, maps, sets and sorted sets over HTTP.

use std::collections::BTreeSet;

use data_encoding::BASE64;
use serde_json::{Value, json};

use super::{Answer, Http};
use crate::{Cluster, eventually};

const BODY: (&str, &str) = ("content-type", "application/json");

impl Http {
    fn get(&mut self, path: &str) -> Answer {
        self.ask(&format!("GET /v1/{path}"), &[], b"")
    }

    fn post(&mut self, path: &str, body: &Value) -> Answer {
        self.ask(&format!("POST /v1/{path}"), &[BODY], body.to_string().as_bytes())
    }

    /// The members on all pages of a listing.
    fn pages(&mut self, path: &str) -> Vec<Vec<Value>> {
        let (mut pages, mut after) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("{path}&after={after}")).ok();
            pages.push(page["members"].as_array().unwrap().clone());
            after = page["next"].as_str().unwrap().to_owned();
            if after.is_empty() {
                return pages;
            }
        }
    }

    /// The names on each page of a listing, with `|` between the pages.
    fn names(&mut self, path: &str) -> String {
        let names =
            |page: &Vec<Value>| page.iter().map(|it| it["name"].as_str().unwrap()).collect();
        self.pages(path).iter().map(names).collect::<Vec<String>>().join("|")
    }
}

impl Answer {
    #[track_caller]
    fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text());
        self.json()
    }

    fn error(&self) -> String {
        format!("{} {}", self.status, self.code())
    }
}

fn add(by: impl Into<Value>) -> Value {
    json!({"op": "increment", "by": by.into()})
}

fn change(op: &str, names: &[&str]) -> Value {
    json!({"op": op, "members": Vec::from_iter(names.iter().map(|name| json!({"name": name})))})
}

#[test]
fn a_counter_is_exact_through_every_node_and_tells_who_added_what() {
    let cluster = Cluster::start(&[1, 2, 1]);
    cluster.set_policy("b", |it| it.coordinator = ringdove_protocol::ring::CoordinatorChoice::Any);
    let mut nodes = Vec::from_iter(cluster.addrs.iter().map(|addr| Http::to(*addr)));
    assert_eq!(nodes[0].get("counter/b/n").error(), "404 not_found");
    let steps = [
        (json!(9_007_199_254_740_993_u64), "9007199254740993"),
        (json!(0.1), "9007199254740993.1"),
        (json!("-0.35"), "9007199254740992.75"),
    ];
    for (node, (by, sum)) in nodes.iter_mut().zip(steps) {
        assert_eq!(node.post("counter/b/n", &add(by)).ok(), json!({"outcome": "ok", "value": sum}));
    }
    let http = &mut nodes[0];
    let explained = http.get("counter/b/n?explain&r=all").ok();
    let writes = explained["contributions"].as_array().unwrap();
    let all = |field| BTreeSet::from_iter(writes.iter().map(|it| it[field].as_str().unwrap()));
    assert_eq!(all("added"), ["-0.35", "0.1", "9007199254740993"].into());
    assert_eq!((all("via").len(), all("written_by")), (3, ["http"].into()));
    assert_eq!(http.get("kv/b/n").text(), "9007199254740992.75");
    assert_eq!(http.get("type/b/n").ok(), json!({"type": "counter"}));

    assert_eq!(http.post("counter/b/n", &add(i64::MAX)).error(), "409 overflow");
    http.ask("PUT /v1/kv/b/n", &[], b"40").ok();
    assert_eq!(http.get("type/b/n").ok(), json!({"type": "value"}));
    assert_eq!(http.post("counter/b/n", &add(2)).ok()["value"], "42");
    http.ask("PUT /v1/kv/b/n", &[], b"tea").ok();
    assert_eq!(http.post("counter/b/n", &add(1)).error(), "409 not_a_number");
    assert_eq!(http.get("counter/b/n").error(), "409 not_a_number");
    http.ask("DELETE /v1/kv/b/n", &[], b"").ok();
    assert_eq!(http.get("type/b/n").error(), "404 not_found");
}

#[test]
fn a_map_keeps_any_bytes_and_its_pages_can_be_put_again() {
    let cluster = Cluster::start(&[1, 1, 1, 1]);
    let (mut http, mut other) = (Http::to(cluster.addrs[0]), Http::to(cluster.addrs[3]));
    assert_eq!(http.get("map/b/m").ok(), json!({"members": [], "next": "", "count": 0}));
    let mut members =
        Vec::from_iter((0..250).map(|at| json!({"name": at.to_string(), "value": "1"})));
    members.push(json!({"name_base64": "/wA=", "value_base64": "/g=="}));
    members.push(json!({"name": "", "value": ""}));
    let put = json!({"op": "put", "members": members});
    assert_eq!(
        http.post("map/b/m", &put).ok(),
        json!({"outcome": "ok", "added": 252, "count": 252})
    );

    let pages = other.pages("map/b/m?r=all");
    assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), [100, 100, 52]);
    let texts = |all: &[Value]| BTreeSet::from_iter(all.iter().map(Value::to_string));
    assert_eq!(texts(&pages.concat()), texts(&members));
    assert_eq!(other.post("map/b/m", &json!({"op": "put", "members": pages[0]})).ok()["added"], 0);
    let binary = json!({"name_base64": "/wA=", "value_base64": "/g==", "count": 252});
    assert_eq!(other.get("map/b/m?name_base64=%2FwA%3D").ok(), binary);
    assert_eq!(other.get("map/b/m?name=").ok()["value"], "");

    let increment = json!({"op": "increment", "name": "7", "by": 2});
    assert_eq!(other.post("map/b/m", &increment).ok()["value"], "3");
    let writes = &http.get("map/b/m?name=7&explain").ok()["contributions"];
    assert_eq!((&writes[0]["value"], &writes[1]["added"]), (&json!("1"), &json!("2")));
    let removed = http.post("map/b/m", &change("remove", &["7", "none"])).ok();
    assert_eq!(removed, json!({"outcome": "ok", "removed": 1, "count": 251}));
    assert_eq!(other.get("map/b/m?name=7&explain").error(), "404 not_found");
    assert_eq!(http.get("kv/b").ok()["keys"].as_array().unwrap().len(), 1);
}

#[test]
fn a_sorted_set_is_paged_by_score_name_and_rank_in_both_directions() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let scores = [
        ("a", json!("-inf")),
        ("b", json!(1)),
        ("c", json!(1)),
        ("d", json!(2.5)),
        ("e", json!("9")),
    ];
    let members = scores.map(|(name, score)| json!({"name": name, "score": score}));
    http.post("sorted/b/z", &json!({"op": "put", "members": members})).ok();
    for (query, expected) in [
        ("limit=2", "ab|cd|e"),
        ("limit=5", "abcde"),
        ("limit=2&reverse", "ed|cb|a"),
        ("limit=1&min=1&max=(9", "b|c|d"),
        ("min=(1&reverse", "ed"),
        ("min=10", ""),
        ("limit=2&range=rank&min=1&max=-2", "bc|d"),
        ("limit=2&range=rank&max=2&reverse", "ed|c"),
    ] {
        assert_eq!(http.names(&format!("sorted/b/z?{query}")), expected, "{query}");
    }
    let page = http.get("sorted/b/z?max=1&limit=1").ok();
    assert_eq!(page["members"], json!([{"name": "a", "score": "-inf"}]));
    assert_eq!((&page["in_range"], &page["count"]), (&json!(3), &json!(5)));
    let found = json!({"name": "d", "score": 2.5, "rank": 1, "count": 5});
    assert_eq!(http.get("sorted/b/z?name=d&reverse").ok(), found);

    let rising =
        json!([{"name": "d", "score": 1}, {"name": "b", "score": 3}, {"name": "f", "score": 4}]);
    let put = http.post("sorted/b/z", &json!({"op": "put", "members": rising, "if": "greater"}));
    assert_eq!(put.ok(), json!({"outcome": "ok", "added": 1, "changed": 1, "count": 6}));
    let mut increment = |name, by, when| {
        http.post("sorted/b/z", &json!({"op": "increment", "name": name, "by": by, "if": when}))
    };
    assert_eq!(increment("c", "9.5", "present").ok()["score"], 10.5);
    assert_eq!(increment("g", "1", "present").error(), "412 condition_not_met");
    assert_eq!(increment("a", "inf", "present").error(), "409 undefined_score");
    let trim = json!({"op": "remove_range", "range": "rank", "max": -4});
    assert_eq!(http.post("sorted/b/z", &trim).ok()["removed"], 3);
    assert_eq!(http.names("sorted/b/z?"), "fec");

    let members = ["p", "q", "r", "s"].map(|name| json!({"name": name, "score": 0}));
    http.post("sorted/b/names", &json!({"op": "put", "members": members})).ok();
    assert_eq!(http.names("sorted/b/names?range=name&min=(p&max=%5Bs&limit=2"), "qr|s");
}

#[test]
fn both_sides_of_a_split_merge_and_say_when_they_fall_short() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (mut alone, mut most) = (Http::to(cluster.addrs[0]), Http::to(cluster.addrs[1]));
    alone.post("set/b/cart?w=all", &change("put", &["t", "j"])).ok();
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    assert_eq!(alone.post("counter/b/n", &add(100)).error(), "503 level_not_met");
    assert_eq!(alone.get("set/b/cart").error(), "503 level_not_met");
    let short = alone.post("counter/b/n?available", &add(1));
    assert_eq!(short.ok(), json!({"outcome": "ok", "value": "1", "short": true}));
    assert_eq!(short.header("ringdove-short"), Some("true"));
    alone.post("set/b/cart?w=one&r=one", &change("put", &["t", "m"])).ok();
    most.post("counter/b/n", &add(2)).ok();
    most.post("set/b/cart", &change("remove", &["t", "j"])).ok();
    cluster.links.heal();
    cluster.wait_until_whole();
    // This read also brings the node all writes of the set.
    most.get("set/b/cart?r=all").ok();
    let merged = most.get("counter/b/n?r=all").ok();
    assert_eq!(merged["value"], "3");
    // The second write of `t` was concurrent with its removal.
    assert_eq!(BTreeSet::from_iter(most.names("set/b/cart?r=quorum").chars()), ['m', 't'].into());
}

#[test]
fn a_request_without_a_level_follows_the_policy_of_its_bucket() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("PUT /v1/policies/carts", &[BODY], br#"{"available":true}"#).ok();
    eventually("the node has the policy", || {
        let list = http.get("policies").ok();
        if list == json!([]) { Err(list.to_string()) } else { Ok(()) }
    });
    cluster.wait_until_whole();
    cluster.cut_off_first();
    let put = change("put", &["tea"]);
    assert_eq!(http.post("set/carts/ann", &put).ok()["short"], true);
    let page = json!({"members": [{"name": "tea"}], "next": "", "count": 1, "short": true});
    assert_eq!(http.get("set/carts/ann").ok(), page);
    // A read level leaves the policy's options to a write, but not to a read.
    assert_eq!(http.post("set/carts/ann?r=quorum", &put).ok()["short"], true);
    assert_eq!(http.get("set/carts/ann?r=quorum").error(), "503 level_not_met");
    for refused in ["set/other/ann", "set/carts/ann?w=quorum"] {
        assert_eq!(http.post(refused, &put).error(), "503 level_not_met", "{refused}");
    }
}

#[test]
fn a_ttl_counts_only_for_a_new_key_and_overrides_that_of_the_policy() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("PUT /v1/policies/b", &[BODY], br#"{"ttl_ms":3600000}"#).ok();
    let mut put = |key: &str, ttl: &[(&str, &str)]| {
        let (headers, body) = ([&[BODY], ttl].concat(), change("put", &["tea"]).to_string());
        let answer = http.ask(&format!("POST /v1/set/b/{key}"), &headers, body.as_bytes());
        assert_eq!(answer.ok()["expires_at"].as_str(), answer.header("ringdove-expires-at"));
        answer.header("ringdove-expires-at").map(str::to_owned)
    };
    let by_policy = eventually("the policy applies", || {
        put(&rand::random::<u64>().to_string(), &[]).ok_or_else(|| "no TTL".to_owned())
    });
    let first = put("k", &[("ringdove-ttl", "200years")]).unwrap();
    assert!(first.as_str() > "2200" && by_policy.as_str() < "2200", "{first}, {by_policy}");
    assert_eq!(put("k", &[("ringdove-ttl", "1h")]), Some(first));

    http.ask("PUT /v1/ttl/b/k", &[("ringdove-expires-at", "2999-01-31T12:00:00Z")], b"").ok();
    let about = json!({"type": "set", "count": 1, "expires_at": "2999-01-31T12:00:00.000Z"});
    assert_eq!(http.get("type/b/k").ok(), about);
    http.ask("PUT /v1/ttl/b/k", &[("ringdove-ttl", "1ms")], b"").ok();
    eventually("the set expires", || {
        let page = http.get("set/b/k").ok();
        if page["members"] == json!([]) { Ok(()) } else { Err(page.to_string()) }
    });
}

#[test]
fn the_path_of_another_type_names_the_right_one() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.post("set/b/a%3F%2F%FF", &change("put", &["tea"])).ok();
    for answer in [
        http.get("kv/b/a%3F/%FF"),
        http.get("map/b/a%3F/%FF"),
        http.get("sorted/b/a%3F/%FF?name=tea"),
        http.post("counter/b/a%3F/%FF", &add(1)),
    ] {
        assert_eq!(answer.error(), "409 wrong_type");
        assert_eq!(answer.json()["error"]["hint"], "use /v1/set/b/a%3F%2F%FF");
    }
    let line = json!({"op": "get", "key_base64": BASE64.encode(b"a?/\xff")}).to_string();
    let batch =
        http.ask("POST /v1/kv/b", &[("content-type", "application/x-ndjson")], line.as_bytes());
    assert_eq!(batch.code(), "wrong_type");
    http.post("counter/b/n", &add(1)).ok();
    for (key, advice) in [
        ("a%3F/%FF", "is a set; GET /v1/set/b/a%3F%2F%FF?name=NAME&explain "),
        ("n", "is a counter; GET /v1/counter/b/n?explain "),
        ("plain", "has no value."),
    ] {
        let told = http.get(&format!("explain/b/{key}")).ok();
        assert!(told["verdict"].as_str().unwrap().contains(advice), "{told}");
    }
    http.ask("PUT /v1/kv/b/plain", &[], b"tea").ok();
    let hint = &http.get("set/b/plain").json()["error"]["hint"];
    assert_eq!(hint, "use /v1/kv/b/plain or /v1/counter/b/plain");
}

#[test]
fn an_invalid_request_says_why_and_writes_nothing() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let many = change("put", &["x"; 10_001]).to_string();
    let long = change("put", &["tea", &"x".repeat(4_097)]).to_string();
    for (shape, body, why) in [
        ("counter", r#"["increment"]"#, "expected an object"),
        ("counter", r#"{"op":"increment"}"#, "lacks by"),
        ("counter", r#"{"op":"increment","by":true}"#, "neither a number nor text"),
        ("counter", r#"{"op":"increment","by":1e30}"#, "not a valid amount"),
        ("counter", r#"{"op":"increment","by":1,"name":"a"}"#, "takes no name"),
        ("counter", r#"{"op":"put","members":[]}"#, "has no such op"),
        ("set", r#"{"op":"put","members":["a"]}"#, "member 1"),
        ("set", r#"{"op":"put","members":[{"name":"a","value":"1"}]}"#, "one too many"),
        ("set", r#"{"op":"put","members":[{"name":"a"}],"if":"absent"}"#, "takes no `if`"),
        ("set", r#"{"op":"put","members":[{"name":"a","name_base64":"YQ=="}]}"#, "both name"),
        ("set", &many, "at most 10000 members"),
        ("set", &long, "4097 bytes"),
        ("map", r#"{"op":"put","members":[{"name":"a"}]}"#, "lacks a field"),
        ("map", r#"{"op":"put","members":[],"ttl":"1s"}"#, "unknown field"),
        ("sorted", r#"{"op":"put","members":[{"name":"a","score":"nan"}]}"#, "not a score"),
        ("sorted", r#"{"op":"put","members":[],"if":"greater,less"}"#, "exclude each other"),
        ("sorted", r#"{"op":"remove_range"}"#, "no bound"),
    ] {
        let answer = http.ask(&format!("POST /v1/{shape}/b/k"), &[BODY], body.as_bytes());
        assert!(answer.status == 400 && answer.text().contains(why), "{why}: {}", answer.text());
    }
    let body = add(1).to_string();
    for (header, status) in [
        (("idempotency-key", "once"), 400),
        (("ringdove-context", "AAAA"), 400),
        (("ringdove-ttl", "0s"), 400),
        (("origin", "http://other.example"), 403),
    ] {
        let answer = Http::to(cluster.addrs[0]).ask(
            "POST /v1/counter/b/k",
            &[BODY, header],
            body.as_bytes(),
        );
        assert_eq!(answer.status, status, "{header:?}");
    }
    let form = Http::to(cluster.addrs[0]).ask("POST /v1/counter/b/k", &[], body.as_bytes());
    assert_eq!(form.status, 415);
    assert_eq!(http.ask("DELETE /v1/set/b/k", &[], b"").header("allow"), Some("GET, HEAD, POST"));
    for path in [
        "set/b/k?limit=0",
        "set/b/k?after=x",
        "set/b/k?explain",
        "set/b/k?min=1",
        "set/b/k?name=a&limit=1",
        "sorted/b/k?after=7",
        "sorted/b/k?range=name&min=a",
        "sorted/b/k?range=rank&max=1.5",
        "counter/b/k?name=a",
    ] {
        assert_eq!(http.get(path).error(), "400 invalid", "{path}");
    }
    assert_eq!(http.get("type/b/k").error(), "404 not_found");
}

#[test]
fn the_largest_values_are_read_one_to_a_page() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let mut put = |name, len| {
        let value = "x".repeat(len);
        let body = format!(r#"{{"op":"put","members":[{{"name":"{name}","value":"{value}"}}]}}"#);
        http.ask("POST /v1/map/b/m", &[BODY], body.as_bytes()).status
    };
    assert_eq!([put("a", 8 << 20), put("b", 5 << 20), put("c", (8 << 20) + 1)], [200, 200, 400]);
    let names = http.names("map/b/m?");
    assert!(names == "a|b" || names == "b|a", "{names}");
    let one = http.get("map/b/m?name=a&explain").ok();
    let lengths =
        [&one["value"], &one["contributions"][0]["value"]].map(|it| it.as_str().map(str::len));
    assert_eq!((lengths, &one["count"]), ([Some(8 << 20), Some(256)], &json!(2)));
}
