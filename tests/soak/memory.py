#!/usr/bin/env python3
"""Drives all parts of a node's memory to their limits at once, while one node of four is down.

    tests/soak/memory.py BINARY MIB SHARDS [SECONDS]

Each node gets a cgroup of that size below the cgroup of this program, or else `ulimit -d`. The fourth node comes back for the
last third of the time. No node may die, and no acknowledged write may be lost. It prints the highest use of each part.
"""

import http.client
import itertools
import json
import os
import socket
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from launcher import (
    Failed,
    Node,
    check,
    check_none_has_exited,
    kill,
    start,
    stopping,
    wait_until_healthy,
)

MIB = 1 << 20
BATCH = 200
LARGE_SIZES = [100_000, 4_000_000, 8 * MIB]

Command = Sequence[bytes]


class Refusal(str):
    """An error reply."""


class Redis:
    def __init__(self, node: Node) -> None:
        self.socket = socket.create_connection((node.host, node.port), timeout=300)
        self.input = self.socket.makefile("rb")

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def send(self, commands: Sequence[Command]) -> None:
        parts = []
        for command in commands:
            parts.append(b"*%d\r\n" % len(command))
            for word in command:
                parts += [b"$%d\r\n" % len(word), word, b"\r\n"]
        self.socket.sendall(b"".join(parts))

    def reply(self) -> object:
        line = self.input.readline()
        if not line:
            raise ConnectionResetError("the node has closed the connection")
        kind, rest = line[:1], line[1:-2]
        if kind == b"-":
            return Refusal(rest.decode())
        if kind == b":":
            return int(rest)
        if kind == b"*":
            return [self.reply() for _ in range(int(rest))]
        if kind == b"$":
            return None if rest == b"-1" else self.input.read(int(rest) + 2)[:-2]
        return rest

    def ask(self, commands: Sequence[Command]) -> list[object]:
        self.send(commands)
        return [self.reply() for _ in commands]


def own_cgroup() -> tuple[Path, str] | None:
    """The directory of this process's memory cgroup, and the name of its limit."""
    groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in groups:
        return Path("/sys/fs/cgroup/memory" + groups["memory"]), "memory.limit_in_bytes"
    return (Path("/sys/fs/cgroup" + groups[""]), "memory.max") if "" in groups else None


@contextmanager
def memory_limit(name: str, limit: int) -> Iterator[list[str]]:
    """A command that runs its arguments within `limit` bytes."""
    with ExitStack() as cleanup:
        wrapper = ["prlimit", f"--data={limit}"]
        if found := own_cgroup():
            parent, limit_file = found
            group = parent / f"ringdove-{os.getpid()}-{name}"
            with suppress(OSError):
                group.mkdir()
                cleanup.callback(group.rmdir)
                (group / limit_file).write_text(str(limit))
                wrapper = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
        yield wrapper


def large_value(client: int, version: int) -> bytes:
    return (b"%08d" % version).ljust(LARGE_SIZES[client % len(LARGE_SIZES)], b".")


