#!/usr/bin/env python3
"""Measures what copying, compaction and growth cost, with real nodes on loopback.

    tools/bench/copying.py BINARY replace | join | churn | grow | ratios [OPTION...]

replace   wipes one of three nodes; beside it, a socket copy of a node's files and the full sync of a Redis replica
join      adds a fourth node, and shows what each source has sent
churn     overwrites 2 GB in 5,000 further keys, so that compaction runs
grow      founds a cluster of half of --nodes from one list, and then doubles it
ratios    fails if the cost of a key depends on the shape of the data, or that of compaction on the size of the store

Nodes have one shard and `--sync os`, and values have 100 bytes. Needs cc, redis-cli and redis-server.
"""

import argparse
import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/soak"))

import launcher
from launcher import LOOPBACK, Node, eventually, free_port

# How long a copy may take, in seconds.
PATIENCE = 3600
SLOTS = 16384

# Prints keys of every n-th slot, so that a few slots are as full as in a far larger cluster. The hash is that of src/protocol/ring/token.rs.
PICKER = r"""
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#define ROT(x, b) (x << b | x >> (64 - b))
#define MIX a += b; b = ROT(b, 13) ^ a; a = ROT(a, 32); c += d; d = ROT(d, 16) ^ c; a += d; d = ROT(d, 21) ^ a; c += b; b = ROT(b, 17) ^ c; c = ROT(c, 32);
int main(int argc, char **argv) {
    char text[24] = "\7defaultkey:0000000000\0\26";
    unsigned stride = atoi(argv[2]);
    for (long left = atol(argv[1]); left;) {
        uint64_t k[2], m[3];
        memcpy(k, "ringdove token 1", 16);
        memcpy(m, text, 24);
        uint64_t a = k[0] ^ 0x736f6d6570736575, b = k[1] ^ 0x646f72616e646f6d, c = k[0] ^ 0x6c7967656e657261, d = k[1] ^ 0x7465646279746573;
        for (int i = 0; i < 3; i++) { d ^= m[i]; MIX MIX a ^= m[i]; }
        c ^= 0xff; MIX MIX MIX MIX
        if ((unsigned)((a ^ b ^ c ^ d) >> 50) % stride == stride - 1) puts(text + 8), left--;
        for (int i = 21; ++text[i] > '9'; i--) text[i] = '0';
    }
}
"""


@dataclass
class Cost:
    seconds: float
    cpu: float

    def show(self, what: str, keys: int) -> None:
        print(f"{what}: {self.seconds:.1f} s, {self.cpu / keys * 1e6:.2f} µs of CPU time for each of {keys} keys", flush=True)


def redis(port: int, *words: str) -> str:
    return subprocess.run(["redis-cli", "-p", str(port), *words], capture_output=True, text=True, check=False).stdout


