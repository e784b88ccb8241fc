#!/usr/bin/env python3
"""Floods a cluster, and measures its goodput, its errors, and the latency of a light client beside the flood.

    tools/bench/overload.py BINARY [--load incr] [--connections 10,1000] [--seconds 10] [--shards 1] [--sync os]

The connections send as fast as the nodes read. Native requests are refused instead of waiting, so give them a `--rate` of three times the
capacity. Goodput is given for each CPU second of the nodes, so that of a few connections is the capacity.
"""

import argparse
import random
import socket
import struct
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import reduce
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/soak"))

from launcher import Node, eventually, local_cluster

KEYS = 20_000
# The most operations that a connection has sent without having their replies.
BACKLOG = 2_000
SCRIPT = "return(redis.call('incr',KEYS[1]))"
BATCH_HEAD = b"POST /v1/kv/default HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/x-ndjson\r\ncontent-length: 99999999999\r\n\r\n"
HEADER_BYTES = 32
HELLO, PUT, PUT_REPLY, FAILURE = 1, 16, 17, 20
HELLO_BODY = b"\x83\xacprotocol_min\x07\xacprotocol_max\x0a\xa7purpose\x81\xa6Client\x81\xa4name\xa5flood"
CRC32C_TABLE = [reduce(lambda crc, _: crc >> 1 ^ (0x82F63B78 if crc & 1 else 0), range(8), byte) for byte in range(256)]


def resp(*commands: str) -> bytes:
    split = [command.split() for command in commands]
    return "".join(f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words) for words in split).encode()


def frame(kind: int, request: int, body: bytes) -> bytes:
    """A frame of the native protocol."""
    checked = struct.pack("<BBHIQQ", kind, 0, 0, 0, request, 0) + body
    checksum = 0xFFFFFFFF
    for byte in checked:
        checksum = CRC32C_TABLE[(checksum ^ byte) & 0xFF] ^ checksum >> 8
    return struct.pack("<II", len(body), checksum ^ 0xFFFFFFFF) + checked


def native_put(key: int) -> bytes:
    # The level 2, a value without a context, a timeout of 5 s, no operation ID, a writer, and a key in the bucket `b`.
    return frame(PUT, key + 1, struct.pack("<BBBI16x", 3, 2, 2, 5_000) + b"\x01w\x08\x01bk%05dvalue" % key)


def count_frames(received: bytes, counts: Counter[str]) -> int:
    """Counts the outcomes of the complete frames, and returns their length."""
    at = 0
    while at + HEADER_BYTES <= len(received):
        end = at + HEADER_BYTES + int.from_bytes(received[at : at + 4], "little")
        if end > len(received):
            break
        if received[at + 8] == PUT_REPLY:
            counts["unknown" if received[at + HEADER_BYTES] else "ok"] += 1
        elif received[at + 8] == FAILURE:
            counts["refused"] += 1
        at = end
    return at


def count_lines(success: bytes) -> Callable[[bytes, Counter[str]], int]:
    """Like `count_frames`, for replies in which `success` occurs once if the operation has succeeded."""

    def count(received: bytes, counts: Counter[str]) -> int:
        # The last line end stays, because the marks begin with one.
        end = max(received.rfind(b"\n"), 0)
        for outcome, marks in {"ok": (success,), **ERRORS}.items():
            counts[outcome] += sum(received.count(mark, 0, end) for mark in marks)
        return end

    return count


@dataclass(frozen=True)
class Load:
    """One kind of operation. All operations of a kind have the same length."""

    operation: Callable[[int], bytes]
    count: Callable[[bytes, Counter[str]], int]
    # What a connection sends first, and what is taken to precede its first reply.
    first: bytes = b""
    before_replies: bytes = b"\n"


NUMBERS = count_lines(b"\n:")
LOADS = {
    "incr": Load(lambda key: resp(f"INCR c{key:05}"), NUMBERS),
    "get": Load(lambda key: resp(f"GET s{key:05}"), count_lines(b"\n$")),
    "set": Load(lambda key: resp(f"SET s{key:05} {'v' * 100}"), count_lines(b"\n+")),
    "hot": Load(lambda _: resp("INCR hot"), NUMBERS),
    "multi": Load(lambda key: resp("MULTI", f"INCR c{key:05}", "EXEC"), NUMBERS),
    "script": Load(lambda key: resp(f"EVAL {SCRIPT} 1 c{key:05}"), NUMBERS),
    "hot-script": Load(lambda _: resp(f"EVAL {SCRIPT} 1 hot"), NUMBERS),
    "serial": Load(lambda key: resp(f"INCR c{key:05}"), NUMBERS, resp("SELECT 256")),
    "http": Load(lambda key: b'{"op":"put","key":"k%05d","value":"v"}\n' % key, count_lines(b'"outcome":"ok"'), BATCH_HEAD),
    "native": Load(native_put, count_frames, frame(HELLO, 0, HELLO_BODY), b""),
}
ERRORS = {"unknown": (b"\n-UNKNOWN", b'"outcome":"unknown"'), "refused": (b"\n-TRYAGAIN", b"\n-NOREPLICAS", b"\n-ERR", b'"status":')}


