//! The description of the HTTP front, held against a real node by schemathesis: it sends what the description allows and what
//! it forbids, and compares the answers with it.

use std::path::Path;
use std::process::Command;

use ringdove::server::{Node, NodeConfig};

use super::free_addr;
use super::tools::{installed, output_of};

#[test]
#[ignore = "needs schemathesis"]
fn openapi_describes_what_a_node_does() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig {
        listen: free_addr(),
        copies: 1,
        pages: Some(directory.path().to_owned()),
        ..NodeConfig::new(directory.path().join("n"))
    };
    let node = Node::start(config).unwrap();
    let settings = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/openapi");
    let url = format!("http://{}", node.addr());
    let examples = if super::histories::all() { "25" } else { "5" };
    let mut test = Command::new(installed("python/bin/schemathesis"));
    // It writes what it found beside the node's data.
    test.env("SCHEMATHESIS_HOOKS", settings.join("hooks.py")).env("PYTHONDONTWRITEBYTECODE", "1");
    test.arg("--config-file").arg(settings.join("schemathesis.toml")).arg("run");
    test.args([&format!("{url}/openapi.json"), "--url", &url]).args(["--max-examples", examples]);
    test.args(["--seed", "1", "--phases", "coverage,fuzzing", "--continue-on-failure"]);
    output_of(test.current_dir(&directory));
    node.stop();
}
