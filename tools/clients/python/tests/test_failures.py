"""Calls in a cluster that a test splits and kills."""

import pytest
import ringdove


def test_each_test_gets_an_empty_node(ringdove_db):
    assert not list(ringdove_db.bucket("default").keys())


def test_a_client_leaves_a_side_without_a_majority_and_a_killed_node(ringdove_cluster):
    cluster = ringdove_cluster
    free = ringdove.connect(cluster.addresses["a"], timeout=30, retry_for=120).bucket("b")
    alone = cluster.connect("a", retry_for=0).bucket("b")
    cluster.run("bucket set cache --available")
    cache = cluster.connect("a", retry_for=0).bucket("cache")
    cluster.split("a")
    for listing in [cache.keys, cache.items]:
        assert not list(listing())
        with pytest.raises(ringdove.Unavailable):
            list(listing(available=False))
    with pytest.raises(ringdove.Unavailable):
        alone.put_many({"k": 0})
    free.put_many({"k": 1, "l": 2})
    cluster.heal()
    for node in "abc":
        cluster.kill(node)
        free.update("k", lambda it: it + 1)
        cluster.restart(node)
    assert dict(free.items()) == {"k": 4, "l": 2}
    with pytest.raises(RuntimeError, match="no node"):
        cluster.kill("z")
