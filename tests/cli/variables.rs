//! Environment variables as people set them: switches in any spelling, and Windows line ends.

use super::process::{Ended, Peer, directory, ringdove};
use crate::tools::free_addr;

fn run_with(variables: &[(&str, &str)], args: &[&str]) -> Ended {
    Ended::of(ringdove(args).envs(variables.iter().copied()).output().expect("it runs"))
}

#[test]
fn a_switch_is_on_only_if_its_variable_says_so() {
    let home = directory();
    let data = home.path().join("data");
    let seed = free_addr().to_string();
    let start = ["start", "--listen", "127.0.0.1:0", "--seeds", &seed, "--data"];
    let peer = Peer::listening(&[&start[..], &[data.to_str().expect("UTF-8")]].concat());
    // The node waits for its seed, so `status` fails exactly if its check is on.
    let status = ["status", "--endpoint", &peer.addr];
    for off in ["false\r", " No ", "OFF", "0\n", "\r", ""] {
        run_with(&[("RINGDOVE_CHECK", off)], &status).with(0);
    }
    for on in ["true\r", " Yes ", "ON", "1"] {
        run_with(&[("RINGDOVE_CHECK", on)], &status).with(8);
    }
    let put = ["put", "k", "v", "--endpoint", &peer.addr];
    for other in ["\"false\"", "disabled\r", "flase"] {
        let told = run_with(&[("RINGDOVE_AVAILABLE", other)], &put).with(2).err;
        assert!(told.contains("RINGDOVE_AVAILABLE") && told.contains("neither true nor"), "{told}");
    }
}

#[test]
fn a_node_does_not_start_with_an_unknown_word_for_a_switch() {
    let home = directory();
    let data = home.path().join("data");
    let start = ["start", "--listen", "127.0.0.1:0", "--data", data.to_str().expect("UTF-8")];
    for name in [
        "RINGDOVE_REPLACE_BY_NAME",
        "RINGDOVE_HOLD_PROTOCOL",
        "RINGDOVE_NO_CONSOLE",
        "RINGDOVE_NO_SECRET",
    ] {
        let variables = [(name, "never"), ("RINGDOVE_OUTPUT", "json\r")];
        let error = run_with(&variables, &start).with(2).error();
        assert!(error["message"].as_str().is_some_and(|it| it.contains(name)), "{error}");
    }
    let told = run_with(&[], &[&start[..], &["--replace-by-name=never"]].concat()).with(2).err;
    assert!(told.contains("neither true nor false") && !told.contains("RINGDOVE_"), "{told}");
    assert!(!data.exists());
}

#[test]
fn a_windows_line_end_is_no_part_of_any_variable() {
    let home = directory();
    let mut start = ringdove(&["start"]);
    start.current_dir(home.path()).envs([
        ("RINGDOVE_LISTEN", "127.0.0.1:0\r"),
        ("RINGDOVE_DATA", "data\r"),
        ("RINGDOVE_NAME", "ann\r"),
        ("RINGDOVE_SHARDS", "2\r"),
        ("RINGDOVE_FRONTS", "native,http\r"),
        ("RINGDOVE_SEEDS", "\r"),
    ]);
    let peer = Peer::run_by(start);
    peer.says("serving cluster ");
    assert!(home.path().join("data/shard-1").is_dir());
    let endpoint = format!("{}\r", peer.addr);
    let variables = [
        ("RINGDOVE_ENDPOINT", endpoint.as_str()),
        ("RINGDOVE_BUCKET", "carts\r"),
        ("RINGDOVE_WRITER", "shop\r"),
        ("RINGDOVE_WRITE_LEVEL", "all\r"),
        ("RINGDOVE_OUTPUT", "json\r"),
    ];
    assert!(run_with(&variables, &["put", "k", "tea"]).with(0).json().is_object());
    run_with(&variables, &["put", "k", "milk", "-b", "other"]).with(0);
    let got = peer.typed("get k -b carts -o json").with(0).json();
    let value = &got["values"][0];
    assert_eq!((&value["value"], &value["written_by"]), (&"tea".into(), &"shop".into()));
}

#[test]
fn a_data_directory_that_has_a_line_end_in_its_name_is_still_found() {
    let home = directory();
    let data = home.path().join("data\r");
    let peer = Peer::start(&data);
    peer.typed("put k v").with(0);
    assert_eq!(peer.stop(), 0);
    let mut start = ringdove(&["start", "--listen", "127.0.0.1:0"]);
    start.env("RINGDOVE_DATA", &data);
    let peer = Peer::run_by(start);
    peer.says("serving cluster ");
    assert_eq!(peer.typed("get k").with(0).out, "v");
}