class Connection:
    def __init__(self, node: Node, load: Load, operations: bytes) -> None:
        self.socket = socket.create_connection((node.host, node.port))
        self.socket.sendall(load.first)
        self.socket.setblocking(False)
        self.load = load
        self.operations = memoryview(operations)
        self.size = len(operations) // KEYS
        self.answered = random.randrange(KEYS)
        self.sent = self.answered * self.size
        self.rest = load.before_replies

    def send(self, most: int) -> None:
        """Sends up to this many operations."""
        room = min((self.answered + BACKLOG) * self.size - self.sent, most * self.size)
        if room > 0:
            with suppress(BlockingIOError):
                self.sent += self.socket.send(self.operations[self.sent % len(self.operations) :][:room])

    def receive(self, counts: Counter[str]) -> None:
        with suppress(BlockingIOError):
            received = self.rest + self.socket.recv(1 << 18)
            before = counts.total()
            self.rest = received[self.load.count(received, counts) :]
            self.answered += counts.total() - before


def flood(nodes: Sequence[Node], load: Load, connections: int, arguments: argparse.Namespace) -> Counter[str]:
    operations = b"".join(map(load.operation, random.sample(range(KEYS), KEYS)))
    clients = [Connection(nodes[number % len(nodes)], load, operations) for number in range(connections)]
    counts: Counter[str] = Counter()
    began = time.monotonic()
    offered = 0
    while (passed := time.monotonic() - began) < arguments.seconds:
        due = int(passed * arguments.rate / connections) - offered
        offered += due
        for client in clients:
            client.receive(counts)
            client.send(due)
        time.sleep(0.005 + connections / 20_000)
    for client in clients:
        client.socket.close()
    return counts


class LightClient(threading.Thread):
    """Sends an INCR 50 times a second, and awaits each reply."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.socket = socket.create_connection((node.host, node.port))
        self.milliseconds: list[float] = []
        self.errors = 0
        self.is_done = threading.Event()

    def run(self) -> None:
        while not self.is_done.wait(0.02):
            began = time.monotonic()
            self.socket.sendall(resp(f"INCR light{random.randrange(100)}"))
            self.errors += not self.socket.recv(4096).startswith(b":")
            self.milliseconds.append((time.monotonic() - began) * 1000)

    def finish(self) -> str:
        self.is_done.set()
        self.join()
        times = sorted(self.milliseconds)
        return f"p50 {times[len(times) // 2]:.0f} ms, max {times[-1]:.0f} ms, {self.errors} errors"


def wait_until_idle(nodes: Sequence[Node]) -> None:
    """Waits until the nodes have served what they had read from the closed connections."""

    def is_idle() -> bool:
        before = sum(node.cpu_seconds() for node in nodes)
        time.sleep(0.25)
        return sum(node.cpu_seconds() for node in nodes) - before < 0.04

    eventually("the backlog has been served", is_idle)


def peak_mib(node: Node) -> int:
    status = Path(f"/proc/{node.process and node.process.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) >> 10


def measure(arguments: argparse.Namespace, name: str, connections: int) -> None:
    with local_cluster(arguments.binary, arguments.nodes, ["--shards", str(arguments.shards), "--sync", arguments.sync]) as nodes:
        light = LightClient(nodes[0])
        light.start()
        before = sum(node.cpu_seconds() for node in nodes)
        counts = flood(nodes, LOADS[name], connections, arguments)
        goodput = counts["ok"] / (sum(node.cpu_seconds() for node in nodes) - before)
        beside = light.finish()
        wait_until_idle(nodes)
        time.sleep(2)
        light = LightClient(nodes[0])
        light.start()
        time.sleep(0.5)
        diverted = sum(node.metric("ringdove_diverted") for node in nodes)
        print(f"{name}, {connections} connections: {goodput:,.0f} per CPU second, {counts['ok'] / arguments.seconds:,.0f} per second")
        print(f"  {counts['unknown']} unknown, {counts['refused']} refused, {diverted:.0f} at a second coordinator, {max(map(peak_mib, nodes))} MiB")
        print(f"  light client: {beside}; 2 s after the backlog: {light.finish()}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--load", default="incr", help=f"with commas, of: {', '.join(LOADS)}")
    parser.add_argument("--connections", default="10,1000")
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--sync", default="os")
    parser.add_argument("--rate", type=int, default=100_000_000, help="the most operations per second")
    arguments = parser.parse_args()
    for name in arguments.load.split(","):
        for connections in arguments.connections.split(","):
            measure(arguments, name, int(connections))


if __name__ == "__main__":
    main()
