"""Measures what idle watchers cost, and how long a change takes to reach a watcher.

Usage: watchers.py RINGDOVE [WATCHERS [SECONDS]]

It starts three nodes with one shard each on loopback, and needs Linux. The watchers send `RD.WATCH`
for one key each, on connections of their own, and ask again when a wait is over. The default of 120
seconds has two such rounds. It checks the replies, but no time.
"""

import asyncio
import resource
import sys
import time
from pathlib import Path
from typing import Any

from launcher import Node, local_cluster

CHANGES = 300
ABSENT = "0" * 16


class Connection:
    """Just enough of a Redis client, because ten thousand of redis-py's take too much time."""

    def __init__(self, streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
        self.reader, self.writer = streams

    async def ask(self, command: str) -> Any:
        self.writer.write(f"{command}\r\n".encode())
        return await self.reply()

    async def reply(self) -> Any:
        line = (await self.reader.readline()).decode().rstrip()
        kind, rest = line[:1], line[1:]
        if kind in ("", "-"):
            raise RuntimeError(f"a node has answered {line!r}")
        if kind in "+:":
            return rest
        if rest == "-1":
            return None
        if kind == "$":
            return (await self.reader.readexactly(int(rest) + 2))[:-2].decode()
        return [await self.reply() for _ in range(int(rest))]


async def connect(node: Node) -> Connection:
    return Connection(await asyncio.open_connection(node.host, node.port))


async def load(nodes: list[Node], seconds: int) -> list[float]:
    """The share of a core that each node takes during this time, in per cent."""
    before = [node.cpu_seconds() for node in nodes]
    await asyncio.sleep(seconds)
    return [(node.cpu_seconds() - began) / seconds * 100 for node, began in zip(nodes, before, strict=True)]


async def watch_idle_key(connection: Connection, number: int) -> None:
    while True:
        if await connection.ask(f"RD.WATCH idle:{number} AFTER {ABSENT}") is not None:
            raise RuntimeError("a key that nobody writes has changed")


async def latencies(nodes: list[Node]) -> list[tuple[float, float]]:
    """The times from sending a write to its reply, and to that of a watcher at another node."""
    writer, watcher, version, times = await connect(nodes[0]), await connect(nodes[1]), ABSENT, []

    async def timed(connection: Connection, command: str) -> tuple[Any, float]:
        return await connection.ask(command), time.perf_counter()

    for number in range(CHANGES):
        watching = asyncio.create_task(timed(watcher, f"RD.WATCH busy AFTER {version}"))
        # The watcher is to be waiting when the write comes.
        await asyncio.sleep(0.02)
        began = time.perf_counter()
        _, written = await timed(writer, f"SET busy {number}")
        state, told = await watching
        if state is None or state[7][-1][1] != str(number):
            raise RuntimeError(f"after the write of {number} the watcher was told {state}")
        version = state[1]
        times.append((written - began, told - began))
    return times


def row(name: str, cells: list[str]) -> None:
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


async def main(nodes: list[Node], watchers: int, seconds: int) -> None:
    row("share of a core", [f"node {number + 1}" for number in range(len(nodes))] + ["all"])
    shares = await load(nodes, max(seconds // 4, 1))
    row("no watchers", [f"{share:.2f} %" for share in [*shares, sum(shares)]])
    tasks = [asyncio.create_task(watch_idle_key(await connect(nodes[number % len(nodes)]), number)) for number in range(watchers)]
    await asyncio.sleep(5)
    shares = await load(nodes, seconds)
    row(f"{watchers:,} idle watchers", [f"{share:.2f} %" for share in [*shares, sum(shares)]])

    print()
    row("from sending a write", ["median", "99th percentile", "longest"])
    times = await latencies(nodes)
    for at, name in enumerate(("to its reply", "to a watcher at another node")):
        ordered = sorted(pair[at] for pair in times)
        row(name, [f"{ordered[place] * 1000:.1f} ms" for place in (CHANGES // 2, CHANGES * 99 // 100, -1)])
    for task in tasks:
        if task.done():
            task.result()
        task.cancel()


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    given = [int(argument) for argument in sys.argv[2:]]
    count, duration = given + [10_000, 120][len(given) :]
    with local_cluster(Path(sys.argv[1]), 3, ["--shards", "1"]) as cluster:
        asyncio.run(main(cluster, count, duration))
