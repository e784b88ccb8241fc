"""Measures how long another key waits during work on a million keys or members, at Ringdove and at Redis.

Usage: turns.py RINGDOVE [COUNT]

It prints the table in the section "Large collections and many keys" of src/docs/performance.md. It fails if
Ringdove's turns grow with the data: if any work has clearly more long turns than with a tenth of the count.
It needs `redis-server`.
"""

import multiprocessing
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import redis
from launcher import LOOPBACK, Failed, check, eventually, free_port, local_cluster

PER_COMMAND = 500
# Work in the background, such as saving the index, goes on after a command's reply.
SECONDS_AFTER = 3
# The kinds of long turns for which the node's own work is to blame, and not a busy machine.
OWN_WORK = ["clients", "members", "background", "log", "disk_reads"]
# So many long turns may have other causes, such as a page fault or a slow disk.
NOISE = 1


@dataclass
class Row:
    seconds: float
    longest_wait: float
    long_turns: int


def connect(port: int) -> Any:
    return redis.Redis(LOOPBACK, port, socket_timeout=600, protocol=2)


def read_other_key(port: int, parent: Connection) -> None:
    """Reads about once a millisecond until the parent asks for the longest latency."""
    store, longest = connect(port), 0.0
    store.ping()
    parent.send(None)
    while not parent.poll(0.001):
        began = time.perf_counter()
        store.get("other")
        longest = max(longest, time.perf_counter() - began)
    parent.send(longest)


def measure(port: int, run: Callable[[], object], long_turns: Callable[[], int]) -> Row:
    # A thread would also wait for this process to parse a long reply.
    ours, theirs = multiprocessing.Pipe()
    reader = multiprocessing.Process(target=read_other_key, args=(port, theirs), daemon=True)
    reader.start()
    ours.recv()
    before, began = long_turns(), time.perf_counter()
    check(run(), "a reply is wrong")
    took = time.perf_counter() - began
    time.sleep(SECONDS_AFTER)
    ours.send(None)
    longest = ours.recv()
    reader.join()
    return Row(took, longest, long_turns() - before)


def measure_all(port: int, count: int, long_turns: Callable[[], int]) -> dict[str, Row]:
    store = connect(port)

    def parts() -> Iterator[dict[str, int]]:
        return ({f"name:{it}": it for it in range(count)[at : at + PER_COMMAND]} for at in range(0, count, PER_COMMAND))

    work: dict[str, Callable[[], object]] = {
        "`HSET`, 500 fields at a time": lambda: sum(store.hset("hash", mapping=it) for it in parts()) == count,
        "`HGETALL`": lambda: len(store.hgetall("hash")) == count,
        "`DEL` of the hash": lambda: store.delete("hash") == 1,
        "`ZADD`, 500 members at a time": lambda: sum(store.zadd("sorted", it) for it in parts()) == count,
        "the first `ZRANGE`, which builds the order": lambda: len(store.zrange("sorted", 0, 9)) == 10,
        "`DEL` of the sorted set": lambda: store.delete("sorted") == 1,
        "`MSET`, 500 new keys at a time": lambda: all(store.mset(it) for it in parts()),
        "`FLUSHDB`": store.flushdb,
    }
    return {name: measure(port, run, long_turns) for name, run in work.items()}


def at_ringdove(binary: Path, count: int) -> dict[str, Row]:
    with local_cluster(binary, 1, ["--shards", "1", "--sync", "os"]) as (node,):
        return measure_all(node.port, count, lambda: int(sum(node.metric(f'ringdove_long_turns_total{{work="{it}"}}') for it in OWN_WORK)))


@contextmanager
def redis_server() -> Iterator[int]:
    port = free_port()
    with tempfile.TemporaryDirectory() as home:
        flags = ["--bind", LOOPBACK, "--port", str(port), "--dir", home, "--save", "", "--appendonly", "yes", "--logfile", "log"]
        with subprocess.Popen(["redis-server", *flags]) as process:
            try:
                log = Path(home) / "log"
                eventually("Redis runs", lambda: log.exists() and "Ready to accept" in log.read_text())
                yield port
            finally:
                process.kill()


def main(binary: Path, count: int) -> None:
    small, large = at_ringdove(binary, count // 10), at_ringdove(binary, count)
    with redis_server() as port:
        theirs = measure_all(port, count, lambda: 0)
    for name, row in large.items():
        print(f"| {name} | {row.seconds:.1f} s | {row.longest_wait * 1000:.0f} ms | {theirs[name].seconds:.1f} s | {theirs[name].longest_wait * 1000:.0f} ms |")
    grown = [f"{name}: {row.long_turns}" for name, row in large.items() if row.long_turns > small[name].long_turns + NOISE]
    check(not grown, f"long turns grow with the data: {', '.join(grown)}")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    try:
        main(Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) == 3 else 1_000_000)
    except Failed as failure:
        sys.exit(f"FAILED: {failure}")
