//! Counters, maps, sets and sorted sets with the Rust client, on real nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ringdove::client::{CommandError, DataType, InvalidRequest, Level, RequestError, Selection};
use ringdove::rt;

use crate::{Cluster, key};

const HOUR: Duration = Duration::from_secs(3600);

/// With five nodes, some are replicas of the key and the others forward.
#[test]
fn a_counter_sums_the_increments_through_all_nodes() -> Result<(), RequestError> {
    let cluster = Cluster::start(&[1; 5]);
    let (clients, key) = (Vec::from_iter((0..5).map(|at| cluster.client(at))), key("visits"));
    rt::block_on(async {
        let counter = clients[0].counter(&key);
        assert_eq!((counter.get().await?, counter.expire(HOUR).await?), (None, false));
        for (client, sum) in clients.iter().zip([3, 6, 9, 12, 15]) {
            assert_eq!(client.counter(&key).add(3).strict().await?, sum);
        }
        let read = counter.get().level(Level::All).response().await?;
        assert_eq!((read.value, read.is_short), (Some(15), false));
        assert_eq!(clients[1].get(&key).await?.bytes().unwrap(), "15");
        let writes = counter.explain().await?;
        assert_eq!(
            writes
                .iter()
                .map(|it| it.added.unwrap().decimal().to_string())
                .map(|it| it.parse::<i64>().unwrap())
                .sum::<i64>(),
            15
        );

        assert!(counter.expire_if_no_ttl(HOUR).await?);
        assert!(!counter.expire_if_no_ttl(HOUR).await?);
        let about = clients[2].describe(&key).await?.unwrap();
        assert!(about.is_counter && about.expires_at.is_some(), "{about:?}");
        assert!(counter.persist().await?);
        assert_eq!(clients[3].describe(&key).await?.unwrap().expires_at, None);
        assert_eq!((counter.delete().await?, counter.delete().await?), (true, false));
        assert_eq!(counter.add(-2).await?, -2);
        Ok(())
    })
}

#[test]
fn maps_and_sets_give_what_was_written() -> Result<(), RequestError> {
    let cluster = Cluster::start(&[1; 3]);
    let (one, other) = (cluster.client(0), cluster.client(1));
    rt::block_on(async {
        let (cart, seen) = (one.map(&key("cart")), other.map(&key("cart")));
        assert_eq!((cart.set("note", "a").await?, cart.set("note", "b").await?), (true, false));
        assert_eq!(cart.set_many([("tea", "1"), ("note", "c"), ("", "")]).await?, 2);
        assert_eq!(seen.increment("tea", 2).await?, 3);
        assert_eq!(cart.remove(["", "milk"]).await?, 1);
        assert_eq!(seen.get("note").await?.unwrap(), "c");
        assert_eq!(seen.get_many(["milk", "tea"]).await?, [None, Some("3".into())]);
        assert_eq!((seen.count().await?, seen.contains("").await?), (2, false));
        let mut entries = seen.entries().await?;
        entries.sort();
        assert_eq!(entries, [("note".into(), "c".into()), ("tea".into(), "3".into())]);
        assert_eq!(cart.explain("tea").await?.len(), 2, "the value and the increment");

        let tags = one.set(&key("tags"));
        assert_eq!((tags.add(["a", "b"]).await?, tags.add(["b", "c"]).await?), (2, 1));
        assert_eq!((tags.remove(["a", "c"]).await?, tags.contains("b").await?), (2, true));
        assert_eq!(other.set(&key("tags")).members().await?, ["b"]);
        assert_eq!((tags.explain("b").await?.len(), tags.explain("a").await?.len()), (1, 0));
        Ok(())
    })
}

#[test]
fn large_collections_are_read_completely_and_in_order() -> Result<(), RequestError> {
    let cluster = Cluster::start(&[1]);
    let client = cluster.client(0);
    let all = Vec::from_iter((0..5000).map(|n| (Bytes::from(format!("m{n}")), f64::from(n))));
    rt::block_on(async {
        let board = client.sorted_set(&key("board"));
        assert_eq!(board.add(all.clone()).timeout(HOUR).await?, 5000);
        assert_eq!(board.range(Selection::all()).await?, all);
        let top = Selection::scores(..4000.0).reverse().skip(1).limit(3000);
        assert!(board.range(top).await?.iter().eq(all[999..3999].iter().rev()));
        assert_eq!(board.range(Selection::all().after("m7", 7.0).limit(2)).await?, all[8..10]);
        let (mut next, mut scanned) = (Some(0), Vec::new());
        while let Some(cursor) = next {
            let page = board.scan(cursor, 300).await?;
            assert!(page.members.len() <= 300);
            scanned.extend(page.members);
            next = page.next;
        }
        scanned.sort_by(|one, other| one.1.total_cmp(&other.1));
        assert_eq!(scanned, all);

        assert_eq!(board.increment("m0", 1.5).await?, 1.5);
        assert_eq!((board.score("m0").await?, board.score("x").await?), (Some(1.5), None));
        assert_eq!(board.rank("m0").await?, Some(1));
        assert_eq!(board.reverse_rank("m0").await?, Some(4998));
        assert_eq!(board.count_scores(10.0..=20.0).await?, 11);
        assert_eq!((board.remove_scores(4990.0..).await?, board.remove(["m1"]).await?), (10, 1));
        assert_eq!(board.count().await?, 4989);

        let (map, names) = (client.map(&key("map")), all.iter().map(|(name, _)| name.clone()));
        map.set_many(names.clone().map(|name| (name.clone(), name))).timeout(HOUR).await?;
        assert!(map.get_many(names.clone()).await?.into_iter().eq(names.clone().map(Some)));
        let fields = BTreeSet::from_iter(map.entries().await?.into_iter().map(|(field, _)| field));
        assert_eq!(fields, names.collect());
        Ok(())
    })
}

#[test]
fn a_command_that_does_not_fit_is_refused_with_its_reason() -> Result<(), RequestError> {
    let cluster = Cluster::start(&[1]);
    let (client, tags, number) = (cluster.client(0), key("t"), key("n"));
    let refused = |error| Err(RequestError::Command(error));
    rt::block_on(async {
        client.set(&tags).add(["a"]).await?;
        let wrong_type = refused(CommandError::WrongType(DataType::Set));
        assert_eq!(client.counter(&tags).add(1).await, wrong_type);
        assert_eq!(client.map(&tags).count().await.unwrap_err().problem(), "the key is a set");

        client.put(&number, "tea").await?;
        assert_eq!(client.counter(&number).add(1).await, refused(CommandError::NotAnInteger));
        client.put(&number, i64::MAX.to_string()).await?;
        assert_eq!(client.counter(&number).add(1).await, refused(CommandError::Overflow));

        let nan = client.sorted_set(&key("z")).add([("a", f64::NAN)]).await;
        assert_eq!(nan, Err(InvalidRequest::ScoreIsNan.into()));
        let long = client.set(&tags).add([[0; 4097]]).await;
        assert!(matches!(long, Err(RequestError::Invalid(InvalidRequest::BeyondLimit(_)))));
        let zero = client.set(&tags).expire(Duration::ZERO).await;
        assert!(matches!(zero, Err(RequestError::Invalid(_))), "{zero:?}");
        assert_eq!(client.set(&tags).members().await?, ["a"]);
        Ok(())
    })
}
