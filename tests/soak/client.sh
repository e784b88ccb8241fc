#!/usr/bin/env bash
# Builds a tokio service outside the checkout, with ringdove-client from a git URL and without a C compiler, and runs it against three nodes.
# Then builds the same service with the redis crate, and prints the CPU time of both builds. It uses what is committed.
set -euo pipefail
source "$(dirname "$0")/../../tools/peers.sh"
unset CARGO_TARGET_DIR

# build NAME DEPENDENCY...: makes a cold release build of the program on standard input.
build() {
    local name=$1
    shift
    cargo new --quiet --vcs none "$HOME_DIR/$name"
    cd "$HOME_DIR/$name"
    cat >src/main.rs
    cargo add --quiet tokio --features macros,rt-multi-thread
    cargo add --quiet "$@"
    cargo fetch --quiet
    TIMEFORMAT="$1: %0U s of user time, %0S s of system time"
    time CC=false cargo build --quiet --release
}

build ours ringdove-client --git "file://$ROOT" <<'END'
use ringdove_client::{Client, ClientOptions, Credentials, Key};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoint = std::env::args().nth(1).ok_or("no endpoint")?;
    let client = Client::open(&[endpoint], ClientOptions::default(), None).await?;
    let key = Key::new("default", b"cart")?;
    client.put(&key, "tea").await?;
    assert_eq!(client.get(&key).await?.bytes().unwrap(), "tea");
    let refusal = Credentials::token("any").unwrap_err();
    assert!(format!("{refusal}").contains("tls") && format!("{refusal:?}").contains("tls"));
    Ok(())
}
END
build theirs redis --features tokio-comp <<'END'
use redis::AsyncCommands;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("no URL")?;
    let mut client = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    assert_eq!(client.get::<_, String>("cart").await?, "tea");
    Ok(client.set("cart", "milk").await?)
}
END

for peer in 0 1 2; do start_peer $peer; done
all_see_each_other
"$HOME_DIR/ours/target/release/ours" "127.0.0.1:${PORT[0]}"
"$HOME_DIR/theirs/target/release/theirs" "redis://127.0.0.1:${PORT[1]}"
