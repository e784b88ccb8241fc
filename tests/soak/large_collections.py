"""Measures commands on a collection of a million members, and how long other keys wait meanwhile.

Usage: large_collections.py RINGDOVE [MEMBERS]

It starts three nodes with one shard each on loopback, and prints the table for large collections in
the section "Large collections" of src/docs/performance.md. It checks the replies, but no time.
"""

import multiprocessing
import sys
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import redis
from launcher import LOOPBACK, local_cluster

MEMBERS_PER_COMMAND = 2000
# Work in the background, such as trimming the delete log, goes on after a command's reply.
SECONDS_AFTER = 3


def connect(port: int) -> Any:
    return redis.Redis(LOOPBACK, port, socket_timeout=300, protocol=2)


def read_other_key(port: int, parent: Connection) -> None:
    """Reads about once a millisecond until the parent asks for the latencies."""
    store, latencies = connect(port), []
    store.ping()
    parent.send(None)
    while not parent.poll(0.001):
        began = time.perf_counter()
        store.get("other")
        latencies.append(time.perf_counter() - began)
    parent.send(sorted(latencies))


def measure(port: int, name: str, run: Callable[[], int], expected: int) -> None:
    # A thread would also wait for this process to parse a long reply.
    ours, theirs = multiprocessing.Pipe()
    reader = multiprocessing.Process(target=read_other_key, args=(port, theirs), daemon=True)
    reader.start()
    ours.recv()
    began = time.perf_counter()
    count = run()
    took = time.perf_counter() - began
    time.sleep(SECONDS_AFTER)
    ours.send(None)
    latencies = ours.recv()
    reader.join()
    if count != expected:
        sys.exit(f"{name} gave {count}, not {expected}")
    p99, longest = latencies[len(latencies) * 99 // 100], latencies[-1]
    print(f"| {name} | {took:.1f} s | {p99 * 1000:.0f} ms | {longest * 1000:.0f} ms |", flush=True)


def main(binary: Path, members: int) -> None:
    def fill(add: Any, key: str) -> int:
        parts = (range(members)[at : at + MEMBERS_PER_COMMAND] for at in range(0, members, MEMBERS_PER_COMMAND))
        return sum(add(key, mapping={f"member:{number}": number for number in part}) for part in parts)

    with local_cluster(binary, 3, ["--shards", "1"]) as nodes:
        port = nodes[0].port
        store = connect(port)
        store.set("other", "value")
        measure(port, "`HSET`, 2,000 fields at a time", lambda: fill(store.hset, "hash"), members)
        measure(port, "`HGETALL`", lambda: len(store.hgetall("hash")), members)
        measure(port, "`DEL` of the hash", lambda: store.delete("hash"), 1)
        measure(port, "`ZADD`, 2,000 members at a time", lambda: fill(store.zadd, "sorted"), members)
        measure(port, "the first `ZRANGE`, which builds the order", lambda: len(store.zrange("sorted", 0, 9)), 10)
        measure(port, "`ZRANGE 0 -1`", lambda: len(store.zrange("sorted", 0, -1)), members)
        measure(port, "`DEL` of the sorted set", lambda: store.delete("sorted"), 1)


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) == 3 else 1_000_000)
