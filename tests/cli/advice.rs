//! Suggested commands run as they are printed: in a real shell, for any key, and with the
//! connection flags of the command that suggested them.

use std::path::Path;
use std::process::Command;

use clap::Parser;
use data_encoding::BASE64;

use super::process::{Ended, Peer, directory, ringdove, run};
use crate::tools::environment;

/// Runs a line in `sh`, in this directory and without any variable that would tell it where the
/// node is.
pub fn in_shell(line: &str, dir: &Path, variables: &[(&str, &str)]) -> Ended {
    let binary = Path::new(env!("CARGO_BIN_EXE_ringdove")).parent().expect("its directory");
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").expect("a PATH"));
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(dir).env_clear().env("PATH", path).envs(environment());
    Ended::of(shell.envs(variables.iter().copied()).output().expect("a shell"))
}

/// Finds the last line of the output that has this command, and returns it from the command on.
fn advised(ended: &Ended, command: &str) -> String {
    let all = format!("{}{}", ended.out, ended.err);
    let found = all.lines().rev().find_map(|line| line.find(command).map(|at| &line[at..]));
    found.unwrap_or_else(|| panic!("no `{command}` in:\n{all}")).to_owned()
}

#[test]
fn commands_about_any_key_reach_that_key_in_the_same_cluster() {
    let dir = directory();
    let secret = dir.path().join("-the cluster's secret");
    in_shell("umask 077; ringdove secret new > \"./-the cluster's secret\"", dir.path(), &[])
        .with(0);
    let (secret, data) = (secret.to_str().expect("UTF-8"), dir.path().join("data"));
    let data = data.to_str().expect("UTF-8");
    let start = ["start", "--listen", "127.0.0.1:0", "--data", data, "--secret-file", secret];
    let peer = Peer::listening(&start);
    let shell = |line: String| in_shell(&line, dir.path(), &[]);
    let serving = peer.says("serving cluster ");
    shell(serving.split_once("try: ").expect("advice").1.to_owned()).with(0);
    let keys: [(&str, &[u8]); 6] = [
        ("default", b"-key"),
        ("-b", b"--help"),
        ("quotes", b"it's \"$HOME\"  `x` # \\ | ringdove get y -- z"),
        ("lines", b"two\nlines\n"),
        ("java", b"\xac\xed\x00\x05t"),
        ("dash", b"-"),
    ];
    for (bucket, key) in keys {
        let (bucket, key) = (format!("--bucket={bucket}"), BASE64.encode(key));
        let typed =
            |words: &[&str]| peer.run(&[words, &[&bucket, "--secret-file", secret]].concat());
        let of_key = |before: &[&str], after: &[&str]| {
            typed(&[before, &["--key-base64", &key], after].concat())
        };
        shell(advised(&of_key(&["get"], &[]).with(3), "ringdove put ")).with(0);
        assert_eq!(of_key(&["get"], &[]).with(0).out, "VALUE");

        let second = of_key(&["put"], &["other", "--blind"]).with(0);
        let explained = shell(advised(&second, "ringdove explain ")).with(0);
        assert!(explained.out.contains("2 conflicting values"), "{}", explained.out);
        let shown =
            shell(advised(&typed(&["siblings", "list"]), "ringdove siblings show ")).with(0);
        assert!(shown.out.contains("#2  \"other\""), "{}", shown.out);
        let conflict = of_key(&["get"], &[]).with(4);
        let all = conflict.err.lines().last().expect("advice").to_owned();
        assert_eq!(shell(all).with(0).out, "VALUE\nother\n");
        shell(advised(&explained, "ringdove siblings resolve ")).with(0);
        assert_eq!(of_key(&["get"], &[]).with(0).out, "MERGED");
    }
}

