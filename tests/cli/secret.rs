//! A cluster with a secret, set up as an operator would, and what its nodes write to their logs and
//! disks.

mod files;

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringdove::security::{Secrets, Token, number_text};
use ringdove::server::{Node, NodeConfig, StartError};

use super::process::{Ended, Peer, directory, ringdove, run};
use crate::tools::TIMEOUT;

/// Runs a command with its output redirected to a file, as `>` does.
fn into_file(args: &[&str], path: &Path) -> String {
    let file = File::create(path).expect("a file");
    Ended::of(ringdove(args).stdout(Stdio::from(file)).output().expect("it runs")).with(0);
    std::fs::read_to_string(path).expect("text").trim().to_owned()
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

/// All files under a directory.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = path.read_dir() else { return vec![path.to_owned()] };
    entries.flat_map(|entry| files(&entry.expect("an entry").path())).collect()
}

#[test]
#[ignore = "needs curl"]
fn three_nodes_with_one_file_are_safe_and_write_no_secret_down() {
    let home = directory();
    let at = |name: &str| home.path().join(name);
    let named = |name: &str| at(name).to_str().expect("UTF-8").to_owned();
    let (secret, write, read) = (named("secret"), named("write"), named("read"));
    let mut hidden = vec![into_file(&["secret", "new"], &at("secret"))];
    for (role, file) in [("write", &write), ("read", &read)] {
        let args = ["token", "new", "--role", role, "--secret-file", &secret];
        hidden.push(into_file(&args, Path::new(file)));
    }
    assert_eq!([&secret, &write, &read].map(|path| mode(Path::new(path))), [0o600; 3]);

    // The logs and the data of the nodes, and nothing else, are in this directory.
    std::fs::create_dir(at("nodes")).expect("a directory");
    let start = |name: &str, more: &[&str]| {
        let data = named(&format!("nodes/{name}"));
        let args = ["start", "--listen", "127.0.0.1:0", "--name", name, "--data", &data];
        let mut command = ringdove(&[&args[..], more].concat());
        let log = File::create(at("nodes").join(format!("{name}.log"))).expect("a log");
        command.env("RINGDOVE_LOG", "trace").stderr(Stdio::from(log));
        Peer::run_by(command)
    };
    let ann = start("ann", &["--secret-file", &secret]);
    ann.says("serving cluster ");
    let join = ["--secret-file", &secret, "--seeds", &ann.addr];
    let others = [start("bob", &join), start("cyd", &join)];
    others.iter().for_each(|peer| drop(peer.says("serving cluster ")));
    into_file(&["secret", "new"], &at("another"));
    let another = named("another");
    let strangers = [
        start("eve", &["--seeds", &ann.addr]),
        start("mal", &["--seeds", &ann.addr, "--secret-file", &another]),
    ];

    let told = ann.run(&["put", "k", "v", "--token-file", &write]).with(0);
    assert!(told.out.starts_with("ok written"), "{}", told.out);
    assert_eq!(others[1].run(&["get", "k", "--token-file", &read]).with(0).out, "v");
    let refused = ann.run(&["delete", "k", "--token-file", &read]).with(7);
    assert!(refused.err.contains("this needs the role write"), "{}", refused.err);
    assert!(refused.err.contains("ringdove token new"), "it says what helps: {}", refused.err);
    let refused = ann.run(&["expire", "k", "1h", "--token-file", &read]).with(7);
    assert!(refused.err.contains("this needs the role write"), "{}", refused.err);
    ann.run(&["persist", "k", "--token-file", &write]).with(0);
    let plain = ann.run(&["get", "k"]).with(7);
    assert!(plain.err.contains("this node has a secret"), "{}", plain.err);
    let foreign = ann.run(&["get", "k", "--secret-file", &another]).with(7);
    assert!(foreign.err.contains("another secret"), "{}", foreign.err);
    let members = ann.run(&["members", "--secret-file", &secret]).with(0).out;
    assert!(members.contains("cyd") && !members.contains("eve"), "{members}");
    for (stranger, secret) in strangers.iter().zip([&[][..], &["--secret-file", &another]]) {
        let waits = format!("waiting for {} (it does not have the same secret)", ann.addr);
        stranger.says(&waits);
        let told = stranger.run(&[&["status"], secret].concat()).out;
        assert!(told.contains("in no cluster yet") && told.contains("--secret-file"), "{told}");
    }
    let log = || std::fs::read_to_string(at("nodes/ann.log")).expect("a log");
    let end = Instant::now() + TIMEOUT;
    while !log().contains("127.0.0.1 has another secret than this node, or none") {
        assert!(Instant::now() < end, "the member names no stranger");
        std::thread::sleep(Duration::from_millis(100));
    }
    ann.run(&["pause", "--secret-file", &secret]).with(0);

    // Other fronts, wrong tokens, and one in the wrong place.
    let pem = into_file(&["secret", "certificate", "--secret-file", &secret], &at("pem"));
    assert!(pem.starts_with("-----BEGIN CERTIFICATE-----"));
    let token = hidden[1].clone();
    let wrong = token[..token.len() - 4].to_owned() + "AAAA";
    let cases =
        [(&token, "k", "200"), (&wrong, "k", "401"), (&token, &format!("k?token={token}"), "400")];
    for (shown, path, status) in cases {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-o", "/dev/null", "-w", "%{http_code}", "--cacert", &named("pem")]);
        curl.args(["-H", &format!("authorization: Bearer {shown}")]);
        let asked = curl.arg(format!("https://{}/v1/kv/default/{path}", ann.addr)).output();
        assert_eq!(Ended::of(asked.expect("curl runs")).with(0).out, status);
    }

    let number = Token::parse(&hidden[2]).and_then(|token| token.claims()).expect("a token").number;
    let number = number_text(number);
    ann.run(&["token", "revoke", &number, "--secret-file", &secret]).with(0);
    let revoked = ann.run(&["get", "k", "--token-file", &read]).with(7);
    assert!(revoked.err.contains("the token was revoked"), "{}", revoked.err);

    for peer in others.into_iter().chain([ann]) {
        assert_eq!(peer.stop(), 0);
    }
    drop(strangers);
    assert!(log().contains("asks for a ring change: [Pause]"), "it says who asked");
    assert!(log().contains(&format!("[Revoke {{ tokens: [{number}]")), "it names the token");
    let written = files(&at("nodes"));
    assert!(written.len() > 8, "{written:?}");
    for path in written {
        let bytes = std::fs::read(&path).expect("a file");
        for text in &hidden {
            let word = &text.as_bytes()["rds1_".len()..][..16];
            assert!(!bytes.windows(16).any(|part| part == word), "{}", path.display());
        }
    }
}

