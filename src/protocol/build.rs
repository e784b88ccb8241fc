//! Decides whether the rules of `rules.rs` can be switched off.
//!
//! The unit tests of `ringdove-core` do that. If they asked for a feature, `cargo test` could not share
//! its build with `cargo run`. So every build of the `dev` profile allows it.

use std::env::var;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(breakable_rules)");
    if var("CARGO_FEATURE_CANARIES").is_ok() || var("PROFILE").is_ok_and(|it| it == "debug") {
        println!("cargo::rustc-cfg=breakable_rules");
    }
}
