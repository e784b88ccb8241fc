//! A shopping cart that loses neither an addition nor a removal, through a split and a dead node. It needs
//! no merge function.
//!
//! [`Cart`] is the part to copy, and `src/docs/cart.md` explains it. The rest starts three nodes in this
//! process, with real sockets and disks, and breaks them.
//!
//! `cargo run --example cart`

use std::error::Error;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use ringdove::client::{Client, ClientOptions, GetResponse, Level, Source, Update};
use ringdove::key::Key;
use ringdove::rt;
use ringdove::server::{Links, Node, NodeConfig};

type AnyError = Box<dyn Error + Send + Sync>;
type Result<T> = std::result::Result<T, AnyError>;

/// For how long a request is retried.
const PATIENCE: Duration = Duration::from_secs(10);

/// For how long the story waits until all nodes reach each other.
const SETTLING: Duration = Duration::from_secs(120);

/// The cart of one customer: a list of articles in a bucket of JSON documents.
struct Cart {
    client: Client<AnyError>,
    key: Key,
}

impl Cart {
    async fn articles(&self) -> Result<Vec<String>> {
        articles_in(&self.client.get(&self.key).available().retry_for(PATIENCE).await?)
    }

    async fn add(&self, article: &str) -> Result<()> {
        let read = match self.client.get(&self.key).available().retry_for(PATIENCE).await {
            Ok(read) => read,
            // Perhaps no replica of this key can be reached. An addition needs no read.
            Err(_) => {
                let put = self.client.put(&self.key, serde_json::to_vec(&[article])?).blind();
                return put.available().retry_for(PATIENCE).await.map(drop);
            }
        };
        self.replace(&read, [articles_in(&read)?, vec![article.to_owned()]].concat()).await
    }

    /// Removes the additions that this client can see. A concurrent one stays.
    async fn remove(&self, article: &str) -> Result<()> {
        let read = self.client.get(&self.key).available().retry_for(PATIENCE).await?;
        // Hints have only the latest additions, so the removal would miss all others.
        if read.source != Source::Owners {
            return Err("no replica of the cart can be reached".into());
        }
        // An empty cart is written too. A delete of the key would lose against a concurrent addition,
        // and bring back the whole cart.
        self.replace(&read, articles_in(&read)?.into_iter().filter(|it| it != article).collect())
            .await
    }

    /// The context of the read tells the node what has changed.
    async fn replace(&self, read: &GetResponse, articles: Vec<String>) -> Result<()> {
        let put = self.client.put(&self.key, serde_json::to_vec(&articles)?);
        put.context(read.context.clone()).available().retry_for(PATIENCE).await.map(drop)
    }
}

fn articles_in(read: &GetResponse) -> Result<Vec<String>> {
    match read.bytes() {
        Some(cart) => Ok(serde_json::from_slice(cart)?),
        None if read.is_missing() => Ok(Vec::new()),
        // The writes of this program merge, but another program may have replaced an article.
        None => Err("the cart has a conflict".into()),
    }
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
    let key = Key::new("json:carts", b"ann")?;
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

/// Brings the merged cart to all replicas. That happens by itself in time, but the story does not wait for it.
async fn spread(cart: &Cart) -> Result<()> {
    let merge = |read: &GetResponse| Ok(Update::put(serde_json::to_vec(&articles_in(read)?)?));
    cart.client.update(&cart.key, merge).level(Level::All).retry_for(SETTLING).await?;
    Ok(())
}

async fn show(cart: &Cart) -> Result<()> {
    println!("in the cart: {}", cart.articles().await?.join(", "));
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