#[test]
fn a_file_that_others_can_read_is_refused_with_the_command_that_helps() {
    let home = directory();
    let path = home.path().join("secret");
    into_file(&["secret", "new"], &path);
    std::fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("it is ours");
    let path = path.to_str().expect("UTF-8");
    let data = home.path().join("data");
    let data = data.to_str().expect("UTF-8");
    for args in [&["get", "k"][..], &["start", "--data", data], &["token", "new", "--role", "read"]]
    {
        let ended = run(&[args, &["--secret-file", path]].concat()).with(2);
        assert!(ended.err.contains(&format!("chmod 600 {path}")), "{args:?}: {}", ended.err);
    }
    assert!(!Path::new(data).exists(), "nothing was made");
}

#[test]
fn a_token_tells_what_it_allows() {
    let home = directory();
    let (secret, token) = (home.path().join("secret"), home.path().join("token"));
    into_file(&["secret", "new"], &secret);
    let secret = secret.to_str().expect("UTF-8");
    let args = [
        "token",
        "new",
        "--role",
        "write",
        "--bucket",
        "carts*",
        "--expires",
        "never",
        "--secret-file",
        secret,
    ];
    into_file(&args, &token);
    let shown =
        run(&["token", "show", "-o", "json", "--token-file", token.to_str().expect("UTF-8")])
            .with(0);
    let shown = shown.json();
    assert_eq!((&shown["role"], &shown["bucket"]), (&"write".into(), &"carts*".into()));
    assert_eq!((&shown["expires"], shown.get("token")), (&serde_json::Value::Null, None));
    for wrong in [
        &["--role", "root"][..],
        &["--role", "read", "--bucket", "a*b"],
        &["--role", "read", "--expires", "5s"],
    ] {
        run(&[&["token", "new", "--secret-file", secret], wrong].concat()).with(2);
    }
}

