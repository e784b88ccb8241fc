//! Real nodes find each other through one seed, also over TCP alone, and never mistake
//! another node or cluster for their own.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::process::{Peer, directory, run};
use super::tools::{free_addr, output_of};
use super::upgrades::until_shown;
use crate::tools::environment;

/// Starts a node whose data directory has its name.
fn start(home: &Path, name: &str, listen: SocketAddr, flags: &[&str]) -> Peer {
    let (data, listen) = (home.join(name), listen.to_string());
    let data = data.to_str().expect("UTF-8");
    Peer::listening(
        &[&["start", "--name", name, "--listen", &listen, "--data", data], flags].concat(),
    )
}

/// The findings of `doctor` as JSON, in which no line is wrapped.
fn doctor(peer: &Peer, flags: &[&str]) -> String {
    peer.run(&[&["doctor", "-o", "json"], flags].concat()).out
}

/// Forwards TCP, but not UDP, to its targets in turn, as NAT or a load balancer does.
struct Forwarder {
    addr: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Forwarder {
    fn to(targets: Vec<SocketAddr>) -> Self {
        let addr = free_addr();
        let listener = TcpListener::bind(addr).expect("a free port");
        let is_closed = Arc::new(AtomicBool::new(false));
        let closed = Arc::clone(&is_closed);
        std::thread::spawn(move || {
            let callers =
                listener.incoming().flatten().take_while(|_| !closed.load(Ordering::Acquire));
            for (near, target) in callers.zip(targets.iter().cycle()) {
                let Ok(far) = TcpStream::connect(target) else { continue };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let mut from = from.try_clone().expect("a descriptor");
                    let mut to = to.try_clone().expect("a descriptor");
                    to.set_nodelay(true).expect("a socket");
                    std::thread::spawn(move || {
                        let _ = std::io::copy(&mut from, &mut to);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Forwarder { addr, is_closed }
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Release);
        let _ = TcpStream::connect(self.addr);
    }
}

#[test]
fn nodes_behind_forwarded_tcp_ports_and_one_load_balancer_form_a_cluster() {
    let dir = directory();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, run(&["secret", "new"]).with(0).out).expect("written");
    std::fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).expect("its owner");
    for protection in [&[][..], &["--secret-file", secret.to_str().expect("UTF-8")]] {
        let home = directory();
        let addrs = [free_addr(), free_addr(), free_addr(), free_addr()];
        let balancer = Forwarder::to(addrs.to_vec());
        let ports = addrs.map(|addr| Forwarder::to(vec![addr]));
        let node = |place: usize| {
            let (seed, public) = (balancer.addr.to_string(), ports[place].addr.to_string());
            let flags = ["--seeds", &seed, "--expect", "3", "--advertise", &public];
            start(home.path(), &format!("n{place}"), addrs[place], &[&flags, protection].concat())
        };
        let founders = [0, 1, 2].map(node);
        founders.iter().for_each(|peer| drop(peer.says("serving cluster ")));
        let joiner = node(3);
        assert!(joiner.says("serving cluster ").contains("4 members"));
        joiner.run(&[&["status", "--wait", "10m"], protection].concat()).with(0);
        founders[0].run(&[&["put", "k", "v"], protection].concat()).with(0);
        assert_eq!(joiner.run(&[&["get", "k"], protection].concat()).with(0).out, "v");
        until_shown("\"code\":\"udp-blocked\"", || doctor(&joiner, protection));

        // Without the secret, TCP is no way in either.
        if !protection.is_empty() {
            let stranger =
                start(home.path(), "eve", free_addr(), &["--seeds", &ports[0].addr.to_string()]);
            until_shown("it does not have the same secret", || doctor(&stranger, &[]));
        }
    }
}

#[test]
fn the_only_seed_returns_to_its_cluster_after_it_has_lost_its_disk() {
    let home = directory();
    let addrs = [free_addr(), free_addr(), free_addr()];
    let seeds = ["--seeds", &addrs[0].to_string()];
    let node = |place: usize| start(home.path(), &format!("n{place}"), addrs[place], &seeds);
    let [first, second, third] = [0, 1, 2].map(node);
    [&first, &second, &third].into_iter().for_each(|peer| drop(peer.says("serving cluster ")));
    second.run(&["resume", "--wait", "10m"]).with(0);
    second.run(&["put", "k", "v", "-w", "all"]).with(0);
    drop(first);
    std::fs::remove_dir_all(home.path().join("n0")).expect("wiped");
    let first = node(0);
    // Its old ID may still be in the ring, and is no fourth member.
    let serving = first.says("serving cluster ");
    assert!(serving.contains(", 3 members"), "{serving}");
    until_shown("v", || first.run(&["get", "k"]).out);
}

#[test]
fn a_wiped_node_without_seeds_is_not_ready_and_serves_no_keys() {
    let home = directory();
    let addr = free_addr();
    let first = start(home.path(), "ann", addr, &[]);
    let second = start(home.path(), "bob", free_addr(), &["--seeds", &addr.to_string()]);
    second.says("serving cluster ");
    drop(first);
    std::fs::remove_dir_all(home.path().join("ann")).expect("wiped");
    let first = start(home.path(), "ann", addr, &[]);
    until_shown("in the place of a member", || {
        let mut stream = TcpStream::connect(addr).expect("it listens");
        let request = b"GET /health/ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request).expect("sent");
        std::io::read_to_string(stream).expect("text")
    });
    first.run(&["status", "--check"]).with(8);
    // It would answer that no key exists, also after a restart, when its cluster has stopped calling it.
    drop(second);
    assert_eq!(first.stop(), 0);
    let first = start(home.path(), "ann", addr, &[]);
    for line in ["get k", "put k v", "counter add n", "keys", "siblings list"] {
        // The command asks again for as long as its timeout allows.
        let told = first.typed(&format!("{line} --timeout 200ms")).with(6).err;
        assert!(told.contains("in the place of a member"), "{line}: {told}");
    }
    let replies = super::silent::redis_replies(&first, ["GET k".to_owned()].into_iter());
    assert!(replies[0].contains("in the place of a member"), "{replies:?}");

    // At another address it is a cluster like any other.
    assert_eq!(first.stop(), 0);
    let elsewhere = start(home.path(), "ann", free_addr(), &[]);
    elsewhere.says("serving cluster ");
    elsewhere.typed("put k v").with(0);
}

#[test]
fn a_node_that_finds_only_itself_behind_a_name_founds_no_cluster_unless_it_expects_that() {
    let (home, addr) = (directory(), free_addr());
    let seeds = ["--seeds", &format!("localhost:{}", addr.port())];
    let waiting = start(home.path(), "ann", addr, &seeds);
    until_shown("leads only to this node", || waiting.run(&["status"]).out);
    drop(waiting);
    start(home.path(), "ann", addr, &[&seeds[..], &["--expect", "1"]].concat())
        .says("serving cluster ");
}

#[test]
fn a_node_that_advertises_the_address_of_another_does_not_take_its_state_for_its_own() {
    let home = directory();
    let member = start(home.path(), "ann", free_addr(), &["--cluster", "shop"]);
    member.says("serving cluster ");
    let flags = ["--seeds", &member.addr, "--advertise", &member.addr, "--cluster", "shop"];
    let new = start(home.path(), "bob", free_addr(), &flags);
    let refusal = format!("a member that is up has that address; seeds: {}", member.addr);
    assert!(new.says("this node advertises ").contains(&refusal));
    assert!(doctor(&member, &[]).contains("unusable-address"));
    assert_eq!(member.run(&["members", "-o", "json"]).json().as_array().map(Vec::len), Some(1));

    assert_eq!(member.stop(), 0);
    let data = home.path().join("ann");
    let again = ["start", "--listen", "127.0.0.1:0", "--data", data.to_str().expect("UTF-8")];
    let refused = run(&[&again[..], &["--cluster", "test"]].concat()).with(2).err;
    assert!(refused.contains("belongs to cluster \"shop\""), "{refused}");
}

#[test]
fn the_commands_of_doctor_merge_two_clusters_of_several_nodes() {
    let home = directory();
    let addrs = [free_addr(), free_addr(), free_addr(), free_addr()];
    let list = |some: &[SocketAddr]| Vec::from_iter(some.iter().map(ToString::to_string)).join(",");
    let node = |place: usize, seeds: &[SocketAddr]| {
        start(home.path(), &format!("n{place}"), addrs[place], &["--seeds", &list(seeds)])
    };
    let [a, b] = [0, 1].map(|place| node(place, &addrs[..2]));
    let [c, d] = [2, 3].map(|place| node(place, &addrs[2..]));
    for (peer, lines) in [(&a, "both\tleft\nx\t1\ny\t2\n"), (&c, "both\tright\nz\t3\n")] {
        peer.run(&["status", "--wait", "10m"]).with(0);
        peer.fed(&["put", "--lines", "-", "-b", "carts"], lines.as_bytes()).with(0);
    }
    assert_eq!(b.stop(), 0);
    let b = node(1, &addrs);
    until_shown("2 members and about 2 keys. This cluster", || doctor(&b, &[]));
    until_shown("has 2 members and about 3 keys", || doctor(&b, &[]));
    b.run(&["status", "--check"]).with(8);

    let findings = b.run(&["doctor", "-o", "json"]).json();
    let findings = findings.as_array().expect("a list");
    let advice = findings.iter().find(|it| it["code"] == "other-cluster").expect("it is reported");
    let quoted = advice["next"].as_str().expect("a remedy").split('`');
    for command in quoted.filter_map(|it| it.strip_prefix("ringdove ")) {
        let command = format!("{} {command}", env!("CARGO_BIN_EXE_ringdove"));
        output_of(
            Command::new("sh").args(["-c", &command]).envs(environment()).current_dir(home.path()),
        );
    }
    drop((c, d));
    let joined = [2, 3].map(|place| {
        std::fs::remove_dir_all(home.path().join(format!("n{place}"))).expect("emptied");
        node(place, &addrs[1..2])
    });
    joined.iter().for_each(|peer| drop(peer.says("serving cluster ")));
    b.run(&["status", "--wait", "10m"]).with(0);
    let both = joined[0].run(&["get", "both", "--all", "-b", "carts"]).with(0).out;
    assert!(both.contains("left") && both.contains("right"), "{both}");
    assert_eq!(b.run(&["get", "z", "-b", "carts"]).with(0).out, "3");
}

#[test]
fn settings_that_cannot_work_are_refused_at_the_start() {
    let home = directory();
    let node = ["start", "--data", home.path().to_str().expect("UTF-8"), "--listen", "127.0.0.1:0"];
    let seeds = ["--seeds", "127.0.0.1:1"];
    for (flags, cause) in [
        (&["--expect", "3"][..], "--expect needs --seeds"),
        (&[seeds[0], seeds[1], "--advertise", "[::1]:7400"], "takes only IPv4"),
        (&["--seeds", "[fe80::1]:7400"], "link-local"),
        (&["--cluster", "a\tb"], "control characters"),
    ] {
        let refused = run(&[&node, flags].concat()).with(2).err;
        assert!(refused.contains(cause), "{flags:?}: {refused}");
    }
}

#[test]
fn an_ipv4_client_of_an_ipv6_socket_has_its_ipv4_address() {
    let home = directory();
    // An IPv6 socket that takes IPv4 clients as `[::]` does, but only on loopback.
    let mapped: SocketAddr =
        format!("[::ffff:127.0.0.1]:{}", free_addr().port()).parse().expect("an address");
    let peer = start(home.path(), "bob", mapped, &[]);
    peer.says("serving cluster ");
    let mut redis = TcpStream::connect(("127.0.0.1", mapped.port())).expect("it listens");
    redis.write_all(b"CLIENT INFO\r\n").expect("sent");
    let own = redis.local_addr().expect("an address");
    let info = BufReader::new(redis).lines().nth(1).expect("a reply").expect("text");
    assert!(info.contains(&format!(" addr={own} ")), "{info}");
}
