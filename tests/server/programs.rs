//! Programs that know nothing of Ringdove: unmodified Redis clients and tools, and the examples in
//! other languages.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::Cluster;
use super::tools::{installed, output_of};

fn python() -> Command {
    Command::new(installed("python/bin/python3"))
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
fn the_examples_in_python_do_what_they_say() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let addr = cluster.addrs[0];
    let run =
        |name: &str, url: String| output_of(python().arg(example(name)).arg(url)).trim().to_owned();
    assert_eq!(run("cart.py", format!("http://{addr}")), "in the cart: honey, milk, tea");
    assert_eq!(run("sessions.py", format!("redis://{addr}")), "logged in: ann\nlogged out: None");
}
