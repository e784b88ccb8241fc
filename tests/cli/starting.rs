//! What a node says when it starts without the native front, or with an advertised address.

use std::net::TcpListener;

use serde_json::Value;

use super::process::{Peer, Running, directory, ringdove, run};
use super::tools::free_addr;

#[test]
fn a_node_without_the_native_front_says_when_it_waits_and_when_it_serves() {
    let dir = directory();
    let addrs = [free_addr().to_string(), free_addr().to_string()];
    let start = |place: usize| {
        let data = dir.path().join(place.to_string());
        let node = ["start", "--listen", &addrs[place], "--data", data.to_str().expect("UTF-8")];
        Peer::listening(&[&node[..], &["--seeds", &addrs.join(","), "--fronts", "redis"]].concat())
    };
    let first = start(0);
    first.says(&format!("waiting for {}", addrs[1]));
    let _second = start(1);
    let serving = first.says("serving cluster ");
    assert!(serving.contains("2 members") && !serving.contains("try:"), "{serving}");
}

#[test]
fn a_command_that_meets_a_closed_native_front_advises_to_open_it() {
    let dir = directory();
    let data = dir.path().to_str().expect("UTF-8");
    let peer =
        Peer::serving(&["start", "--listen", "127.0.0.1:0", "--data", data, "--fronts", "http"]);
    let error = peer.run(&["status"]).with(7).err;
    assert!(error.contains("--fronts") && !error.contains("secret"), "{error}");
}

#[test]
fn a_node_that_advertises_another_address_names_the_port_that_it_got() {
    let dir = directory();
    // The advertised address must belong to this test.
    let forwarder = TcpListener::bind("127.0.0.1:0").expect("a port");
    let advertised = forwarder.local_addr().expect("an address").to_string();
    let data = dir.path().to_str().expect("UTF-8");
    let start = ["start", "--listen", "127.0.0.1:0", "--data", data, "--advertise", &advertised];
    let peer = Peer::listening(&start);
    peer.run(&["members"]).with(0);
    assert_eq!(peer.stop(), 0);

    let node = Running::start(ringdove(&[&start[..], &["-o", "json"]].concat()));
    let mut events =
        std::iter::repeat_with(|| serde_json::from_str::<Value>(&node.line()).expect("JSON"));
    let listening = events.find(|it| it["event"] == "listening").expect("an event");
    assert_eq!(listening["addr"], advertised);
    run(&["members", "--endpoint", listening["listen"].as_str().expect("an address")]).with(0);
}