#[test]
fn commands_about_many_keys_and_members_keep_their_arguments() {
    let dir = directory();
    let data = dir.path().join("data");
    let data = data.to_str().expect("UTF-8");
    let peer =
        Peer::serving(&["start", "--listen", "127.0.0.1:0", "--data", data, "--name=-ann's"]);
    let shell = |line: String| in_shell(&line, dir.path(), &[]);
    peer.fed(&["put", "--lines", "-", "-b", "carts"], b"-a  b\t1\nc\t2\n").with(0);
    peer.run(&["put", "kept", "3"]).with(0);

    let after = advised(&peer.run(&["keys", "-b", "carts", "--limit", "1"]).with(0), "--after");
    let rest = shell(format!("ringdove keys -b carts --endpoint {} {after}", peer.addr));
    assert_eq!(rest.with(0).out, "c\n");

    let refused = peer.run(&["delete", "--prefix", "", "-b", "carts"]).with(2);
    shell(advised(&refused, "ringdove keys ")).with(0);
    assert_eq!(peer.run(&["keys", "-b", "carts"]).with(0).out, "");
    assert_eq!(peer.run(&["keys"]).with(0).out, "kept\n");

    let variables = [("RINGDOVE_BUCKET", "carts"), ("RINGDOVE_ENDPOINT", peer.addr.as_str())];
    let missing = ringdove(&["get", "new", "-b", "default"]).envs(variables).output();
    let put = advised(&Ended::of(missing.expect("it runs")), "ringdove put ");
    assert_eq!(put, "ringdove put new VALUE -b default");

    let plan = run(&["--endpoint", &peer.addr, "plan", "zone", "--", "-ann's", "an attic"]).with(0);
    shell(advised(&plan, "ringdove apply ")).with(0);
}

#[test]
fn commands_that_convert_a_file_make_one_that_loads() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let shell = |line: &str| in_shell(line, dir.path(), &[("RINGDOVE_ENDPOINT", &peer.addr)]);
    let files = [
        (r"printf 'a\tJos\351\n'", "line 1 is not UTF-8"),
        (r"printf 'a\tJosé\rb\t2\r\n'", "carriage returns"),
    ];
    for (index, (make, cause)) in files.into_iter().enumerate() {
        let file = "\"./-it's a: file\"";
        let refused = shell(&format!("{make} > {file}; ringdove put --lines {file}")).with(2);
        assert!(refused.err.contains(cause), "{}", refused.err);
        let convert = refused.err.lines().find(|line| line.contains(" > ")).expect("a command");
        shell(convert).with(0);
        let (_, converted) = convert.split_once(" > ").expect("its output");
        shell(&format!("ringdove put --lines {converted} -b b{index}")).with(0);
        assert_eq!(shell(&format!("ringdove get a -b b{index}")).with(0).out, "José");
    }
}

/// The commands between backticks in the messages of all source files under a path, each with its
/// file.
fn commands_in_messages(path: &Path) -> Vec<(String, String)> {
    // Help texts, in `args`, mention commands by their names alone.
    if ["tests", "tests.rs", "args", "docs"].iter().any(|name| path.ends_with(name)) {
        return Vec::new();
    }
    if path.extension().is_some_and(|end| end == "md") {
        return Vec::new();
    }
    if path.is_dir() {
        let entries = path.read_dir().expect("a folder of sources");
        return entries
            .flat_map(|entry| commands_in_messages(&entry.expect("an entry").path()))
            .collect();
    }
    let source = std::fs::read_to_string(path).expect("a source file");
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let code: String = lines.map(|line| line.trim_end_matches('\\')).collect();
    let commands = code.split("`ringdove ").skip(1).filter_map(|rest| rest.split('`').next());
    commands.map(|command| (command.to_owned(), path.display().to_string())).collect()
}

#[test]
fn every_command_in_a_message_has_the_arguments_that_it_needs() {
    let commands = commands_in_messages(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    assert!(commands.len() > 40, "{commands:?}");
    let is_refused = |(command, _): &(String, String)| {
        // Placeholders become eight digits, which are valid as a name, a path, a number and the
        // number of a token. A database has a smaller number, and the classes of events are capitals.
        let is_placeholder =
            |word: &str| word.contains('{') || word.starts_with(char::is_uppercase);
        let fills: [fn(&str) -> &str; 2] =
            [|_| "10000000", |word| if word.contains('{') { "1" } else { word }];
        fills.iter().all(|fill| {
            let words = command.split(' ').take_while(|word| !word.starts_with('>'));
            let words = words.map(|word| if is_placeholder(word) { fill(word) } else { word });
            let parsed = ringdove::cli::Cli::try_parse_from(["ringdove"].into_iter().chain(words));
            parsed.is_err_and(|error| error.use_stderr())
        })
    };
    let refused: Vec<_> = commands.into_iter().filter(is_refused).collect();
    assert!(refused.is_empty(), "{refused:#?}");
}
