//! Moves money between accounts in a serial bucket, from several tasks at once.
//!
//! Each transfer reads both balances, and writes them only if neither has changed since. So no money
//! is created or lost, and no account is overdrawn.
//!
//! Run it with `cargo run --example bank`. It starts a node of its own.

use std::error::Error;

use ringdove::client::{Client, ClientOptions, Versioned};
use ringdove::rt;
use ringdove::server::{Node, NodeConfig};

const BANK: &str = "serial:bank";

type Failure = Box<dyn Error + Send + Sync>;

fn balance(account: &Versioned) -> Result<u64, Failure> {
    Ok(str::from_utf8(account.bytes().ok_or("no such account")?)?.parse()?)
}

/// Moves an amount, unless the payer lacks it. Returns whether it did.
async fn transfer(client: &Client, from: &str, to: &str, amount: u64) -> Result<bool, Failure> {
    loop {
        let read = client.transaction(BANK).get(from).get(to).await?;
        let [payer, payee] = read.results() else {
            return Err("two reads have two results".into());
        };
        let Some(left) = balance(payer)?.checked_sub(amount) else { return Ok(false) };
        let unchanged = client
            .transaction(BANK)
            .if_version(from, payer.version.ok_or("a value has a version")?)
            .if_version(to, payee.version.ok_or("a value has a version")?);
        let write =
            unchanged.put(from, left.to_string()).put(to, (balance(payee)? + amount).to_string());
        if write.await?.is_committed() {
            return Ok(true);
        }
    }
}

fn main() -> Result<(), Failure> {
    let data = tempfile::tempdir()?;
    let node =
        Node::start(NodeConfig { listen: "127.0.0.1:0".parse()?, ..NodeConfig::new(data.path()) })?;
    rt::block_on(async {
        let client =
            Client::open(&[node.addr().to_string()], ClientOptions::default(), None).await?;
        let opened = client.transaction(BANK).if_absent("ann").put("ann", "100").put("bob", "0");
        assert!(opened.await?.is_committed());
        // Fifteen payments of 10 compete for 100.
        let payments = Vec::from_iter((0..15).map(|_| {
            let client = client.clone();
            rt::spawn(async move { transfer(&client, "ann", "bob", 10).await })
        }));
        let mut paid = 0;
        for payment in payments {
            paid += u32::from(payment.await?);
        }
        let read = client.transaction(BANK).get("ann").get("bob").await?;
        let [ann, bob] = read.results() else { return Err("two reads have two results".into()) };
        println!(
            "{paid} payments went through: ann has {}, and bob has {}",
            balance(ann)?,
            balance(bob)?
        );
        Ok(())
    })
}