@dataclass
class Load:
    """The clients, and what the nodes have acknowledged to them."""

    done: threading.Event = field(default_factory=threading.Event)
    strings: list[int] = field(default_factory=list)
    hashes: list[int] = field(default_factory=list)
    deletes: list[int] = field(default_factory=list)
    large: dict[int, int] = field(default_factory=dict)
    increments: dict[int, int] = field(default_factory=dict)
    errors: Counter[str] = field(default_factory=Counter)

    def rounds(self) -> Iterator[int]:
        return itertools.takewhile(lambda _: not self.done.is_set(), itertools.count())

    def succeeded(self, redis: Redis, commands: Sequence[Command]) -> list[bool]:
        replies = redis.ask(commands)
        self.errors.update(f"{commands[0][0].decode()}: {it[:70]}" for it in replies if isinstance(it, Refusal))
        return [not isinstance(it, Refusal) for it in replies]

    def add_keys(self, redis: Redis, acknowledged: list[int], command: Callable[[int], Command]) -> None:
        """Fills the key cache, the unsaved index, the end of the log and the hints."""
        for turn in self.rounds():
            numbers = range(turn * BATCH, (turn + 1) * BATCH)
            acknowledged += itertools.compress(numbers, self.succeeded(redis, [command(it) for it in numbers]))

    def delete_keys(self, redis: Redis) -> None:
        """Fills the delete log and the journals, with long names."""
        for turn in self.rounds():
            numbers = range(turn * BATCH, (turn + 1) * BATCH)
            written = list(itertools.compress(numbers, self.succeeded(redis, [[b"SET", long_key(it), b""] for it in numbers])))
            self.deletes += itertools.compress(written, self.succeeded(redis, [[b"DEL", long_key(it)] for it in written]))

    def rank_members(self, redis: Redis) -> None:
        """Keeps the orders of sorted sets in memory."""
        for turn in self.rounds():
            key = b"board:%d" % (turn % 20)
            members = [word for it in range(BATCH) for word in (b"%d" % it, b"%d:%d" % (turn, it))]
            self.succeeded(redis, [[b"ZADD", key, *members], [b"ZRANGE", key, b"0", b"9"]])

    def increment(self, redis: Redis, client: int) -> None:
        """With many of these, the node has more commands than it can run."""
        for _ in self.rounds():
            done = sum(self.succeeded(redis, [[b"INCR", b"counter:%d" % client]] * BATCH))
            self.increments[client] = self.increments.get(client, 0) + done

    def move_large_values(self, redis: Redis, client: int) -> None:
        """Fills the requests, the lanes and the clients' buffers. All these clients begin their rounds together."""
        key = b"large:%d" % client
        for version in self.rounds():
            if all(self.succeeded(redis, [[b"SET", key, large_value(client, version)]])):
                self.large[client] = version
            self.succeeded(redis, [[b"GET", key]])
            self.done.wait(15 - time.monotonic() % 15)

    def leave_replies_unread(self, redis: Redis) -> None:
        """A client that the node may disconnect."""
        self.done.wait(5)
        with suppress(OSError):
            redis.send([[b"GET", b"large:1"]] * 100)
        self.done.wait()

    def follow_changes(self, node: Node) -> None:
        """A consumer of the feed makes the nodes keep their journals."""
        with closing(http.client.HTTPConnection(node.host, node.port, timeout=300)) as connection:
            connection.request("GET", "/v1/changes/default")
            answer = connection.getresponse()
            check(answer.status == 200, f"the feed has answered {answer.read()!r}")


def long_key(number: int) -> bytes:
    return (b"deleted:%d" % number).ljust(1_000, b".")


def set_string(number: int) -> Command:
    return [b"SET", b"string:%d" % number, b"%d" % number]


def set_hash(number: int) -> Command:
    return [b"HSET", b"hash:%d" % number, *(word for it in range(10) for word in (b"field%d" % it, b"%d" % number))]


@dataclass
class Peaks:
    """The highest use of each part at any node, and how much of the resident set the parts explain."""

    parts: dict[str, tuple[int, int]] = field(default_factory=dict)
    resident: int = 0
    explained: list[float] = field(default_factory=list)

    def sample(self, node: Node) -> None:
        done = node.attempt("status", "-o", "json")
        memory = json.loads(done.stdout or "{}").get("node_memory")
        if memory is None:
            return
        for name, part in memory["parts"].items():
            self.parts[name] = max(self.parts.get(name, (0, 0)), (part["used"], part["limit"]))
        self.resident = max(self.resident, memory["resident"])
        self.explained.append(sum(part["used"] for part in memory["parts"].values()) / memory["resident"])

    def show(self) -> None:
        for name, (used, limit) in self.parts.items():
            print(f"  {name:15} {used / MIB:7.1f} of {limit / MIB:7.1f} MiB")
        shares = sorted(self.explained)
        print(f"  resident set    {self.resident / MIB:7.1f} MiB at most")
        print(f"  the parts explain {shares[len(shares) // 2]:.0%} of it in the median, and {shares[0]:.0%} at least")


def start_clients(load: Load, nodes: Sequence[Node]) -> list[threading.Thread]:
    works: list[Callable[[Redis], None]] = [
        partial(load.add_keys, acknowledged=load.strings, command=set_string),
        partial(load.add_keys, acknowledged=load.hashes, command=set_hash),
        load.delete_keys,
        load.rank_members,
        *(partial(load.increment, client=it) for it in range(30)),
        *(partial(load.move_large_values, client=it) for it in range(45)),
        *[load.leave_replies_unread] * 6,
    ]

    def run(work: Callable[[Redis], None], node: Node) -> None:
        try:
            with closing(Redis(node)) as redis:
                work(redis)
        except OSError as error:
            load.errors[f"disconnected: {error}"] += 1

    threads = [threading.Thread(target=run, args=pair, daemon=True) for pair in zip(works, itertools.cycle(nodes))]
    for thread in threads:
        thread.start()
    return threads


