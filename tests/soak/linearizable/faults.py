"""The faults. Each takes the nodes in a random order, and lasts as long as its `with` block."""

from collections.abc import Iterator
from contextlib import contextmanager

from cluster import cut, heal
from launcher import Node, kill, start


@contextmanager
def kill_one(nodes: list[Node]) -> Iterator[None]:
    kill(nodes[:1])
    yield
    start(nodes[:1], seeds=nodes)


@contextmanager
def kill_all(nodes: list[Node]) -> Iterator[None]:
    """At first only a bare majority returns, which must know all that was decided."""
    kill(nodes)
    start(nodes[len(nodes) // 2 :], seeds=nodes)
    yield
    start(nodes[: len(nodes) // 2], seeds=nodes)


@contextmanager
def pause_one(nodes: list[Node]) -> Iterator[None]:
    nodes[0].pause()
    yield
    nodes[0].resume()


@contextmanager
def split(nodes: list[Node]) -> Iterator[None]:
    cut(nodes[: len(nodes) // 2], nodes[len(nodes) // 2 :])
    yield
    heal()


@contextmanager
def split_with_bridge(nodes: list[Node]) -> Iterator[None]:
    """The node in the middle reaches both sides, and gives each a majority."""
    cut(nodes[: len(nodes) // 2], nodes[len(nodes) // 2 + 1 :])
    yield
    heal()


@contextmanager
def split_then_kill(nodes: list[Node]) -> Iterator[None]:
    """The node that has missed everything returns just as one of the others dies."""
    cut(nodes[:1], nodes[1:])
    yield
    kill(nodes[1:2])
    heal()
    start(nodes[1:2], seeds=nodes)


FAULTS = [kill_one, kill_all, pause_one, split, split_with_bridge, split_then_kill]
