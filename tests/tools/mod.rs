//! Other people's programs, for the tests that are ignored without them. `.ci/programs` installs them; no test does.

#![allow(dead_code, reason = "no test binary that includes this file needs every program")]

use std::path::{Path, PathBuf};
use std::process::Command;

/// A file that `.ci/programs` puts below the target directory.
pub fn installed(path: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("programs").join(path);
    assert!(path.exists(), "{} is missing; .ci/programs installs it", path.display());
    path
}

/// The standard output of a program that must succeed.
pub fn output_of(command: &mut Command) -> String {
    let program = command.get_program().display().to_string();
    let output = command.output().unwrap_or_else(|why| {
        panic!("cannot run {program}: {why}; .ci/programs installs those of others")
    });
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {}\n{printed}\n{errors}", output.status);
    printed
}
