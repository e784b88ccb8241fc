//! What each role may do, over each front.

use super::*;
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::wire::{ClusterRequest, Request};

/// The actions of a caller, each with the least role that it needs. `None` means that it needs no
/// token.
const WANTED: [(&str, Option<Role>); 17] = [
    ("probe", None),
    ("read a", Some(Role::Read)),
    ("read b", Some(Role::Read)),
    ("list all", Some(Role::Read)),
    ("status", Some(Role::Read)),
    ("write a", Some(Role::Write)),
    ("read a set in a", Some(Role::Read)),
    ("read a type in b", Some(Role::Read)),
    ("increment in a", Some(Role::Write)),
    ("increment in b", Some(Role::Write)),
    ("run a script in a", Some(Role::Write)),
    ("run a script in b", Some(Role::Write)),
    ("run a read-only script in a", Some(Role::Read)),
    ("change the ring", Some(Role::Admin)),
    ("list policies", Some(Role::Read)),
    ("set a policy", Some(Role::Admin)),
    ("unset a policy", Some(Role::Admin)),
];

/// Whether a token with this role and these buckets may perform the action.
fn may(wanted: (&str, Option<Role>), role: Option<Role>, buckets: &str) -> bool {
    let (what, needed) = wanted;
    let elsewhere = !matches!(what, "probe" | "status") && !what.ends_with(" a") && buckets != "*";
    needed.is_none_or(|needed| role.is_some_and(|role| role >= needed) && !elsewhere)
}

fn over_native(at: SocketAddr, what: &str, token: &Token) -> Option<bool> {
    let client = connect(at, token).expect("every token lets its holder in");
    let ask = |question| client.ask(question);
    let bucket = |name| ringdove::key::Key::new(name, b"k").unwrap();
    let ended = match what {
        "read a" => rt::block_on(client.get(&bucket("a")).send()).map(drop),
        "read b" => rt::block_on(client.get(&bucket("b")).send()).map(drop),
        "write a" => rt::block_on(client.put(&bucket("a"), "v").send()).map(drop),
        "list all" => rt::block_on(ask(Question::Siblings { bucket: None, limit: 9 })).map(drop),
        "status" => rt::block_on(ask(Question::Status)).map(drop),
        "change the ring" => {
            let changes = vec![ProposedChange::Pause];
            rt::block_on(ask(Question::Change { basis: String::new(), changes })).map(drop)
        }
        "list policies" => rt::block_on(client.policies()).map(drop),
        "set a policy" => {
            rt::block_on(client.set_policy(&"a".parse().unwrap(), Default::default())).map(drop)
        }
        "unset a policy" => rt::block_on(client.unset_policy(&"a".parse().unwrap())).map(drop),
        _ => return None,
    };
    match ended {
        Ok(()) => Some(true),
        Err(RequestError::Refused(failure)) if failure.to_string().contains("needs the role") => {
            assert_eq!(failure.code(), FailureCode::Refused);
            Some(false)
        }
        Err(other) => panic!("{what}: {other}"),
    }
}