def check_nothing_is_lost(load: Load, node: Node) -> None:
    def check_all(numbers: Sequence[int], command: Callable[[int], Command], expected: Callable[[int], object]) -> None:
        for first in range(0, len(numbers), BATCH):
            some = numbers[first : first + BATCH]
            for number, reply in zip(some, redis.ask([command(it) for it in some]), strict=True):
                check(reply == expected(number), f"{command(number)[1][:30]!r} is {reply!r}")

    with closing(Redis(node)) as redis:
        check_all(load.strings, lambda it: [b"GET", b"string:%d" % it], lambda it: b"%d" % it)
        check_all(load.hashes, lambda it: [b"HLEN", b"hash:%d" % it], lambda _: 10)
        check_all(load.deletes, lambda it: [b"GET", long_key(it)], lambda _: None)
        # A later write whose outcome was unknown may have happened, too.
        for client, version in load.large.items():
            [value] = redis.ask([[b"GET", b"large:%d" % client]])
            is_kept = isinstance(value, bytes) and int(value[:8]) >= version and value == large_value(client, int(value[:8]))
            check(is_kept, f"large:{client} is {value!r:.100}, but version {version} was acknowledged")
        for client, count in load.increments.items():
            [value] = redis.ask([[b"GET", b"counter:%d" % client]])
            check(count == 0 or isinstance(value, bytes) and int(value) >= count, f"counter:{client} is {value!r}, and not {count}")


def soak(nodes: Sequence[Node], seconds: float) -> None:
    *healthy, absent = nodes
    start(nodes, seeds=nodes)
    wait_until_healthy(nodes, len(nodes))
    load, peaks = Load(), Peaks()
    load.follow_changes(healthy[0])
    kill([absent])
    threads = start_clients(load, healthy)

    def watch(time_left: float) -> None:
        until = time.monotonic() + time_left
        while time.monotonic() < until:
            check_none_has_exited(nodes)
            for node in nodes:
                if node.process is not None:
                    peaks.sample(node)
            time.sleep(1)

    try:
        watch(seconds * 2 / 3)
        start([absent], seeds=nodes)
        watch(seconds / 3)
    finally:
        load.done.set()
        peaks.show()
    for thread in threads:
        thread.join()
    wait_until_healthy(nodes, len(nodes))
    for error, count in load.errors.most_common(10):
        print(f"  {count} times {error}")
    counts = [len(load.strings), len(load.hashes), len(load.deletes), len(load.large), sum(load.increments.values())]
    print("  acknowledged: {} strings, {} hashes, {} deletes, {} large values, {} increments".format(*counts))
    check(all(counts), "one kind of write never succeeded")
    check_nothing_is_lost(load, absent)
    check_none_has_exited(nodes)


def main() -> None:
    if len(sys.argv) not in (4, 5):
        sys.exit(__doc__)
    binary, limit, shards = Path(sys.argv[1]).resolve(strict=True), int(sys.argv[2]) * MIB, sys.argv[3]
    seconds = float(sys.argv[4]) if len(sys.argv) == 5 else 300
    with ExitStack() as cleanup:
        home = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        nodes = [
            Node(binary, home, name, ["--shards", shards], wrapper=cleanup.enter_context(memory_limit(name, limit)))
            for name in ["n1", "n2", "n3", "n4"]
        ]
        means = "ulimit -d" if nodes[0].wrapper[0] == "prlimit" else "a cgroup"
        print(f"four nodes with {limit // MIB} MiB by {means}, and {shards} shards each", flush=True)
        try:
            with stopping(nodes):
                soak(nodes, seconds)
        except Failed as failure:
            for node in nodes:
                print(*(home / f"{node.name}.log").read_text().splitlines()[-10:], sep="\n")
            sys.exit(f"FAILED: {failure}")
    print("  no node has died, and no acknowledged write is lost")


if __name__ == "__main__":
    main()