#[test]
fn the_demo_needs_no_secret_where_one_is_set_for_other_commands() {
    let home = directory();
    let secret = home.path().join("secret");
    into_file(&["secret", "new"], &secret);
    let script = home.path().join("script");
    std::fs::write(&script, "put k hello\nget k\n").expect("written");
    let mut demo = ringdove(&["demo", "--nodes", "1", "--strict"]);
    demo.env("RINGDOVE_SECRET_FILE", &secret).stdin(File::open(&script).expect("a file"));
    let ended = Ended::of(demo.output().expect("it runs")).with(0);
    assert!(ended.out.contains("hello"), "{}", ended.out);
}

#[test]
fn nothing_listens_beyond_loopback_without_a_secret_unless_that_is_asked_for() {
    let home = directory();
    let data = home.path().join("data");
    // An address that is reserved for documentation. No start gets as far as binding it.
    for listen in ["0.0.0.0:0", "[::]:0", "192.0.2.1:7400", "[::ffff:192.0.2.1]:7400"] {
        let start = ["start", "--data", data.to_str().expect("UTF-8"), "--listen", listen];
        for more in [&[][..], &["--no-secret=no"], &["--advertise", "127.0.0.1:7400"]] {
            let told = run(&[&start[..], more].concat()).with(2).err;
            assert!(told.contains("ringdove secret new > cluster.secret"), "{told}");
        }
        assert!(run(&["demo", "--web", "--listen", listen]).with(2).err.contains("--no-secret"));
        let config =
            NodeConfig { listen: listen.parse().expect("an address"), ..NodeConfig::new(&data) };
        assert!(matches!(Node::start(config), Err(StartError::NoSecret { .. })));
    }
    assert!(!data.exists());
}

/// Without the line `plain`, turning the secret on node by node would split the cluster.
#[test]
fn the_proposed_command_makes_a_file_that_lets_in_the_nodes_that_still_lack_it() {
    let home = directory();
    let data = home.path().join("data");
    let data = data.to_str().expect("UTF-8");
    // The address is reserved for documentation. Without seeds the node sends nothing.
    let public = ["--listen", "127.0.0.1:0", "--advertise", "192.0.2.1:7400"];
    let node = Peer::run_by(ringdove(&[&["start", "--data", data], &public[..]].concat()));
    let warning = node.says("warning: anyone who reaches ");
    let command = warning.split('`').nth(1).expect("a command");
    let bin = Path::new(env!("CARGO_BIN_EXE_ringdove")).parent().expect("its directory");
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").expect("a path"));
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).env("PATH", path).current_dir(home.path());
    Ended::of(shell.output().expect("it runs")).with(0);
    let made = Secrets::read(&home.path().join("cluster.secret")).expect("a file of secrets");
    assert!(made.accept_plain(), "{command}");
}

#[test]
fn no_error_repeats_a_secret_or_token_that_was_typed_in_the_wrong_place() {
    let home = directory();
    let named = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (file, config) = (named("secret"), named("node.toml"));
    let secret = into_file(&["secret", "new"], Path::new(&file));
    let args = ["token", "new", "--role", "read", "--secret-file", &file];
    let token = into_file(&args, Path::new(&named("token")));
    std::fs::write(&config, format!("secret = {secret:?}\n")).expect("written");
    for typed in [
        &["start", "--config", &config][..],
        &["start", "--shards", &secret],
        &["get", "k", "--secret-file", &secret],
        &["get", "k", "--token-file", &token],
        &["get", "k", "--endpoint", &token],
        &["token", "revoke", &token],
        &["token", "show", &token],
    ] {
        for more in [&[][..], &["-o", "json"]] {
            let told = run(&[typed, more].concat());
            assert!(told.code != 0 && !told.err.is_empty(), "{typed:?}");
            for hidden in [&secret, &token] {
                let all = format!("{}{}", told.out, told.err);
                assert!(!all.contains(&hidden[5..9]), "{} {}: {all}", typed[0], typed[1]);
            }
        }
    }
    // A running node logs the problem.
    let (log, data) = (home.path().join("log"), named("data"));
    let args = ["start", "--listen", "127.0.0.1:0", "--data", &data, "--seeds", &secret];
    let mut start = ringdove(&args);
    start.stderr(Stdio::from(File::create(&log).expect("a log")));
    let peer = Peer::run_by(start);
    peer.says("seeds are rds1_…");
    let logged = || std::fs::read_to_string(&log).expect("a log");
    let end = Instant::now() + TIMEOUT;
    while !logged().contains("seed rds1_…") {
        assert!(Instant::now() < end, "{}", logged());
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(!logged().contains(&secret[5..9]), "{}", logged());
}
