"""Measures what idle watchers cost, and how long a change takes to reach a watcher.

Usage: watchers.py RINGDOVE [WATCHERS [SECONDS]]

It starts three nodes with one shard each on loopback, and needs Linux. The watchers send `RD.WATCH`
for one key each, on connections of their own, and ask again when a wait is over. The default of 120
seconds has two such rounds. It checks the replies, but no time.
"""

import asyncio
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

PORTS = (7441, 7442, 7443)
CHANGES = 300
ABSENT = "0" * 16


@contextmanager
def cluster(binary: str) -> Iterator[list[int]]:
    """Runs the nodes, and yields their process IDs."""
    seeds = ",".join(f"127.0.0.1:{port}" for port in PORTS)
    with tempfile.TemporaryDirectory() as home, ExitStack() as nodes:
        pids = []
        for port in PORTS:
            command = [binary, "start", "--listen", f"127.0.0.1:{port}", "--seeds", seeds, "--shards", "1"]
            command += ["--data", f"{home}/{port}", "--pages", home]
            node = nodes.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            nodes.callback(node.kill)
            pids.append(node.pid)
        subprocess.run([binary, "--endpoint", seeds, "status", "--wait", "1m"], stdout=subprocess.DEVNULL, check=True)
        yield pids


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


async def connect(node: int) -> Connection:
    return Connection(await asyncio.open_connection("127.0.0.1", PORTS[node % len(PORTS)]))


async def load(pids: list[int], seconds: int) -> list[float]:
    """The share of a core that each node takes during this time, in per cent."""

    def nanoseconds(pid: int) -> int:
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{pid}/task").glob("*/schedstat"))

    before = [nanoseconds(pid) for pid in pids]
    await asyncio.sleep(seconds)
    return [(nanoseconds(pid) - began) / seconds / 1e7 for pid, began in zip(pids, before, strict=True)]


async def watch_idle_key(connection: Connection, number: int) -> None:
    while True:
        if await connection.ask(f"RD.WATCH idle:{number} AFTER {ABSENT}") is not None:
            raise RuntimeError("a key that nobody writes has changed")


async def latencies() -> list[tuple[float, float]]:
    """The times from sending a write to its reply, and to that of a watcher at another node."""
    writer, watcher, version, times = await connect(0), await connect(1), ABSENT, []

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


async def main(pids: list[int], watchers: int, seconds: int) -> None:
    row("share of a core", [f"node {number + 1}" for number in range(len(pids))] + ["all"])
    shares = await load(pids, max(seconds // 4, 1))
    row("no watchers", [f"{share:.2f} %" for share in [*shares, sum(shares)]])
    tasks = [asyncio.create_task(watch_idle_key(await connect(number), number)) for number in range(watchers)]
    await asyncio.sleep(5)
    shares = await load(pids, seconds)
    row(f"{watchers:,} idle watchers", [f"{share:.2f} %" for share in [*shares, sum(shares)]])

    print()
    row("from sending a write", ["median", "99th percentile", "longest"])
    times = await latencies()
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
    with cluster(sys.argv[1]) as nodes:
        asyncio.run(main(nodes, count, duration))
