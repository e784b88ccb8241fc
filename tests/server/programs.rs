//! Programs that know nothing of Ringdove: unmodified Redis clients and tools, and the examples in
//! other languages.

use std::path::{Path, PathBuf};
use std::process::Command;

use ringdove::client::{Answer, Explanation, Key, Level, Question};
use ringdove::rt::block_on;

use super::tools::{TIMEOUT, installed, output_of};
use super::{Cluster, eventually};

/// Python with the packages of `.ci/programs`, and with our client.
pub fn python() -> Command {
    let mut python = Command::new(installed("python/bin/python3"));
    python.env("PYTHONDONTWRITEBYTECODE", "1");
    python
        .env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/clients/python/src"));
    python
}

fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples").join(name)
}

fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/programs").join(name)
}

#[test]
#[ignore = "needs Python with redis-py"]
fn redis_py_works_as_it_comes() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let port = cluster.addrs[0].port().to_string();
    let told = output_of(python().arg(program("redis_py.py")).arg(port));
    assert_eq!(told.trim(), "all well");
}

#[test]
#[ignore = "needs Python with redis-py"]
fn pipelines_of_redis_py_work_on_the_larger_side_of_a_split() {
    let cluster = Cluster::start(&[1, 2, 1]);
    cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
    (0..2).for_each(|node| cluster.wait_for_up(node, 2));
    let ports = cluster.addrs[..2].iter().map(|addr| addr.port().to_string());
    let told = output_of(python().arg(program("redis_pipelines.py")).args(ports));
    assert_eq!(told.trim(), "all well");
}

#[test]
#[ignore = "needs Python with redis-py"]
fn redis_py_works_on_both_sides_of_a_split_in_an_available_bucket() {
    let cluster = Cluster::start(&[2, 1, 1]);
    cluster.set_policy("default", |policy| policy.available = true);
    cluster.cut_off_first();
    let ports = cluster.addrs[..2].iter().map(|addr| addr.port().to_string());
    let told = output_of(python().arg(program("redis_pipelines.py")).args(ports));
    assert_eq!(told.trim(), "all well");
}

#[test]
#[ignore = "needs Node.js with ioredis"]
fn ioredis_works_as_it_comes() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut node = Command::new("node");
    node.env("NODE_PATH", installed("node/node_modules"));
    node.arg(program("ioredis.js")).arg(cluster.addrs[1].port().to_string());
    assert_eq!(output_of(&mut node).trim(), "all well");
}

#[test]
#[ignore = "needs redis-cli and redis-benchmark"]
fn the_tools_of_redis_work_as_they_come() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let port = cluster.addrs[2].port().to_string();
    let cli = |arguments: &[&str]| {
        output_of(Command::new("redis-cli").args(["-p", &port]).args(arguments))
    };
    assert_eq!(cli(&["SET", "greeting", "hello"]).trim(), "OK");
    assert_eq!(cli(&["GET", "greeting"]).trim(), "hello");
    assert_eq!(cli(&["--scan", "--pattern", "greet*"]).trim(), "greeting");
    assert!(cli(&["-3", "RD.GET", "greeting"]).contains("hello"));
    let mut benchmark = Command::new("redis-benchmark");
    benchmark.args([
        "-p",
        &port,
        "-t",
        "set,get,mset,ping",
        "-n",
        "2000",
        "-c",
        "8",
        "-P",
        "4",
        "--csv",
    ]);
    let told = output_of(&mut benchmark);
    assert!(["SET", "GET", "MSET"].iter().all(|test| told.contains(test)), "{told}");
}

#[test]
#[ignore = "needs Python with redis-py"]
fn the_sessions_in_python_end_when_they_should() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let addr = cluster.addrs[0];
    let run =
        |name: &str, url: String| output_of(python().arg(example(name)).arg(url)).trim().to_owned();
    assert_eq!(run("sessions.py", format!("redis://{addr}")), "logged in: ann\nlogged out: None");
}

/// The cart in Python with some nodes. A split is only between the nodes, so it must keep to its side.
fn cart_command(cluster: &Cluster, nodes: &[usize], arguments: &str) -> Command {
    let nodes = Vec::from_iter(nodes.iter().map(|node| cluster.addrs[*node].to_string()));
    let mut python = python();
    python.arg(example("cart.py")).arg("--only").arg(nodes.join(",")).args(arguments.split(' '));
    python
}

/// Runs the cart, and returns what it prints.
fn cart(cluster: &Cluster, nodes: &[usize], arguments: &str) -> String {
    output_of(&mut cart_command(cluster, nodes, arguments)).trim().to_owned()
}

#[test]
#[ignore = "needs Python"]
fn the_cart_in_python_keeps_additions_and_removals_through_a_split_and_a_dead_node() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    assert_eq!(cart(&cluster, &[0], "ann +book +tea"), "in the cart: book, tea");
    cluster.cut_off_first();
    assert_eq!(cart(&cluster, &[0], "ann -book"), "in the cart: tea");
    assert_eq!(cart(&cluster, &[1], "ann +lamp"), "in the cart: book, lamp, tea");
    cluster.links.heal();
    let (client, key) = (cluster.client(1), Key::new("json:carts", b"ann").unwrap());
    let read = client.get(&key).level(Level::All).retry_for(TIMEOUT);
    assert_eq!(block_on(read.into_future()).unwrap().bytes().unwrap(), r#"["tea","lamp"]"#);
    assert_eq!(cart(&cluster, &[1], "ann +pen"), "in the cart: lamp, pen, tea");
    cluster.nodes[0].take().unwrap().kill();
    assert_eq!(cart(&cluster, &[0, 2], "ann -tea +book"), "in the cart: book, lamp, pen");
}

#[test]
#[ignore = "needs Python"]
fn the_cart_in_python_takes_an_addition_without_any_replica() {
    let cluster = Cluster::start(&[1; 4]);
    let explain = Question::Explain { bucket: "json:carts".to_owned(), key: b"ann".to_vec() };
    let answer = block_on(cluster.client(0).ask(explain));
    let Ok(Answer::Explain(Explanation { owners, names, .. })) = answer else {
        panic!("{answer:?}")
    };
    let is_replica = |node: &usize| {
        names.iter().any(|(number, name)| *name == format!("n{node}") && owners.contains(number))
    };
    let alone = (0..4).find(|node| !is_replica(node)).unwrap();
    assert_eq!(cart(&cluster, &[alone], "ann +tea"), "in the cart: tea");
    let others = Vec::from_iter((0..4).filter(is_replica).map(|node| cluster.addrs[node]));
    cluster.links.split(&[&[cluster.addrs[alone]], &others]);
    cluster.wait_for_up(alone, 1);
    cart(&cluster, &[alone], "ann +lamp");
    // The hint now lets a read succeed, but a removal would not find the tea in it.
    let removal = cart_command(&cluster, &[alone], "ann -tea").output().unwrap();
    assert!(!removal.status.success() && removal.stderr.starts_with(b"-tea is not"), "{removal:?}");
    cluster.links.heal();
    eventually("the hint has arrived", || {
        let shown = cart(&cluster, &[(alone + 1) % 4], "ann");
        if shown == "in the cart: lamp, tea" { Ok(()) } else { Err(shown) }
    });
}