fn over_http(
    at: SocketAddr,
    secret: &ClusterSecret,
    what: &str,
    token: Option<&Token>,
) -> Option<u16> {
    let pause = r#"{"changes":[{"change":"pause"}]}"#;
    let (method, path, body) = match what {
        "probe" => ("GET", "/health/ready", ""),
        "read a" => ("GET", "/v1/kv/a/k", ""),
        "read b" => ("GET", "/v1/kv/b/k", ""),
        "write a" => ("PUT", "/v1/kv/a/k", "v"),
        "read a set in a" => ("GET", "/v1/set/a/s", ""),
        "read a type in b" => ("GET", "/v1/type/b/k", ""),
        "increment in a" => ("POST", "/v1/counter/a/n", r#"{"op":"increment","by":1}"#),
        "increment in b" => ("POST", "/v1/counter/b/n", r#"{"op":"increment","by":1}"#),
        "list all" => ("GET", "/v1/siblings", ""),
        "status" => ("GET", "/v1/status", ""),
        "change the ring" => ("POST", "/v1/apply", pause),
        "list policies" => ("GET", "/v1/policies", ""),
        "set a policy" => ("PUT", "/v1/policies/a", "{}"),
        "unset a policy" => ("DELETE", "/v1/policies/a", ""),
        _ => return None,
    };
    Some(status(&answer(tls(at, secret), &http(method, path, token, body))))
}

pub(super) fn over_redis(
    at: SocketAddr,
    secret: &ClusterSecret,
    what: &str,
    token: Option<&Token>,
) -> Option<String> {
    let command = match what {
        "read a" => "SELECT 1\r\nGET k",
        "read b" => "SELECT 2\r\nGET k",
        "write a" => "SELECT 1\r\nSET k v",
        _ if what.contains("script") && !cfg!(feature = "lua") => return None,
        "run a script in a" => "SELECT 1\r\nEVAL \"redis.call('SET', 'k', 'v')\" 1 k",
        "run a script in b" => "SELECT 2\r\nEVAL \"redis.call('GET', 'k')\" 1 k",
        "run a read-only script in a" => "SELECT 1\r\nEVAL_RO \"redis.call('GET', 'k')\" 1 k",
        "list all" => "RD.SIBLINGS",
        "status" => "INFO",
        _ => return None,
    };
    let login = token.map(|token| format!("AUTH {}\r\n", *token.to_text())).unwrap_or_default();
    let answer = answer(tls(at, secret), format!("{login}{command}\r\nQUIT\r\n").as_bytes());
    let said = answer.strip_suffix("+OK\r\n").unwrap_or_else(|| panic!("{what}: {answer:?}"));
    Some(said.to_owned())
}

#[test]
fn an_http_client_learns_what_its_token_allows() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1], &secret);
    let get = |path, token| answer(tls(cluster.addrs[0], &secret), &http("GET", path, token, ""));
    let rights = |token| -> serde_json::Value {
        let answer = get("/v1/access", token);
        assert_eq!(status(&answer), 200, "{answer}");
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    // The expiry time is in minutes since 1970.
    let grant = Grant::new(Role::Read, "cart*".parse().unwrap(), Some(68_374_080));
    let reader = Token::new(&secret, &grant);
    let expected = serde_json::json!({
        "role": "read", "buckets": "cart*", "token": number_text(grant.number),
        "expires_at": "2100-01-01T00:00:00.000Z", "problem": null,
    });
    assert_eq!(rights(Some(&reader)), expected);
    let foreign = token(&ClusterSecret::random(), Role::Admin, "*");
    for refused in [rights(None), rights(Some(&foreign))] {
        assert!(refused["role"].is_null() && refused["problem"].is_string(), "{refused}");
    }
    // The names of other buckets are not for this token.
    assert_eq!(["/v1/node", "/v1/nodes"].map(|path| status(&get(path, None))), [401, 401]);
    let buckets = [None, Some(&reader)].map(|token| status(&get("/v1/buckets", token)));
    assert_eq!(buckets, [401, 403]);
}

#[test]
fn each_role_may_do_what_the_table_says_over_each_front() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[2], &secret);
    let at = cluster.addrs[0];
    for (database, bucket) in [(1, "a"), (2, "b")] {
        let map = SettingChange::MapDatabase {
            database,
            bucket: Some(bucket.to_owned()),
            is_confirmed: true,
        };
        rt::block_on(cluster.client(0).execute(Request::Cluster(ClusterRequest::Change(map))))
            .unwrap();
    }
    let roles = Role::ALL.into_iter().flat_map(|role| [(role, "*"), (role, "a*")]);
    for (role, buckets) in roles {
        let token = token(&secret, role, buckets);
        for wanted in WANTED {
            let (what, allowed) = (wanted.0, may(wanted, Some(role), buckets));
            let about = format!("{role} of {buckets}: {what}");
            assert!(over_native(at, what, &token).is_none_or(|done| done == allowed), "{about}");
            let status = over_http(at, &secret, what, Some(&token));
            assert!(status.is_none_or(|status| (status != 403) == allowed), "{about}: {status:?}");
            if let Some(said) = over_redis(at, &secret, what, Some(&token)) {
                assert_eq!(!said.contains("-NOPERM"), allowed, "{about}: {said}");
            }
        }
    }
    for wanted in WANTED {
        let (what, allowed) = (wanted.0, may(wanted, None, ""));
        let status = over_http(at, &secret, what, None);
        assert!(status.is_none_or(|status| (status != 401) == allowed), "{what}");
        let said = over_redis(at, &secret, what, None);
        assert!(said.is_none_or(|said| said.contains("-NOAUTH")), "{what}");
    }
}
