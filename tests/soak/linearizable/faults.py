"""The faults. Each takes the nodes in a random order, and lasts as long as its `with` block."""

from collections.abc import Iterator
from contextlib import contextmanager

from cluster import Cluster


@contextmanager
def kill_one(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    cluster.kill(nodes[:1])
    yield
    cluster.start(nodes[:1])


@contextmanager
def kill_all(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    """At first only a bare majority returns, which must know all that was decided."""
    cluster.kill(nodes)
    cluster.start(nodes[len(nodes) // 2 :])
    yield
    cluster.start(nodes[: len(nodes) // 2])


@contextmanager
def pause_one(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    cluster.pause(nodes[0])
    yield
    cluster.resume(nodes[0])


@contextmanager
def split(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    cluster.cut(nodes[: len(nodes) // 2], nodes[len(nodes) // 2 :])
    yield
    cluster.heal()


@contextmanager
def split_with_bridge(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    """The node in the middle reaches both sides, and gives each a majority."""
    cluster.cut(nodes[: len(nodes) // 2], nodes[len(nodes) // 2 + 1 :])
    yield
    cluster.heal()


@contextmanager
def split_then_kill(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    """The node that has missed everything returns just as one of the others dies."""
    cluster.cut(nodes[:1], nodes[1:])
    yield
    cluster.kill(nodes[1:2])
    cluster.heal()
    cluster.start(nodes[1:2])


FAULTS = [kill_one, kill_all, pause_one, split, split_with_bridge, split_then_kill]
