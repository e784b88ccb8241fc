"""The nodes of one site, and the commands that an operator runs there."""

import json
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import launcher
from launcher import PATIENCE, Node, check, eventually
from network import subnet

PORT = 7400

# For each key, its values as their dots and deadlines.
Replica = dict[str, list[tuple[str, str]]]


class Site:
    """Three nodes with one zone."""

    def __init__(self, zone: str, binary: Path, home: Path) -> None:
        self.zone, self.binary, self.home = zone, binary, home
        self.hosts = [f"{subnet(zone)}.{host}" for host in (1, 2, 3)]
        self.nodes: list[Node] = []
        self._started = 0

    @property
    def names(self) -> list[str]:
        return [node.name for node in self.nodes]

    def start(self, seeds: Site) -> None:
        """Starts nodes with empty disks and new names."""
        flags = ["--zone", self.zone, "--shards", "1"]
        for host in self.hosts:
            self._started += 1
            name = f"{self.zone}{self._started}"
            self.nodes.append(Node(self.binary, self.home, name, flags, host=host, port=PORT, namespace=self.zone))
        launcher.start(self.nodes, seeds.nodes)

    def destroy(self) -> list[str]:
        """Kills the nodes and erases their disks. Returns their names."""
        names = self.names
        launcher.destroy(self.nodes)
        self.nodes = []
        return names

    def apply(self, *words: str) -> None:
        self.nodes[0].run("apply", *words, "--wait", f"{PATIENCE}s")

    def short_answers(self) -> int:
        """How many requests the nodes have answered below their level."""
        return self.metric("ringdove_short_")

    def metric(self, prefix: str) -> int:
        """The sum over the nodes of all metrics with this prefix."""
        return int(sum(node.metric(prefix) for node in self.nodes))

    def wait_until_healthy(self, members: int) -> None:
        launcher.wait_until_healthy(self.nodes, members)

    def wait_until_alone(self) -> None:
        def is_alone(node: Node) -> bool:
            return all(it["zone"] == self.zone or it["state"].startswith("D") for it in node.json("members"))

        eventually(f"{self.zone} sees the other site as down", lambda: all(map(is_alone, self.nodes)))

    def read(self, keys: Iterable[str], level: str, node: int = 0) -> dict[str, list[dict[str, str]]]:
        """All siblings of those keys that have a value."""
        done = self.nodes[node].attempt("get", "--lines", "-", "--read-level", level, "-o", "json", lines=keys)
        # 3 says that some key has no value, and 4 that some key has siblings.
        check(done.returncode in (0, 3, 4), f"in {self.zone}, reads at {level} failed:\n{done.stderr[-2000:]}")
        found = (json.loads(line) for line in done.stdout.splitlines())
        return {it["key"]: it["values"] for it in found if it.get("values")}

    def replica(self, keys: Iterable[str], node: int) -> Replica:
        """A node's own copies. It has every key, so it asks no other node and repairs none."""
        found = self.read(keys, "one", node).items()
        return {key: sorted((it["dot"], it.get("expires_at", "")) for it in values) for key, values in found}


def replicas_are_equal(sites: Iterable[Site], keys: list[str]) -> bool:
    with ThreadPoolExecutor(6) as pool:
        first, *others = [pool.submit(site.replica, keys, node) for site in sites for node in range(3)]
        return all(other.result() == first.result() for other in others)
