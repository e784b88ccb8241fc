#!/usr/bin/env python3
"""Measures the CPU time of pipelined Redis commands at each level, in turns and relative to quorum.

    tools/bench/levels.py BINARY [--nodes 3] [--rounds 12]

Each level is chosen by a bucket's policy. 64 connections to one node send pipelines of 16 commands, for random
keys with values of 100 bytes. Nodes have one shard and `--sync os`.
"""

import argparse
import contextlib
import random
import socket
import statistics
import sys
from collections import defaultdict
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/soak"))

from launcher import Node, local_cluster

CONNECTIONS = 64
PIPELINE = 16
KEYS = 20 * CONNECTIONS * PIPELINE
VALUE = "v" * 100
COMMANDS = {"SET": f"SET s# {VALUE}", "GET": "GET s#", "HSET": f"HSET h# f {VALUE}", "HGET": "HGET h# f"}
# The flags of `bucket set`.
LEVELS = {
    "quorum": "",
    "one": "--read-level one --write-level one",
    "all": "--read-level all --write-level all",
    "strict": "--strict",
    "available": "--available",
    "local": "--local",
}


def pipelines_of(form: str) -> list[bytes]:
    """The command for each key once, in a random order."""
    commands = []
    for key in random.sample(range(KEYS), KEYS):
        words = form.replace("#", str(key)).split()
        commands.append(f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words))
    return ["".join(commands[at : at + PIPELINE]).encode() for at in range(0, KEYS, PIPELINE)]


def receive(connection: socket.socket, marker: bytes, count: int) -> None:
    """Reads replies until they have the marker so often."""
    replies = b""
    while replies.count(marker) < count:
        more = connection.recv(65536)
        replies += more
        if not more or b"-" in more:
            sys.exit(f"a command has failed, or found nothing: {replies!r}")


def measure(nodes: list[Node], choice: str, pipelines: list[bytes], reads: bool) -> float:
    """The CPU time of all nodes for one command, in microseconds, on connections that begin with `choice`."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection((nodes[0].host, nodes[0].port), 60)) for _ in range(CONNECTIONS)]
        for connection in connections:
            connection.sendall(f"{choice}\r\nPING\r\n".encode())
            receive(connection, b"PONG\r\n", 1)
        # Reads take less time, so they are repeated.
        pipelines = pipelines * (3 if reads else 1)
        before = sum(node.cpu_seconds() for node in nodes)
        for at in range(len(pipelines) + CONNECTIONS):
            connection = connections[at % CONNECTIONS]
            if at >= CONNECTIONS:
                receive(connection, b"\n", PIPELINE * (2 if reads else 1))
            if at < len(pipelines):
                connection.sendall(pipelines[at])
        return (sum(node.cpu_seconds() for node in nodes) - before) / (len(pipelines) * PIPELINE) * 1e6


def compare(nodes: list[Node], rounds: int) -> None:
    choices = {}
    for database, (level, flags) in enumerate(LEVELS.items(), 1):
        if flags:
            nodes[0].run("bucket", "set", f"db{database}", *flags.split())
        choices[level] = f"SELECT {database}"
    pipelines = {name: pipelines_of(form) for name, form in COMMANDS.items()}
    times: dict[tuple[str, str], list[float]] = defaultdict(list)
    # The first round creates the keys, and does not count.
    for _ in range(rounds + 1):
        for name in COMMANDS:
            for row, choice in random.sample(list(choices.items()), len(choices)):
                times[row, name].append(measure(nodes, choice, pipelines[name], reads=name.endswith("GET")))
    means = {cell: statistics.mean(values[1:]) for cell, values in times.items()}
    print(f"{'µs, and ratio':22}", *(f"{name:>12}" for name in COMMANDS))
    for row in choices:
        print(f"{row:22}", *(f"{means[row, name]:7.1f} {means[row, name] / means['quorum', name]:.2f}" for name in COMMANDS))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=12)
    options = parser.parse_args()
    with local_cluster(options.binary, options.nodes, ["--shards", "1", "--sync", "os"]) as nodes:
        compare(nodes, options.rounds)


if __name__ == "__main__":
    main()