def write(port: int, command: list[bytes], keys: Iterable[bytes], value_bytes: int = 100, pairs: int = 1) -> None:
    """Sends the command with `pairs` keys and values at a time, in pipelines. The keys must fill the last command."""
    noise = os.urandom(value_bytes + 65536)
    head = b"*%d\r\n" % (len(command) + 2 * pairs) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in command)
    with socket.create_connection((LOOPBACK, port), 600) as connection, connection.makefile("rb") as replies:
        pending: list[bytes] = []

        def send() -> None:
            connection.sendall(b"".join(pending))
            for _ in range(len(pending) // pairs):
                if (reply := replies.readline())[:1] not in (b"+", b":"):
                    sys.exit(f"a write has failed: {reply!r}")
            pending.clear()

        for number, key in enumerate(keys):
            start = number * 101 % 65536
            pair = b"$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(key), key, value_bytes, noise[start : start + value_bytes])
            pending.append(pair if number % pairs else head + pair)
            if len(pending) == (2000 if value_bytes <= 100 else 100):
                send()
        send()


def metric(node: Node, name: str) -> float:
    return node.metric(f"ringdove_{name} ")


class Cluster:
    def __init__(self, binary: Path, home: Path, founders: int) -> None:
        self.binary = binary
        self.home = home
        self.nodes: list[Node] = []
        self.founders = self.create(founders)
        self.first = self.founders[0]

    def create(self, count: int) -> list[Node]:
        numbers = range(len(self.nodes) + 1, len(self.nodes) + count + 1)
        created = [Node(self.binary, self.home, f"n{number}", ["--shards", "1", "--sync", "os"]) for number in numbers]
        self.nodes += created
        return created

    def cpu(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes if node.process is not None)

    def is_settled(self) -> bool:
        launcher.check_none_has_exited(self.nodes)
        partitions = json.loads(self.first.attempt("ring", "-o", "json").stdout or "{}").get("partitions", [])
        owners = {owner for partition in partitions for owner in partition["owners"]}
        return len(owners) == len(self.nodes) and not any(it.get("change") or it.get("goal") for it in partitions)

    def rest(self) -> None:
        """Waits until background work has ended."""

        def is_idle() -> bool:
            before = self.cpu()
            time.sleep(2)
            return self.cpu() - before < 0.2

        eventually("the nodes are idle", is_idle, PATIENCE)

    def load(self, keys: int, shape: str) -> None:
        subprocess.run(["cc", "-O3", "-x", "c", "-", "-o", self.home / "pick"], input=PICKER.encode(), check=True)
        stride = min(SLOTS, max(1, SLOTS * 50_000 // keys)) if shape == "full-slots" else 1
        if shape == "serial":
            self.first.run("bucket", "map", "0", "serial:all", "--yes")
        with subprocess.Popen([self.home / "pick", str(keys), str(stride)], stdout=subprocess.PIPE) as picker:
            names = (line.rstrip() for line in picker.stdout or ())
            command = {"hash": [b"HSET", b"huge"], "serial": [b"MSET"]}.get(shape)
            write(self.first.port, command or [b"SET"], names, pairs=100 if command else 1)
        self.rest()

    def add(self, nodes: list[Node], has_begun: Callable[[], bool] = lambda: True) -> Cost:
        began, before = time.monotonic(), self.cpu()
        launcher.start(nodes, seeds=self.founders)
        eventually("the copy has begun", has_begun, PATIENCE)
        eventually("the ring has settled", self.is_settled, PATIENCE)
        return Cost(time.monotonic() - began, self.cpu() - before)

    def replace(self) -> Cost:
        node = self.nodes[-1]

        def has_begun() -> bool:
            launcher.check_none_has_exited(self.nodes)
            # The node does not listen at once.
            with contextlib.suppress(OSError):
                return metric(node, "copied_bytes_total") > 0
            return False

        launcher.destroy([node])
        before = self.cpu()
        seconds = self.add([node], has_begun).seconds
        self.rest()
        if metric(node, "log_live_bytes") < 0.99 * metric(self.first, "log_live_bytes"):
            sys.exit("the new node lacks data")
        return Cost(seconds, self.cpu() - before)

    def churn(self) -> Cost:
        began, before = time.monotonic(), self.cpu()
        write(self.first.port, [b"SET"], (b"hot:%d" % (number % 5000) for number in range(100_000)), 20_000)
        self.rest()
        return Cost(time.monotonic() - began, self.cpu() - before)


@contextlib.contextmanager
def running(binary: Path, keys: int, shape: str = "spread", founders: int = 3) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as home:
        cluster = Cluster(binary, Path(home), founders)
        with launcher.stopping(cluster.nodes):
            founding = cluster.add(cluster.founders)
            cluster.first.run("status", "--wait", "5m")
            if keys:
                cluster.load(keys, shape)
            else:
                print(f"{founders} nodes found a cluster: {founding.seconds:.1f} s, {founding.cpu:.1f} s of CPU time", flush=True)
            yield cluster


def socket_copy(node: Node) -> Cost:
    began, before = time.monotonic(), time.process_time()
    with socket.create_server((LOOPBACK, 0)) as server:

        def receive() -> None:
            with server.accept()[0] as connection, connection.makefile("rb") as source, tempfile.TemporaryFile(dir=node.home) as copy:
                shutil.copyfileobj(source, copy, 1 << 20)
                os.fsync(copy)

        receiver = threading.Thread(target=receive)
        receiver.start()
        with socket.create_connection(server.getsockname()) as connection:
            for path in (node.data / "shard-0").iterdir():
                with path.open("rb") as file:
                    connection.sendfile(file)
        receiver.join()
    return Cost(time.monotonic() - began, time.process_time() - before)


def redis_sync(keys: int) -> Cost:
    ports = free_port(), free_port()

    def cpu() -> float:
        lines = (line.split(":") for port in ports for line in redis(port, "INFO", "cpu").split() if line.startswith("used_cpu"))
        return sum(float(seconds) for name, seconds in lines if "main_thread" not in name)

    with contextlib.ExitStack() as stack:
        for port in ports:
            flags = f"--port {port} --bind {LOOPBACK} --repl-diskless-sync-delay 0 --dir {stack.enter_context(tempfile.TemporaryDirectory())}"
            server = stack.enter_context(subprocess.Popen(["redis-server", *flags.split(), "--save", ""], stdout=subprocess.DEVNULL))
            stack.callback(server.kill)
        eventually("Redis answers", lambda: all("PONG" in redis(port, "PING") for port in ports))
        write(ports[0], [b"SET"], (b"key:%010d" % number for number in range(keys)))
        began, before = time.monotonic(), cpu()
        redis(ports[1], "REPLICAOF", LOOPBACK, str(ports[0]))
        eventually("Redis has synced", lambda: "master_link_status:up" in redis(ports[1], "INFO", "replication"), PATIENCE)
        return Cost(time.monotonic() - began, cpu() - before)


def ratios(binary: Path) -> bool:
    def cost(measure: Callable[[Cluster], Cost], keys: int, shape: str) -> float:
        with running(binary, keys, shape) as cluster:
            # Other load only ever adds to a CPU time.
            return min(measure(cluster).cpu for _ in range(2))

    def is_within(what: str, cpu: float, base: float, limit: float) -> bool:
        print(f"{what}: {cpu:.1f} s of CPU time against {base:.1f}, {cpu / base:.2f} times; at most {limit}", flush=True)
        return cpu <= limit * base

    spread = cost(Cluster.replace, 1_000_000, "spread")
    limits = {"full-slots": 1.5, "hash": 2.0, "serial": 2.0}
    results = [is_within(f"replace, {shape}", cost(Cluster.replace, 1_000_000, shape), spread, limit) for shape, limit in limits.items()]
    return is_within("churn", cost(Cluster.churn, 3_000_000, "spread"), cost(Cluster.churn, 100_000, "spread"), 1.3) and all(results)


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("binary", type=lambda path: Path(path).resolve())
    parser.add_argument("step", choices=["replace", "join", "churn", "grow", "ratios"])
    parser.add_argument("--keys", type=int, default=1_000_000, help="a multiple of 100")
    parser.add_argument("--shape", choices=["spread", "full-slots", "hash", "serial"], default="spread", help="full slots have 50,000 keys")
    parser.add_argument("--nodes", type=int, default=60)
    options = parser.parse_args()
    if options.step == "ratios":
        sys.exit(0 if ratios(options.binary) else 1)
    if options.step == "grow":
        with running(options.binary, 0, founders=options.nodes // 2) as cluster:
            cost = cluster.add(cluster.create(options.nodes - options.nodes // 2))
            print(f"they grow to {options.nodes}: {cost.seconds:.1f} s, {cost.cpu:.1f} s of CPU time")
        return
    with running(options.binary, options.keys, options.shape) as cluster:
        if options.step == "churn":
            cluster.churn().show("churn", 100_000)
        elif options.step == "join":
            before = {node: metric(node, "driver_bytes_out_total") for node in cluster.nodes}
            cluster.add(cluster.create(1)).show("join", options.keys * 3 // 4)
            print("MB from each source:", [round((metric(node, "driver_bytes_out_total") - sent) / 1e6) for node, sent in before.items()])
        else:
            cluster.replace().show("replace", options.keys)
            print(f"{metric(cluster.nodes[-1], 'copied_bytes_total') / options.keys:.0f} bytes were copied for each key")
            socket_copy(cluster.first).show("socket copy", options.keys)
    if options.step == "replace":
        redis_sync(options.keys).show("full sync of Redis", options.keys)


if __name__ == "__main__":
    main()
