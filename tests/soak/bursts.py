#!/usr/bin/env python3
"""Sends bursts of large or expensive commands to one node of three, each of which has 256 MiB.

    tests/soak/bursts.py BINARY [BURST ...]

No node may die, no client may be disconnected, and no command may fail, except that it may be refused as overloaded.
It prints the highest resident set of each node. Without names it runs all bursts.
"""

import asyncio
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from launcher import (
    Failed,
    Node,
    check,
    check_none_has_exited,
    start,
    stopping,
    wait_until_healthy,
)
from memory import MIB, Command, memory_limit

NODE_MEMORY = 256 * MIB
# How long one round of a burst may take, in seconds.
PATIENCE = 120
LARGEST = b"." * (8 * MIB)
PIECE_BYTES = 256 << 10
MEDIUM = b"." * 200_000


@dataclass
class Clients:
    """Connections that all begin together. Each sends its pipelines in turn, and awaits the replies to each."""

    count: int
    # The pipelines of the client with this number.
    pipelines: Callable[[int], Sequence[Sequence[Command]]]


@dataclass
class Burst:
    shards: int
    clients: Sequence[Clients]
    # How long a client pauses after each piece of a large value that it reads, in seconds.
    read_pause: float = 0


def names(client: int, count: int) -> list[bytes]:
    return [b"key:%d:%d" % (client, it) for it in range(count)]


def many_keys(count: int) -> Callable[[int], list[list[Command]]]:
    def pipelines(client: int) -> list[list[Command]]:
        keys = names(client, count)
        return [[[b"MSET", *(word for key in keys for word in (key, b"1"))]], [[b"MGET", *keys]], [[b"DEL", *keys]]]

    return pipelines


def many_members(client: int) -> list[list[Command]]:
    key = b"set:%d" % client
    return [[[b"SADD", key, *names(0, 1_000)]], [[b"SMEMBERS", key]], [[b"DEL", key]]]


def pipelined_deletes(client: int) -> list[list[Command]]:
    keys = [b"set:%d:%d" % (client, it) for it in range(250)]
    return [[[b"SADD", key, *names(0, 100)] for key in keys], [[b"DEL", key] for key in keys]]


def long_transaction(client: int) -> list[list[Command]]:
    return [[[b"MULTI"], *([b"SET", key, b"1"] for key in names(client, 500)), [b"EXEC"]]]


def values(value: bytes, pipeline: int, rounds: int) -> Callable[[int], list[list[Command]]]:
    def pipelines(client: int) -> list[list[Command]]:
        keys = [b"value:%d:%d:%d" % (len(value), client, turn) for turn in range(rounds)]
        writes: list[list[Command]] = [[[b"SET", key, value]] * pipeline for key in keys]
        return [*writes, [[b"GET", keys[0]]]]

    return pipelines


def large_replies_of_writes(client: int) -> list[list[Command]]:
    key = b"value:%d" % client
    return [[[b"SET", key, LARGEST]], [[b"SET", key, LARGEST, b"GET"]], [[b"GETDEL", key]]]


