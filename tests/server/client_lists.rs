//! The client's methods for listing keys and for the cluster's status.

use ringdove::client::{
    FailureReason, Key, KeysRequest, Level, ListError, ListedKey, RequestError,
};
use ringdove::rt;

use super::{Cluster, key, put};

fn name(listed: &ListedKey) -> String {
    format!("{}/{}", listed.key.bucket(), String::from_utf8_lossy(listed.key.key()))
}

/// Every item of a list's stream.
fn items(request: KeysRequest) -> Vec<Result<ListedKey, ListError>> {
    let mut stream = request.stream();
    std::iter::from_fn(|| rt::block_on(stream.next())).collect()
}

/// The names of all keys of a list.
fn names(request: KeysRequest) -> Vec<String> {
    let keys: Vec<ListedKey> = items(request).into_iter().map(Result::unwrap).collect();
    keys.iter().map(name).collect()
}

#[test]
fn a_list_has_each_key_of_its_bucket_and_prefix_once() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let client = cluster.client(0);
    (0..40).for_each(|number| put(&client, &format!("k{number:02}"), "v", Level::All));
    rt::block_on(client.put(&Key::new("other", b"k10").unwrap(), "v").level(Level::All).send())
        .unwrap();
    let expected: Vec<String> = (0..40).map(|number| format!("default/k{number:02}")).collect();

    for size in [0, 7, u32::MAX] {
        assert_eq!(names(client.keys("default").page_size(size)), expected, "pages of {size}");
    }
    assert_eq!(names(client.keys("default").prefix("k1")), expected[10..20]);
    assert_eq!(names(client.all_keys().prefix("k10")), ["default/k10", "other/k10"]);
    assert_eq!(names(client.keys("empty")), [""; 0]);
    let range = client.keys("default").start("k085").end("k12");
    assert_eq!(names(range.clone()), expected[9..12]);
    let mut unsorted = names(range.unsorted());
    unsorted.sort();
    assert_eq!(unsorted, expected[9..12]);

    // Each page comes from another node.
    let mut paged = Vec::new();
    let mut cursor = String::new();
    for node in (0..3).cycle() {
        let request = cluster.client(node).keys("default").page_size(7).after(cursor);
        let page = rt::block_on(request.page()).unwrap();
        assert!(page.keys.len() <= 7);
        paged.extend(page.keys.iter().map(name));
        let Some(next) = page.next else { break };
        cursor = next;
    }
    assert_eq!(paged, expected);
}

#[test]
fn a_list_tells_siblings_and_collections_and_refuses_bad_arguments() {
    let cluster = Cluster::start(&[1]);
    let client = cluster.client(0);
    for value in ["a", "b"] {
        rt::block_on(client.put(&key("twice"), value).blind().send()).unwrap();
    }
    rt::block_on(async { client.map(&key("map")).increment("tea", 1).await }).unwrap();
    let only = |prefix: &str| items(client.keys("default").prefix(prefix)).remove(0).unwrap();
    assert_eq!(only("twice").siblings, 2);
    assert!(!only("twice").is_collection && only("map").is_collection);

    let bucket = rt::block_on(client.keys("no bucket").page()).unwrap_err();
    assert!(matches!(bucket, ListError::InvalidBucket(_)) && !bucket.retryable(), "{bucket}");
    let invalid = ListError::Request(RequestError::Refused(FailureReason::InvalidCursor));
    assert_eq!(items(client.keys("default").after("no cursor")), [Err(invalid)]);
}

#[test]
fn without_a_quorum_a_list_fails_and_the_status_says_why() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let client = cluster.client(0);
    put(&client, "k", "v", Level::All);
    let status = rt::block_on(client.status()).unwrap();
    assert_eq!(status.node, "n0");
    assert_eq!(status.members, 3);

    cluster.nodes[2].take().unwrap().kill();
    cluster.wait_for_up(0, 2);
    assert_eq!(names(client.keys("default")), ["default/k"], "two replicas are a quorum");

    cluster.nodes[1].take().unwrap().kill();
    cluster.wait_for_up(0, 1);
    assert_eq!(rt::block_on(client.status()).unwrap().health, "unavailable");
    let error = rt::block_on(client.keys("default").page()).unwrap_err();
    assert!(error.retryable() && error.to_string().contains("n1, n2"), "{error}");
    let ListError::Incomplete { missing, partial, .. } = error else { panic!("{error}") };
    assert_eq!(missing, ["n1", "n2"]);
    assert!(partial.keys.iter().all(|listed| listed.key == key("k")));
    let streamed = items(client.keys("default"));
    assert!(matches!(streamed[..], [Err(ListError::Incomplete { .. })]), "{streamed:?}");
}
