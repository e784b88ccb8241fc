//! A shopping cart that loses neither an addition nor a removal, through a split and a dead node.
//!
//! [`Cart`] is the part to copy, and `src/docs/cart.md` explains it. The rest starts three nodes in this
//! process, with real sockets and disks, and breaks them.
//!
//! `cargo run --example cart`

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use ringdove::client::{Client, ClientOptions, GetResponse, Level, RequestError, Source, Update};
use ringdove::key::Key;
use ringdove::rt;
use ringdove::server::{Links, Node, NodeConfig};

type AnyError = Box<dyn Error + Send + Sync>;
type Result<T> = std::result::Result<T, AnyError>;

/// For how long a request is retried.
const PATIENCE: Duration = Duration::from_secs(10);

/// For how long the story waits until all nodes reach each other.
const SETTLING: Duration = Duration::from_secs(120);

/// Each addition by its random ID: its article, or `None` once it has been removed.
type Lines = BTreeMap<String, Option<String>>;

/// The cart of one customer.
struct Cart {
    client: Client<AnyError>,
    key: Key,
}

impl Cart {
    async fn articles(&self) -> Result<BTreeSet<String>> {
        let read = self.client.get(&self.key).available().retry_for(PATIENCE).await?;
        Ok(merged(&read)?.into_values().flatten().collect())
    }

    async fn add(&self, article: &str) -> Result<()> {
        let line = (format!("{:016x}", rand::random::<u64>()), Some(article.to_owned()));
        let added = self.change(|lines, _| {
            lines.extend([line.clone()]);
            Ok(())
        });
        let added = added.await;
        if !added.as_ref().is_err_and(|error| error.is::<RequestError>()) {
            return added;
        }
        // Perhaps no replica of this key can be reached. An addition needs no read, and a blind write
        // becomes a sibling. The ID is the same, so it does no harm if the first write arrives too.
        let value = serde_json::to_vec(&Lines::from([line]))?;
        self.client.put(&self.key, value).blind().available().retry_for(PATIENCE).await?;
        Ok(())
    }

    /// Removes the additions that this client can see. A concurrent one stays.
    async fn remove(&self, article: &str) -> Result<()> {
        self.change(|lines, source| {
            // Hints have only the latest additions, so the removal would miss all others.
            if source != Source::Owners {
                return Err("no replica of the cart can be reached".into());
            }
            let lines = lines.values_mut().filter(|it| it.as_deref() == Some(article));
            lines.for_each(|line| *line = None);
            Ok(())
        })
        .await
    }

    async fn change(&self, edit: impl FnOnce(&mut Lines, Source) -> Result<()>) -> Result<()> {
        let update = self.client.update(&self.key, |read| {
            let mut lines = merged(read)?;
            edit(&mut lines, read.source)?;
            Ok(Update::put(serde_json::to_vec(&lines)?))
        });
        update.available().retry_for(PATIENCE).send().await?;
        Ok(())
    }
}

/// Merges the siblings of a cart. A line is removed if any of them says so.
fn merged(read: &GetResponse) -> Result<Lines> {
    let mut lines = Lines::new();
    for (_, value) in &read.values {
        for (id, article) in serde_json::from_slice::<Lines>(&value.bytes)? {
            if article.is_none() || !lines.contains_key(&id) {
                lines.insert(id, article);
            }
        }
    }
    Ok(lines)
}

fn main() -> Result<()> {
    let data = tempfile::tempdir()?;
    let links = Links::new();
    let mut nodes = start_three(data.path(), &links)?;
    let addrs: Vec<SocketAddr> = nodes.iter().map(Node::addr).collect();
    let till = rt::block_on(sell_in_a_split(&addrs, &links))?;

    nodes.remove(0).kill();
    println!("the node of the till dies, and the till removes the tea");
    rt::block_on(till.remove("tea"))?;
    rt::block_on(show(&till))?;
    nodes.into_iter().for_each(Node::stop);
    Ok(())
}

/// Changes a cart on both sides of a split. Returns it as the client of the first node sees it.
async fn sell_in_a_split(addrs: &[SocketAddr], links: &Links) -> Result<Cart> {
    let key = Key::new("carts", b"ann")?;
    // A client learns the other members from its node, so the cluster must have formed first.
    let first = open("setup", addrs[0]).await?;
    first.get(&key).level(Level::All).retry_for(SETTLING).await?;
    let till = Cart { client: open("till", addrs[0]).await?, key: key.clone() };
    // The split is simulated between the nodes only, so the phone must keep to its side by itself.
    let phone = Cart { client: open("phone", addrs[2]).await?.endpoints_only(), key: key.clone() };
    till.add("book").await?;
    till.add("tea").await?;
    spread(&till).await?;
    show(&phone).await?;

    links.split(&[&addrs[..2], &addrs[2..]]);
    println!("the network splits: the till removes the book, and the phone adds a lamp");
    till.remove("book").await?;
    phone.add("lamp").await?;

    links.heal();
    println!("the network heals");
    spread(&till).await?;
    show(&till).await?;
    Ok(till)
}

/// Merges the cart on all replicas. That happens by itself in time, but the story does not wait for it.
async fn spread(cart: &Cart) -> Result<()> {
    let merge = |read: &GetResponse| Ok(Update::put(serde_json::to_vec(&merged(read)?)?));
    cart.client.update(&cart.key, merge).level(Level::All).retry_for(SETTLING).await?;
    Ok(())
}

async fn show(cart: &Cart) -> Result<()> {
    println!("in the cart: {}", Vec::from_iter(cart.articles().await?).join(", "));
    Ok(())
}

async fn open(name: &str, addr: SocketAddr) -> Result<Client<AnyError>> {
    let options = ClientOptions { name: name.to_owned(), ..ClientOptions::default() };
    Ok(Client::open(&[addr.to_string()], options, None).await?.with_error_type())
}

/// Starts three nodes with the same seed list, so that they form a cluster together.
fn start_three(data: &Path, links: &Links) -> Result<Vec<Node>> {
    let addrs = free_addresses()?;
    let seeds: Vec<String> = addrs.iter().map(SocketAddr::to_string).collect();
    let mut nodes = Vec::new();
    for (name, listen) in ["north", "south", "west"].into_iter().zip(addrs) {
        nodes.push(Node::start(NodeConfig {
            listen,
            seeds: seeds.clone(),
            name: Some(name.to_owned()),
            links: links.clone(),
            pages: Some(data.to_owned()),
            ..NodeConfig::new(data.join(name))
        })?);
    }
    Ok(nodes)
}

fn free_addresses() -> Result<Vec<SocketAddr>> {
    let listeners: Vec<TcpListener> =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<_>>()?;
    Ok(listeners.iter().map(TcpListener::local_addr).collect::<std::io::Result<_>>()?)
}
