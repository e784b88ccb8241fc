//! The packages of the clients, their own tests, and the programs in their documentation.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use super::drivers::{install, node_project, source};
use crate::Cluster;
use crate::tools::{environment, free_addr, installed, output_of};

/// Runs a program of the documentation with another address than the default one.
fn run_at(addr: SocketAddr, mut interpreter: Command, program: &Path) -> String {
    let text = std::fs::read_to_string(program).unwrap();
    std::fs::write(program, text.replace("127.0.0.1:7400", &addr.to_string())).unwrap();
    output_of(interpreter.arg(program).current_dir(program.parent().unwrap())).trim().to_owned()
}

#[test]
#[ignore = "needs Python"]
fn the_python_package_runs_its_documentation_outside_the_checkout() {
    for origin in ["wheel", "git"] {
        let cluster = Cluster::start(&[1]);
        let directory = tempfile::tempdir().unwrap();
        install(origin, directory.path());
        for (program, printed) in [("readme.py", "['tea']"), ("cart.py", "['lamp']")] {
            let python = Command::new(installed("python/bin/python3"));
            assert_eq!(run_at(cluster.addrs[0], python, &directory.path().join(program)), printed);
        }
    }
}

#[test]
#[ignore = "needs Node.js"]
fn the_typescript_package_runs_its_documentation_outside_the_checkout() {
    let cluster = Cluster::start(&[1]);
    let directory = tempfile::tempdir().unwrap();
    install("typescript", directory.path());
    for (program, printed) in [("readme.js", "[ 'tea' ]"), ("cart.js", "[ 'lamp' ]")] {
        let program = directory.path().join(program);
        assert_eq!(run_at(cluster.addrs[0], Command::new("node"), &program), printed);
    }
}

#[test]
#[ignore = "needs Node.js"]
fn notes_that_were_written_offline_reach_the_other_device() {
    let cluster = Cluster::start(&[1]);
    let notes = |addr: SocketAddr, device: &str, words: &[&str]| {
        let mut node = Command::new("node");
        node.arg(node_project().join("notes.js")).arg(addr.to_string());
        output_of(node.arg(cluster.directory.path().join(device)).args(words))
    };
    let online = cluster.addrs[0];
    assert_eq!(notes(online, "laptop", &["shopping", "tea"]), "shopping: tea\n");
    assert_eq!(notes(free_addr(), "phone", &["shopping", "milk"]), "offline\nshopping: milk\n");
    assert_eq!(notes(online, "phone", &[]), "shopping: tea, milk\n");
    assert_eq!(notes(online, "laptop", &[]), "shopping: tea, milk\n");
    assert_eq!(notes(free_addr(), "laptop", &[]), "offline\nshopping: tea, milk\n");
}

/// Runs tests that start their nodes with the client's own module for testing.
fn run_tests(mut runner: Command) {
    output_of(runner.env("RINGDOVE", env!("CARGO_BIN_EXE_ringdove")).envs(environment()));
}

/// Runs pytest with the installed package, whose fixtures it must find by itself.
fn pytest(tests: &str) {
    let directory = tempfile::tempdir().unwrap();
    install("wheel", directory.path());
    let mut python = crate::programs::python();
    python
        .env("PYTHONPATH", std::env::join_paths([directory.path(), &source("examples")]).unwrap());
    python.args(["-m", "pytest", "-p", "no:cacheprovider"]).arg(source(tests));
    run_tests(python);
}

#[test]
#[ignore = "needs Python"]
fn the_python_client_passes_its_own_tests() {
    pytest("tools/clients/python/tests");
}

#[test]
#[ignore = "needs Python"]
fn the_example_shop_keeps_its_promises_through_a_split_and_a_kill() {
    pytest("tests/server/clients/test_shop.py");
}

#[test]
#[ignore = "needs Node.js"]
fn the_typescript_client_passes_its_own_tests() {
    let mut node = Command::new("node");
    node.arg("--test").arg(node_project().join("client.test.mjs"));
    run_tests(node);
}
