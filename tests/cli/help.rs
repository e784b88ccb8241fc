//! What a newcomer reads first: the help, the version, the man pages, and a starting node's lines.

use std::fs::{Permissions, read_to_string};
use std::os::unix::fs::PermissionsExt;

use ringdove_protocol::wire::PROTOCOL_MAX;

use crate::process::{Peer, directory, run};

#[test]
fn both_helps_mention_the_console_redis_and_http() {
    for flag in ["-h", "--help"] {
        let help = run(&[flag]).with(0).out;
        for words in ["Start here:", "/console", "redis-cli", "curl http://", "Ring changes"] {
            assert!(help.contains(words), "{flag} lacks {words}: {help}");
        }
    }
}

#[test]
fn the_long_version_adds_the_protocol_and_the_directory_format() {
    let first = format!("ringdove {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(run(&["-V"]).with(0).out, first);
    let long = run(&["--version"]).with(0).out;
    assert!(long.starts_with(&format!("{first}protocol {PROTOCOL_MAX} ")), "{long}");
    let format = long.lines().find_map(|line| line.strip_prefix("directory format "));
    let number = format.and_then(|rest| rest.split(' ').next()?.parse::<u16>().ok());
    assert!(number.is_some(), "{long}");
}

#[test]
fn man_pages_and_completions_have_what_the_short_help_leaves_out() {
    let out = directory();
    run(&["manual", out.path().to_str().expect("a path in UTF-8")]).with(0);
    let read = |file: &str| read_to_string(out.path().join(file)).expect("it was written");
    let short = run(&["put", "-h"]).with(0).out;
    assert!(!short.contains("timeout-factor"), "a hidden flag is named: {short}");
    let long = run(&["put", "--help"]).with(0).out;
    let page = read("man/ringdove-put.1");
    for words in ["The node to ask", "Retry a write", "Of several conditional writes"] {
        assert!(!short.contains(words) && long.contains(words) && page.contains(words), "{words}");
    }
    let top = read("man/ringdove.1");
    for words in ["Start here:", "Exit codes:", "ringdove\\-put(1)", "directory format"] {
        assert!(top.contains(words), "{words}: {top}");
    }
    let completions = read("completions/ringdove.bash");
    assert!(completions.contains("--retry") && completions.contains("force-epoch"));
}

/// Starts a node with these flags. Returns its lines about fronts, with `PORT` for its port.
fn fronts_with(flags: &[&str]) -> Vec<String> {
    let data = directory();
    let data = data.path().to_str().expect("a path in UTF-8");
    let peer =
        Peer::listening(&[&["start", "--listen", "127.0.0.1:0", "--data", data], flags].concat());
    let (_, port) = peer.addr.rsplit_once(':').expect("an address");
    let lines = std::iter::repeat_with(|| peer.says(""));
    let lines = lines.take_while(|line| !line.starts_with("no seeds"));
    lines.map(|line| line.replace(port, "PORT")).collect()
}

#[test]
fn a_starting_node_names_the_fronts_that_are_on() {
    let console = "console: http://127.0.0.1:PORT/console";
    let redis = "Redis: redis-cli -h 127.0.0.1 -p PORT";
    let http = "HTTP: http://127.0.0.1:PORT/v1/kv/BUCKET/KEY";
    assert_eq!(fronts_with(&[]), [console, redis, http]);
    assert_eq!(fronts_with(&["--no-console"]), [redis, http]);
    assert_eq!(fronts_with(&["--fronts", "native,redis"]), [redis]);
    assert_eq!(fronts_with(&["--fronts", "native,http"]), [console, http]);
}

#[test]
fn a_node_with_a_secret_says_that_its_fronts_need_tls_and_a_token() {
    let home = directory();
    let file = home.path().join("secret");
    std::fs::write(&file, run(&["secret", "new"]).with(0).out).expect("a file");
    std::fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("it is ours");
    assert_eq!(
        fronts_with(&["--secret-file", file.to_str().expect("a path in UTF-8")]),
        [
            "console: https://127.0.0.1:PORT/console (needs a token)",
            "Redis: redis-cli -h 127.0.0.1 -p PORT --tls --cacert FILE (needs a token)",
            "HTTP: https://127.0.0.1:PORT/v1/kv/BUCKET/KEY (needs a token)",
            "certificate for these clients: `ringdove secret certificate`",
        ]
    );
    let secret = std::fs::read_to_string(&file).expect("it was written");
    std::fs::write(&file, format!("{secret}plain\n")).expect("a file");
    let open = fronts_with(&["--secret-file", file.to_str().expect("a path in UTF-8")]);
    assert_eq!(open[..3], fronts_with(&[]));
    assert!(open[3].starts_with("warning: anyone who reaches"), "{open:?}");
}
