"""The nodes of one site, and the commands that an operator runs there."""

import http.client
import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from network import subnet

PORT = 7400
# How long to wait for anything, in seconds. It is far above all goals, so that a slow machine
# changes the figures but fails no check.
PATIENCE = 120

# For each key, its values as their dots and deadlines.
Replica = dict[str, list[tuple[str, str]]]


class Failed(Exception):
    """A promise was broken, or the cluster did not get where it should."""


def check(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def eventually(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        check(time.monotonic() < deadline, f"gave up waiting until {what}")
        time.sleep(0.25)


class Site:
    """Three nodes with one zone. Commands go to the first, unless they name another."""

    def __init__(self, zone: str, binary: Path, home: Path) -> None:
        self.zone, self.binary, self.home = zone, binary, home
        self.hosts = [f"{subnet(zone)}.{host}" for host in (1, 2, 3)]
        self.names: list[str] = []
        self._started = 0
        self._processes: list[subprocess.Popen[bytes]] = []

    def start(self, seeds: "Site") -> None:
        """Starts nodes with empty disks and new names."""
        for host in self.hosts:
            self._started += 1
            name = f"{self.zone}{self._started}"
            command: list[str | Path] = ["ip", "netns", "exec", self.zone, self.binary, "start"]
            command += ["--name", name, "--zone", self.zone, "--listen", f"{host}:{PORT}"]
            command += ["--seeds", seeds.endpoints(), "--shards", "1"]
            command += ["--data", self.home / name, "--pages", self.home]
            with (self.home / f"{name}.log").open("w") as log:
                self._processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
            self.names.append(name)

    def destroy(self) -> list[str]:
        """Kills the nodes and erases their disks. Returns their names."""
        for process in self._processes:
            process.kill()
        for process in self._processes:
            process.wait()
        for name in self.names:
            shutil.rmtree(self.home / name, ignore_errors=True)
        names, self.names, self._processes = self.names, [], []
        return names

    def endpoints(self) -> str:
        return ",".join(f"{host}:{PORT}" for host in self.hosts)

    def attempt(self, *words: str, node: int = 0, lines: Iterable[str] = ()) -> "subprocess.CompletedProcess[str]":
        command: list[str | Path] = [self.binary, *words, "--endpoint", f"{self.hosts[node]}:{PORT}"]
        given = "".join(f"{line}\n" for line in lines)
        return subprocess.run(command, input=given, capture_output=True, text=True, check=False)

    def run(self, *words: str, node: int = 0) -> str:
        done = self.attempt(*words, node=node)
        check(done.returncode == 0, f"in {self.zone}, ringdove {' '.join(words)}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def apply(self, *words: str) -> None:
        self.run("apply", *words, "--wait", f"{PATIENCE}s")

    def json(self, *words: str, node: int = 0) -> Any:
        return json.loads(self.run(*words, "-o", "json", node=node))

    def short_answers(self) -> int:
        """How many requests the nodes have answered below their level."""
        return self.metric("ringdove_short_")

    def metric(self, prefix: str) -> int:
        """The sum over the nodes of all metrics with this prefix."""
        count = 0
        for host in self.hosts:
            with closing(http.client.HTTPConnection(host, PORT, timeout=10)) as connection:
                connection.request("GET", "/metrics")
                lines = connection.getresponse().read().decode().splitlines()
            count += sum(int(line.split()[1]) for line in lines if line.startswith(prefix))
        return count

    def wait_until_healthy(self, members: int) -> None:
        def is_healthy(node: int) -> bool:
            done = self.attempt("status", "--check", "-o", "json", node=node)
            return done.returncode == 0 and json.loads(done.stdout)["members_up"] == members

        eventually(f"{self.zone} sees {members} healthy members", lambda: all(map(is_healthy, range(3))))

    def wait_until_alone(self) -> None:
        def is_alone(node: int) -> bool:
            return all(it["zone"] == self.zone or it["state"].startswith("D") for it in self.json("members", node=node))

        eventually(f"{self.zone} sees the other site as down", lambda: all(map(is_alone, range(3))))

    def read(self, keys: Iterable[str], level: str, node: int = 0) -> dict[str, list[dict[str, str]]]:
        """All siblings of those keys that have a value."""
        done = self.attempt("get", "--lines", "-", "--read-level", level, "-o", "json", node=node, lines=keys)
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
