#!/usr/bin/env python3
"""Sends bursts of large values to three nodes whose links are far too slow for them.

    tests/soak/slow_links.py BINARY [MBIT_PER_SECOND ...]

Each node has 256 MiB and a network namespace, and sends at most at that rate. Clients upload without a limit. No write may end as unknown or
fail, except that it may be refused as overloaded, and no lane may be closed. It needs root, `ip` and `tc`.
"""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from bursts import LARGEST, MEDIUM, NODE_MEMORY, Burst, Clients, run_clients, values
from launcher import (
    Failed,
    Node,
    check,
    check_none_has_exited,
    start,
    stopping,
    wait_until_healthy,
)

RATES = [200]
NAMES = ["n1", "n2", "n3"]
# These addresses exist only in the namespaces that the script makes.
SUBNET = "10.78.0"
IN_NAMESPACE = "RINGDOVE_SOAK_IN_NAMESPACE"


def run_tool(words: str) -> None:
    subprocess.run(words.split(), check=True)


def make_network() -> None:
    run_tool("mount -t tmpfs none /run")
    run_tool("ip link set lo up")
    run_tool("ip link add switch up type bridge")
    run_tool(f"ip address add {SUBNET}.254/24 dev switch")
    for number, name in enumerate(NAMES, start=1):
        run_tool(f"ip netns add {name}")
        run_tool(f"ip link add to-{name} master switch up type veth peer name lan netns {name}")
        run_tool(f"ip -n {name} address add {SUBNET}.{number}/24 dev lan")
        run_tool(f"ip -n {name} link set lo up")
        run_tool(f"ip -n {name} link set lan up")


def redis(clients: Sequence[Clients], node: Node, _rate: int) -> Counter[str]:
    errors = asyncio.run(run_clients(Burst(1, clients), node))
    return Counter({"overloaded" if error.startswith("TRYAGAIN") else error: count for error, count in errors.items()})


def timeout(rate: int) -> str:
    """The timeout that the manual asks for: the default from 100 Mbit/s on, and more on slower links."""
    return f"{max(5, 500 // rate)}s"


def native(value_bytes: int, node: Node, rate: int, *more_flags: str) -> Counter[str]:
    flags = f"--connections 30 --in-flight 2 --read-share 0 --keys 100 --seconds 15 --value-bytes {value_bytes} --timeout {timeout(rate)}"
    report = json.loads(node.attempt("bench", *flags.split(), *more_flags, "-o", "json").stdout)
    print(f"{report['operations']} writes have succeeded")
    return +Counter(overloaded=report["overloaded"], unknown=report["unknown"], failed=report["failed"] - report["overloaded"])


def small_writes_to_slow_replica(node: Node, rate: int) -> Counter[str]:
    """One replica receives a hundredth of the rate, so its lane fills with small frames."""
    run_tool(f"tc qdisc replace dev to-{NAMES[-1]} root tbf rate {rate * 10}kbit burst 32kb latency 20ms")
    try:
        return native(2_000, node, rate, "--endpoints-only")
    finally:
        run_tool(f"tc qdisc delete dev to-{NAMES[-1]} root")


def http(node: Node, rate: int) -> Counter[str]:
    def put(client: int) -> str:
        with closing(HTTPConnection(node.host, node.port, timeout=300)) as connection:
            connection.request("PUT", f"/v1/kv/default/page{client}?timeout={timeout(rate)}", LARGEST)
            response = connection.getresponse()
            body = response.read().decode()
        return "" if response.status < 300 else "overloaded" if "overloaded" in body else f"{response.status} {body:.150}"

    with ThreadPoolExecutor(20) as clients:
        return Counter(filter(None, clients.map(put, range(20))))


BURSTS: dict[str, Callable[[Node, int], Counter[str]]] = {
    "redis-largest": partial(redis, [Clients(12, values(LARGEST, pipeline=1, rounds=1))]),
    "redis-mixed": partial(redis, [Clients(6, values(LARGEST, pipeline=1, rounds=1)), Clients(200, values(MEDIUM, pipeline=1, rounds=1)), Clients(5, values(b"1", pipeline=1, rounds=1))]),
    "native-largest": partial(native, len(LARGEST)),
    "native-medium": partial(native, 1_000_000),
    "slow-replica": small_writes_to_slow_replica,
    "http": http,
}


def run(binary: Path, rate: int, name: str) -> None:
    for node_name in NAMES:
        run_tool(f"tc -n {node_name} qdisc replace dev lan root tbf rate {rate}mbit burst 128kb latency 20ms")
    with tempfile.TemporaryDirectory() as home:
        wrapper = ["prlimit", f"--data={NODE_MEMORY}"]
        hosts = {it: f"{SUBNET}.{number}" for number, it in enumerate(NAMES, start=1)}
        nodes = [Node(binary, Path(home), it, ["--shards", "1"], host=hosts[it], namespace=it, wrapper=wrapper) for it in NAMES]
        with stopping(nodes):
            start(nodes, seeds=nodes)
            wait_until_healthy(nodes, len(nodes))
            began = time.monotonic()
            errors = BURSTS[name](nodes[0], rate)
            print(f"{name} at {rate} Mbit/s: {time.monotonic() - began:.0f} s", flush=True)
            for error, count in errors.most_common():
                print(f"  {count} times {error}")
            warnings = [line for node in nodes for line in (Path(home) / f"{node.name}.log").read_text().splitlines() if " WARN " in line]
            for line in warnings[:5]:
                print(f"  {line:.250}")
            check_none_has_exited(nodes)
            check(set(errors) <= {"overloaded"}, "not every write has succeeded or was refused as overloaded")
            check(not any("lane" in line for line in warnings), "a lane was closed")


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if IN_NAMESPACE not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv], {**os.environ, IN_NAMESPACE: "1"})
    make_network()
    failed = []
    for rate in list(map(int, sys.argv[2:])) or RATES:
        for name in BURSTS:
            try:
                run(Path(sys.argv[1]).resolve(strict=True), rate, name)
            except Failed as failure:
                print(f"  FAILED: {failure}", flush=True)
                failed.append(f"{name} at {rate} Mbit/s")
    sys.exit(f"FAILED: {', '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