def large_elements(client: int) -> list[list[Command]]:
    key = b"list:%d" % client
    return [[[b"SELECT", b"256"]], [[b"RPUSH", key, LARGEST[: 7 * MIB // 2]]] * 3, [[b"LPOP", key]] * 3]


BURSTS = {
    "many-keys": Burst(1, [Clients(500, many_keys(1_000))]),
    "very-many-keys": Burst(1, [Clients(3, many_keys(100_000))]),
    "many-members": Burst(1, [Clients(1_000, many_members)]),
    "deletes": Burst(1, [Clients(40, pipelined_deletes)]),
    "transactions": Burst(1, [Clients(300, long_transaction)]),
    "pipelines": Burst(1, [Clients(1_000, values(MEDIUM, pipeline=4, rounds=3))]),
    "mixed-sizes": Burst(4, [Clients(90, values(LARGEST, pipeline=1, rounds=1)), Clients(450, values(MEDIUM, pipeline=1, rounds=3))]),
    "large-replies": Burst(1, [Clients(30, large_replies_of_writes)], read_pause=0.1),
    "large-elements": Burst(1, [Clients(60, large_elements)], read_pause=0.2),
    "16-shards": Burst(16, [Clients(30, values(LARGEST, pipeline=1, rounds=3))]),
    "64-shards": Burst(64, [Clients(30, values(LARGEST, pipeline=1, rounds=3))]),
}


async def read_reply(reader: asyncio.StreamReader, errors: Counter[str], pause: float) -> None:
    line = await reader.readuntil(b"\r\n")
    kind, rest = line[:1], line[1:-2]
    if kind == b"-":
        errors[re.sub(r"\d+", "N", rest.decode())[:150]] += 1
    elif kind == b"$" and rest != b"-1":
        pieces, last = divmod(int(rest) + 2, PIECE_BYTES)
        for _ in range(pieces):
            await reader.readexactly(PIECE_BYTES)
            await asyncio.sleep(pause)
        await reader.readexactly(last)
    elif kind == b"*":
        for _ in range(int(rest)):
            await read_reply(reader, errors, pause)


def encode(pipeline: Sequence[Command]) -> bytes:
    def words(command: Command) -> bytes:
        return b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in command)

    return b"".join(b"*%d\r\n%b" % (len(command), words(command)) for command in pipeline)


async def run_clients(burst: Burst, node: Node) -> Counter[str]:
    """Returns how often each error was seen."""
    errors: Counter[str] = Counter()

    async def converse(pipeline: Sequence[Command], encoded: bytes, streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
        reader, writer = streams
        try:
            writer.write(encoded)
            async with asyncio.timeout(PATIENCE):
                for _ in pipeline:
                    await read_reply(reader, errors, burst.read_pause)
        except TimeoutError:
            errors["no reply"] += 1
        except (OSError, asyncio.IncompleteReadError):
            errors["disconnected"] += 1

    work = [clients.pipelines(number) for clients in burst.clients for number in range(clients.count)]
    connections = [await asyncio.open_connection(node.host, node.port) for _ in work]
    for turn in range(max(map(len, work))):
        # All commands are encoded first, so that they arrive together, and no client pauses in the middle of one.
        ready = [(it[turn], encode(it[turn]), streams) for it, streams in zip(work, connections, strict=True) if turn < len(it)]
        await asyncio.gather(*(converse(*it) for it in ready))
    for _, writer in connections:
        writer.close()
    return errors


def highest_resident_mib(node: Node) -> str:
    status = Path(f"/proc/{node.process.pid}/status").read_text() if node.process and node.process.poll() is None else ""
    found = re.search(r"VmHWM:\s*(\d+)", status)
    return str(int(found[1]) >> 10) if found else "dead"


def run(binary: Path, name: str) -> None:
    burst = BURSTS[name]
    with ExitStack() as cleanup:
        home = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        flags = ["--shards", str(burst.shards)]
        nodes = [Node(binary, home, it, flags, wrapper=cleanup.enter_context(memory_limit(it, NODE_MEMORY))) for it in ["n1", "n2", "n3"]]
        cleanup.enter_context(stopping(nodes))
        start(nodes, seeds=nodes)
        wait_until_healthy(nodes, len(nodes))
        began = time.monotonic()
        errors = asyncio.run(run_clients(burst, nodes[0]))
        print(f"{name}: {time.monotonic() - began:.0f} s, at most {', '.join(map(highest_resident_mib, nodes))} MiB", flush=True)
        for error, count in errors.most_common():
            print(f"  {count} times {error}")
        warnings = [line for node in nodes for line in (home / f"{node.name}.log").read_text().splitlines() if " WARN " in line]
        for line in warnings[:5]:
            print(f"  {line:.250}")
        check_none_has_exited(nodes)
        check(all(error.startswith("TRYAGAIN") for error in errors), "not every command has succeeded or was refused as overloaded")


def main() -> None:
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(BURSTS):
        sys.exit(f"{__doc__}\nThe bursts are: {', '.join(BURSTS)}")
    failed = []
    for name in sys.argv[2:] or BURSTS:
        try:
            run(Path(sys.argv[1]).resolve(strict=True), name)
        except Failed as failure:
            print(f"  FAILED: {failure}", flush=True)
            failed.append(name)
    sys.exit(f"FAILED: {', '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
