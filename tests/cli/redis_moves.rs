//! Moves keys from a real Redis to a node, and back.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use super::process::{Ended, Peer, directory, ringdove, run};
use super::tools::{free_addr, output_of};
use crate::tools::TIMEOUT;

fn eventually(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A Redis on loopback that keeps nothing on its disk.
struct Redis {
    process: Child,
    addr: SocketAddr,
    _directory: TempDir,
}

impl Redis {
    fn start(flags: &[&str]) -> Self {
        Redis::start_with(None, flags)
    }

    fn start_with(settings_file: Option<&str>, flags: &[&str]) -> Self {
        let addr = free_addr();
        let directory = directory();
        let process = Command::new("redis-server")
            .args(settings_file)
            .args(["--bind", "127.0.0.1", "--port", &addr.port().to_string(), "--save", ""])
            .args(["--enable-debug-command", "yes"])
            .args(flags)
            .current_dir(&directory)
            .stdout(Stdio::null())
            .spawn()
            .expect("cannot run redis-server; .ci/programs installs it");
        eventually("Redis listens", || TcpStream::connect(addr).is_ok());
        Redis { process, addr, _directory: directory }
    }

    fn url(&self) -> String {
        format!("redis://{}", self.addr)
    }

    /// What redis-cli prints for this input.
    fn cli(&self, flags: &[&str], input: &[u8]) -> String {
        let mut command = Command::new("redis-cli");
        command.args(["-p", &self.addr.port().to_string()]).args(flags);
        let mut file = tempfile::NamedTempFile::new().expect("there is a temporary directory");
        file.write_all(input).expect("the disk has room");
        output_of(command.stdin(file.reopen().expect("the file still exists")))
    }

    fn ask(&self, lines: &str) -> String {
        self.cli(&[], lines.as_bytes())
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn numbered(count: u32, words: impl Fn(u32) -> String) -> String {
    (0..count).map(words).collect()
}

fn export(peer: &Peer, flags: &[&str]) -> std::process::Output {
    ringdove(&["export", "--format", "resp", "--endpoint", &peer.addr])
        .args(flags)
        .output()
        .expect("the binary starts")
}

/// The keys that a command has named as problems, in order.
fn named(ended: &Ended) -> Vec<String> {
    let problem =
        |line: &str| serde_json::from_str::<Value>(line).expect("each problem is a line of JSON");
    let name = |it: Value| {
        format!(
            "{} {:.6}",
            it["outcome"].as_str().expect("it is text"),
            it["key"].as_str().expect("it is text")
        )
    };
    let mut names = Vec::from_iter(ended.err.lines().map(problem).map(name));
    names.sort();
    names
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn keys_of_all_types_go_in_and_come_back_equal() {
    let [source, target] = [(); 2].map(|()| Redis::start(&[]));
    let dir = directory();
    let peer = Peer::start(dir.path());
    source.ask(&format!(
        "SET \"\\xff\\r\\n\" \"\\x00\\xfe\" PXAT 4000000000123\nSET empty \"\"\nINCRBY visits 7\n\
         HSET hash{}\nPEXPIREAT hash 4000000000456\nSADD set \"\" 1 a\nSELECT 3\n\
         ZADD sorted -inf a 0.1 b 1e300 c{}\nSELECT 5\nRPUSH list{}\nPEXPIREAT list 4000000000789\n",
        numbered(700, |it| format!(" field{it} {it}")),
        numbered(600, |it| format!(" {it} m{it}")),
        numbered(512, |it| format!(" {}", it % 7)),
    ));
    let before = source.ask("DEBUG DIGEST\nINFO persistence\n");
    // What is there already is replaced only on request, and the default TTL of a bucket does not apply.
    peer.typed("put hash other").with(0);
    peer.typed("bucket set default --ttl 1h").with(0);
    let import = |flags: &str| peer.typed(&format!("import {}{flags} -o json", source.url()));
    assert_eq!(named(&import("").with(1)), ["different hash", "unfit list"]);
    assert_eq!(peer.typed("get hash").with(0).out, "other");
    for (flags, count) in [(" --replace", "ok"), ("", "unchanged")] {
        let all = import(flags).with(1);
        assert_eq!((all.json()[count].as_u64(), named(&all)), (Some(6), vec!["unfit list".into()]));
        import("/5 --bucket serial:db256").with(0);
    }
    for flags in ["/0", "/3", "/5 --bucket serial:db256"] {
        import(&format!("{flags} --verify")).with(0);
    }
    assert_eq!(source.ask("DEBUG DIGEST\nINFO persistence\n"), before, "the source is only read");

    let all = export(&peer, &[]);
    assert_eq!(all.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&all.stderr).contains("the bucket serial:db256 is left out"));
    target.cli(&["--pipe"], &all.stdout);
    target.cli(&["--pipe", "-n", "5"], &export(&peer, &["-b", "serial:db256"]).stdout);
    let state =
        "DEBUG DIGEST\nPEXPIRETIME \"\\xff\\r\\n\"\nPEXPIRETIME hash\nSELECT 5\nPEXPIRETIME list\n";
    assert_eq!(target.ask(state), source.ask(state));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn every_key_that_does_not_fit_is_named_beforehand_and_leaves_nothing() {
    let source = Redis::start(&[]);
    let long = "n".repeat(5_000);
    source.ask(&format!(
        "SET good 1\nSET \"\" 1\nSET {long} 1\nSETRANGE large 9000000 x\nLPUSH list a\nSADD set {long}{}\n{}",
        numbered(1_000, |it| format!(" m{it}")),
        numbered(30, |it| format!("XADD stream{it} * a b\n")),
    ));
    let dry = run(&["import", &source.url(), "--dry-run", "-o", "json"]).with(1);
    let mut expected =
        ["", "large", "list", "nnnnnn", "set"].map(|it| format!("unfit {it}")).to_vec();
    expected.extend(vec!["unfit stream".to_owned(); 30]);
    assert_eq!(named(&dry), expected);
    let report = dry.json();
    assert_eq!(report["unsupported_commands"], serde_json::json!({"SETRANGE": 1, "XADD": 30}));
    assert_eq!(report["serial_only_commands"], serde_json::json!({"LPUSH": 1}));
    assert!(report["disk_bytes"].as_u64() > Some(100));
    let dir = directory();
    let peer = Peer::start(dir.path());
    assert_eq!(named(&peer.typed(&format!("import {} -o json", source.url())).with(1)), expected);
    assert_eq!(peer.typed("keys").with(0).out, "good\n");
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn verify_names_each_kind_of_difference_and_skip_existing_keeps_it() {
    let source = Redis::start(&[]);
    let dir = directory();
    let peer = Peer::start(dir.path());
    source.ask(
        "MSET same 1 value 1 ttl 1 type 1 gone 1\nHSET field a 1\nSADD size a\nRPUSH list a b\n",
    );
    let import =
        |flags: &str| peer.typed(&format!("import {} -b serial:b -o json{flags}", source.url()));
    import("").with(0);
    source.ask(
        "MSET value 2 new 1\nEXPIRE ttl 900\nDEL type gone\nSADD type a\nHSET field a 2\nSADD size b\nLSET list 1 c\n",
    );
    let different =
        |keys: &str| Vec::from_iter(keys.split(' ').map(|it| format!("different {it}")));
    assert_eq!(
        named(&import(" --verify").with(1)),
        different("field gone list new size ttl type value")
    );
    assert_eq!(import(" --skip-existing").with(0).json()["ok"], 1);
    assert_eq!(
        named(&import(" --verify").with(1)),
        different("field gone list size ttl type value")
    );
    assert_eq!(named(&import("").with(1)), different("field list size ttl type value"));
    import(" --replace").with(0);
    assert_eq!(named(&import(" --verify").with(1)), different("gone"));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_serial_bucket_takes_values_up_to_its_own_limit() {
    let source = Redis::start(&[]);
    source.ask("SETRANGE fits 4194303 x\nSETRANGE large 4194304 x\nRPUSH list a\n");
    let dir = directory();
    let peer = Peer::start(dir.path());
    for flags in ["", " --dry-run"] {
        let ended = peer.typed(&format!("import {} -b serial:b -o json{flags}", source.url()));
        let ended = ended.with(1);
        assert_eq!(
            (ended.json()["ok"].as_u64(), named(&ended)),
            (Some(2), vec!["unfit large".into()])
        );
        assert!(!ended.out.contains("LRANGE"), "the command's own reads are not the application's");
    }
}

/// Passes connections on to a server, and deletes the key `large` there when a page of it is asked for
/// again, which is when its copy has begun. Returns its own URL.
fn deleting_proxy(server: SocketAddr) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("redis://{}", listener.local_addr()?);
    std::thread::spawn(move || {
        // The command connects once to look for a cluster, and once to read.
        for client in listener.incoming().take(2) {
            let mut client = client?;
            let mut upstream = TcpStream::connect(server)?;
            let mut replies = (upstream.try_clone()?, client.try_clone()?);
            std::thread::spawn(move || std::io::copy(&mut replies.0, &mut replies.1));
            let mut buffer = [0; 4096];
            let mut pages = std::collections::BTreeSet::new();
            while let length @ 1.. = client.read(&mut buffer)? {
                let is_page = buffer[..length].windows(5).any(|it| it == b"HSCAN");
                if is_page && !pages.insert(buffer[..length].to_vec()) {
                    let mut other = TcpStream::connect(server)?;
                    other.write_all(b"DEL large\r\n")?;
                    other.read_exact(&mut [0])?;
                }
                upstream.write_all(&buffer[..length])?;
            }
        }
        Ok::<_, std::io::Error>(())
    });
    Ok(url)
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_part_of_a_collection_does_not_pass_for_all_of_it() {
    let source = Redis::start(&[]);
    source.ask(&format!("HSET large{}\n", numbered(2_000, |it| format!(" field{it} {it}"))));
    let dir = directory();
    let peer = Peer::start(dir.path());
    // This is what an interrupted import leaves.
    peer.typed("map set large field1 1").with(0);
    let repeated = peer.typed(&format!("import {} --skip-existing -o json", source.url()));
    assert_eq!(named(&repeated.with(1)), ["different large"]);

    let url = deleting_proxy(source.addr).unwrap();
    assert_eq!(peer.typed(&format!("import {url} --replace -o json")).with(0).json()["expired"], 1);
    assert_eq!(peer.typed("keys").with(0).out, "");
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_replica_without_its_primarys_keys_is_refused() {
    let source = Redis::start(&["--replicaof", "127.0.0.1", &free_addr().port().to_string()]);
    assert!(run(&["import", &source.url(), "--dry-run"]).with(1).err.contains("it is a replica"));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_replica_that_has_lost_its_primary_is_read_with_a_warning() {
    let primary = Redis::start(&["--repl-diskless-sync-delay", "0"]);
    primary.ask("SET k v\n");
    let replica = Redis::start(&["--replicaof", "127.0.0.1", &primary.addr.port().to_string()]);
    let has_link = |state: &str| replica.ask("INFO\n").contains(&format!("link_status:{state}"));
    eventually("it has copied", || has_link("up"));
    let dry_run = || run(&["import", &replica.url(), "--dry-run"]).with(0);
    assert_eq!(dry_run().err, "");
    drop(primary);
    eventually("it has noticed", || has_link("down"));
    assert!(dry_run().err.contains("is a replica that lost its primary"));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_sentinel_is_followed_to_its_only_primary() {
    let primary = Redis::start(&[]);
    primary.ask("SET k v\nCONFIG SET requirepass secret\n");
    let settings = tempfile::NamedTempFile::new().expect("there is a temporary directory");
    let sentinel = Redis::start_with(settings.path().to_str(), &["--sentinel"]);
    let dry_run = || run(&["import", &format!("redis://:secret@{}", sentinel.addr), "--dry-run"]);
    let watch = |name| format!("SENTINEL MONITOR {name} 127.0.0.1 {} 1\n", primary.addr.port());
    sentinel.ask(&watch("main"));
    assert!(dry_run().with(0).out.starts_with("1 key: 1 would"));
    sentinel.ask(&watch("other"));
    assert!(dry_run().with(1).err.contains("a Sentinel of 2 primaries"));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_source_with_little_free_memory_evicts_nothing() {
    let source = Redis::start(&["--maxmemory-policy", "allkeys-lru"]);
    let fill = "local page = ('x'):rep(1e5) for at = 1, 200 do redis.call('HSET', at, 'a', 1, 'page', page) \
        redis.call('HSET', 'hash', at, page) redis.call('RPUSH', 'list', page) end";
    source.ask(&format!("EVAL \"{fill}\" 0\n"));
    let info = source.ask("INFO memory\n");
    let used = info.lines().find_map(|it| it.strip_prefix("used_memory:")).expect("it tells");
    let limit = used.trim().parse::<u64>().expect("a number") + (5 << 20);
    source.ask(&format!("CONFIG SET maxmemory {limit}\n"));
    let dry_run = run(&["import", &source.url(), "--dry-run", "-b", "serial:b", "-o", "json"]);
    assert_eq!(dry_run.with(0).json()["ok"], 202);
    assert_eq!(source.ask("DBSIZE\n").trim(), "202");
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn large_elements_in_the_middle_of_a_list_are_not_asked_for_together() {
    // Redis closes a connection that has this much to receive.
    let source = Redis::start(&["--client-output-buffer-limit", "normal 3mb 0 0"]);
    let fill = "for at = 1, 6000 do \
        redis.call('RPUSH', 'list', at > 1000 and at <= 1020 and ('x'):rep(4e5) or at) end";
    source.ask(&format!("EVAL \"{fill}\" 0\n"));
    let pages = || {
        source.ask("CONFIG RESETSTAT\n");
        let dry_run = run(&["import", &source.url(), "--dry-run", "-b", "serial:b", "-o", "json"]);
        let report = dry_run.with(0).json();
        (calls_of(&source, "lrange"), report["disk_bytes"].as_u64())
    };
    let (measured, bytes) = pages();
    assert!(measured < 600 && bytes > Some(8_000_000), "{measured} calls, {bytes:?} bytes");
    source.ask("ACL SETUSER default -@scripting\n");
    assert_eq!(pages(), (6001, bytes));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn rare_large_members_of_a_hash_are_not_asked_for_together() {
    // A page of 256 fields would have about 7 MB. One bucket of Redis's table must still fit.
    let source = Redis::start(&["--client-output-buffer-limit", "normal 4mb 0 0"]);
    let fill = "for at = 1, 3000 do \
        redis.call('HSET', 'hash', at, at % 15 == 0 and ('x'):rep(4e5) or at) \
        redis.call('SADD', 'set', ('x'):rep(500) .. at) \
        redis.call('ZADD', 'ranks', at, ('x'):rep(500) .. at) end";
    source.ask(&format!("EVAL \"{fill}\" 0\n"));
    let dry_run = || {
        source.ask("CONFIG RESETSTAT\n");
        run(&["import", &source.url(), "--dry-run", "-o", "json"]).with(0)
    };
    let measured = dry_run();
    let bytes = measured.json()["disk_bytes"].as_u64();
    assert!(bytes > Some(83_000_000) && !measured.err.contains("scripts"), "{bytes:?}");
    for scan in ["hscan", "sscan", "zscan"] {
        assert!(calls_of(&source, scan) < 1000, "{scan}");
    }
    source.ask("ACL SETUSER default -@scripting\n");
    let unmeasured = dry_run();
    assert!(unmeasured.err.contains("refuses scripts"), "{}", unmeasured.err);
    assert_eq!(unmeasured.json()["disk_bytes"].as_u64(), bytes);
    assert!(calls_of(&source, "hscan") > 1000);
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_compressed_list_is_not_taken_for_a_small_one() {
    let limit = ["--client-output-buffer-limit", "normal 3mb 0 0"];
    let source = Redis::start(&[&limit[..], &["--list-compress-depth", "1"]].concat());
    let fill = "for at = 1, 42 do \
        redis.call('RPUSH', 'list', at > 1 and at < 42 and ('x'):rep(5e5) or at) end";
    source.ask(&format!("EVAL \"{fill}\" 0\n"));
    let dry_run = || run(&["import", &source.url(), "--dry-run", "-b", "serial:b", "-o", "json"]);
    assert!(dry_run().with(0).json()["disk_bytes"].as_u64() > Some(20_000_000));

    // No page can be smaller than one element.
    source.ask("CONFIG SET client-output-buffer-limit \"normal 100kb 0 0\"\n");
    let error = dry_run().with(1).err;
    assert!(error.contains("LRANGE list") && error.contains("output-buffer-limit"), "{error}");
}

/// How often a server has run a command, also in scripts.
fn calls_of(server: &Redis, command: &str) -> u32 {
    let statistics = server.ask("INFO commandstats\n");
    let calls = statistics.split(&format!("cmdstat_{command}:calls=")).nth(1);
    calls.and_then(|it| it.split(',').next()?.parse().ok()).expect("it was called")
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_collection_whose_last_page_does_not_fit_leaves_its_namesake() {
    let source = Redis::start(&[]);
    source.ask(&format!("RPUSH jobs{}\n", numbered(600, |it| format!(" {it}"))));
    source.ask("EVAL \"redis.call('RPUSH', 'jobs', ('x'):rep(5e6))\" 0\n");
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put jobs kept -b serial:b").with(0);
    let ended = peer.typed(&format!("import {} -b serial:b -o json", source.url()));
    assert_eq!(named(&ended.with(1)), ["unfit jobs"]);
    assert_eq!(peer.typed("get jobs -b serial:b").with(0).out.trim(), "kept");
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn checks_miss_no_subcommand_and_no_database_that_has_become_empty() {
    let source = Redis::start(&[]);
    source.ask(
        "CLIENT TRACKING ON\nCLIENT ID\nCONFIG SET hz 9\nCONFIG GET hz\nSELECT 3\nSET cart 1\n",
    );
    let dir = directory();
    let peer = Peer::start(dir.path());
    let import = |flags: &str| peer.typed(&format!("import {} -o json{flags}", source.url()));
    import("").with(0);
    let lacking = serde_json::json!({"CLIENT TRACKING": 1, "CONFIG SET": 1});
    assert_eq!(import(" --dry-run").with(0).json()["unsupported_commands"], lacking);
    source.ask("FLUSHALL\n");
    assert_eq!(named(&import(" --verify").with(1)), ["different cart"]);
}

/// Passes connections on to a server, but closes one in place of the second `SCAN`. From then on they go to
/// the other server. Returns its own URL.
fn breaking_proxy(mut server: SocketAddr, other: SocketAddr) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("redis://{}", listener.local_addr()?);
    std::thread::spawn(move || {
        let mut scans = 0;
        for client in listener.incoming().take(3) {
            let mut client = client?;
            let mut upstream = TcpStream::connect(server)?;
            let mut replies = (upstream.try_clone()?, client.try_clone()?);
            std::thread::spawn(move || std::io::copy(&mut replies.0, &mut replies.1));
            let mut buffer = [0; 4096];
            while let length @ 1.. = client.read(&mut buffer)? {
                let is_scan = buffer[..length].windows(4).any(|it| it == b"SCAN");
                scans += usize::from(is_scan);
                if is_scan && scans == 2 {
                    server = other;
                    client.shutdown(std::net::Shutdown::Both)?;
                    break;
                }
                upstream.write_all(&buffer[..length])?;
            }
        }
        Ok::<_, std::io::Error>(())
    });
    Ok(url)
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn a_broken_connection_is_opened_again_unless_the_server_is_another_process() {
    let [source, other] = [(); 2].map(|()| Redis::start(&[]));
    source.ask("SELECT 2\nDEBUG POPULATE 1200\n");
    let dry_run = |then: &Redis| {
        run(&["import", &breaking_proxy(source.addr, then.addr).unwrap(), "--dry-run"])
    };
    assert!(dry_run(&source).with(0).out.starts_with("1,200 keys: 1,200 would"));
    assert!(dry_run(&other).with(1).err.contains("it has restarted"));
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn all_primaries_of_a_cluster_are_copied() {
    let nodes = [(); 2].map(|()| {
        let bus = free_addr().port().to_string();
        (Redis::start(&["--cluster-enabled", "yes", "--cluster-port", &bus]), bus)
    });
    let [(first, _), (second, bus)] = &nodes;
    second.ask("CLUSTER ADDSLOTSRANGE 8000 16383\n");
    first.ask(&format!(
        "CLUSTER ADDSLOTSRANGE 0 7999\nCLUSTER MEET 127.0.0.1 {} {bus}\n",
        second.addr.port()
    ));
    eventually("they are a cluster", || {
        nodes.iter().all(|it| it.0.ask("CLUSTER INFO\n").contains("state:ok"))
    });
    first.cli(&["-c"], numbered(50, |it| format!("SET key{it} {it}\n")).as_bytes());
    let dir = directory();
    let peer = Peer::start(dir.path());
    for flags in ["", " --verify"] {
        assert_eq!(
            peer.typed(&format!("import {} -o json{flags}", first.url())).with(0).json()["ok"],
            50
        );
    }
}

#[test]
#[ignore = "needs redis-server, redis-cli and openssl"]
fn a_reader_logs_in_over_tls_and_no_output_has_its_password() {
    let dir = directory();
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=source -addext subjectAltName=IP:127.0.0.1 \
        -addext basicConstraints=CA:FALSE -keyout key -out cert";
    output_of(Command::new("openssl").args(request.split_whitespace()).current_dir(&dir));
    let [key, cert] = ["key", "cert"].map(|it| dir.path().join(it).display().to_string());
    let port = free_addr().port().to_string();
    let source = Redis::start(&[
        "--tls-port",
        &port,
        "--tls-cert-file",
        &cert,
        "--tls-key-file",
        &key,
        "--tls-auth-clients",
        "no",
    ]);
    source
        .ask("SET k v\nACL SETUSER ann on >hid@den ~* +@read +@connection +info +cluster|slots\n");
    let dry_run = |url: &str, variables: &[(&str, &str)]| {
        let mut command = ringdove(&["import", url, "--dry-run"]);
        let ended = Ended::of(command.envs(variables.iter().copied()).output().unwrap());
        assert!(!format!("{}{}", ended.out, ended.err).contains("hid"), "{}", ended.err);
        ended
    };
    let trusted = ("SSL_CERT_FILE", cert.as_str());
    let url = |login: &str| format!("rediss://{login}@127.0.0.1:{port}");
    assert!(dry_run(&url("ann:hid%40den"), &[trusted]).with(0).out.starts_with("1 key: 1 would"));
    dry_run(&url("ann:"), &[trusted, ("REDISCLI_AUTH", "hid@den")]).with(0);
    dry_run(&url("ann"), &[trusted, ("REDISCLI_AUTH", "hid@den")]).with(0);
    assert!(!run(&["import", "redis://db", &url("ann:hidden")]).with(2).err.contains("hid"));
    assert!(dry_run(&url("ann:hidden"), &[trusted]).with(1).err.contains("WRONGPASS"));
    assert!(dry_run(&url("ann:hid%40den"), &[]).with(1).err.contains("certificate"));
    for malformed in
        ["redis:/ann:hidden@db", "redis://ann:hidden", "redis://ann:hidden@db/x", "ann:hidden@db"]
    {
        dry_run(malformed, &[]).with(2);
    }
}

#[test]
fn an_export_for_redis_has_the_newest_sibling_and_names_its_key() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put cart tea --blind -b db2").with(0);
    peer.typed("put cart milk --blind -b db2").with(0);
    let exported = peer.typed("export --format resp").with(4);
    assert_eq!(
        exported.out,
        "*2\r\n$6\r\nSELECT\r\n$1\r\n2\r\n*3\r\n$3\r\nSET\r\n$4\r\ncart\r\n$4\r\nmilk\r\n"
    );
    assert!(exported.err.contains("db2/cart: only one of its 2"), "{}", exported.err);
    let top = peer.typed("top -b db2").with(0).out;
    assert!(top.contains("REQUESTS/S  BUCKET  KEY") && top.contains("db2     cart"), "{top}");
}

#[test]
#[ignore = "needs redis-server and redis-cli"]
fn an_import_follows_the_mapped_databases() {
    let source = Redis::start(&[]);
    let dir = directory();
    let peer = Peer::start(dir.path());
    source.ask("RPUSH jobs a b\nSELECT 1\nSET k v\nSADD tags a\n");
    peer.run(&["bucket", "set", "db1", "--events", "EA"]).with(0);
    let mut subscriber = TcpStream::connect(&peer.addr).expect("the node listens");
    subscriber.set_read_timeout(Some(TIMEOUT)).expect("the socket is open");
    subscriber.write_all(b"PSUBSCRIBE __key*\r\n").expect("the node reads");
    subscriber.read_exact(&mut [0]).expect("the node confirms");
    peer.run(&["bucket", "map", "0", "serial:apps"]).with(0);
    for flags in [&["--dry-run"][..], &[], &["--verify"]] {
        peer.run(&[&["import", &source.url()], flags].concat()).with(0);
    }
    assert!(peer.run(&["keys", "-b", "serial:apps"]).with(0).out.contains("jobs"));
    subscriber.write_all(b"QUIT\r\n").expect("the node reads");
    let mut events = String::new();
    subscriber.read_to_string(&mut events).expect("the node closes the connection");
    assert!(events.contains(":sadd") && !events.contains(":persist"), "{events}");
    peer.run(&["bucket", "map", "1", "serial:apps", "--yes"]).with(0);
    assert!(peer.run(&["import", &source.url()]).with(2).err.contains("would be mixed"));
}
