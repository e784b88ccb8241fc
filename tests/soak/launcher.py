"""Starts, kills, pauses and questions real nodes, for the long checks and the benchmarks.

It needs only the standard library and Linux. Programs in other directories add this one to `sys.path`.
"""

import http.client
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

LOOPBACK = "127.0.0.1"
# How long to wait for anything, in seconds. It is far above all goals, so that a slow machine
# changes the figures but fails no check.
PATIENCE = 300
# These are below the ports of outgoing connections, which could take one while its node is down.
_UNUSED_PORTS = iter(random.sample(range(20_000, 30_000), 10_000))


class Failed(Exception):
    """A promise was broken, or the cluster did not get where it should."""


def check(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def eventually(what: str, holds: Callable[[], object], patience: float = PATIENCE) -> None:
    deadline = time.monotonic() + patience
    while not holds():
        check(time.monotonic() < deadline, f"gave up waiting until {what}")
        time.sleep(0.25)


def free_port() -> int:
    """A port on loopback that is free for TCP and UDP. No port is returned twice."""
    for port in _UNUSED_PORTS:
        with socket.socket() as stream, socket.socket(type=socket.SOCK_DGRAM) as datagrams, suppress(OSError):
            stream.bind((LOOPBACK, port))
            datagrams.bind((LOOPBACK, port))
            return port
    raise Failed("there is no free port")


@dataclass(eq=False)
class Node:
    """One node, running or not. Its log is `home/NAME.log`, and its data directory `home/data/NAME`."""

    binary: Path
    home: Path
    name: str
    # Further flags of `ringdove start`.
    flags: Sequence[str | Path]
    host: str = LOOPBACK
    port: int = field(default_factory=free_port)
    # The network namespace of the node's process. Commands run in that of the caller.
    namespace: str | None = None
    # A command that replaces itself by the node, for example to limit its memory.
    wrapper: Sequence[str] = ()
    process: subprocess.Popen[bytes] | None = field(default=None, init=False)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def data(self) -> Path:
        return self.home / "data" / self.name

    def pause(self) -> None:
        self._running().send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._running().send_signal(signal.SIGCONT)

    def attempt(self, *words: str | Path, lines: Iterable[str] = ()) -> subprocess.CompletedProcess[str]:
        """Runs a command against this node, with `lines` as its input. The command may fail."""
        command = [self.binary, *words, "--endpoint", self.address]
        given = "".join(f"{line}\n" for line in lines)
        return subprocess.run(command, input=given, capture_output=True, text=True, check=False)

    def run(self, *words: str | Path) -> str:
        """Returns the output of a command, which must succeed."""
        done = self.attempt(*words)
        command = " ".join(map(str, words))
        check(done.returncode == 0, f"`ringdove {command}` has failed at {self.name}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
        return done.stdout

    def json(self, *words: str) -> Any:
        return json.loads(self.run(*words, "-o", "json"))

    def metric(self, prefix: str) -> float:
        """The sum of all metrics with this prefix. End it with a space to name one metric."""
        with closing(http.client.HTTPConnection(self.host, self.port, timeout=30)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(prefix))

    def cpu_seconds(self) -> float:
        # The ID of a process's CPU clock on Linux, as clock_getcpuclockid(3) gives it.
        return time.clock_gettime(~self._running().pid << 3 | 2)

    def _running(self) -> subprocess.Popen[bytes]:
        if self.process is None:
            raise Failed(f"{self.name} does not run")
        return self.process


def start(nodes: Iterable[Node], seeds: Iterable[Node]) -> None:
    addresses = ",".join(seed.address for seed in seeds)
    for node in nodes:
        check(node.process is None, f"{node.name} runs already")
        node.data.parent.mkdir(parents=True, exist_ok=True)
        command: list[str | Path] = ["ip", "netns", "exec", node.namespace] if node.namespace else []
        command += [*node.wrapper, node.binary, "start", "--name", node.name, "--listen", node.address, "--seeds", addresses]
        command += ["--data", node.data, "--pages", node.data.parent, *node.flags]
        # Only the test can reach a namespace that it has made.
        environment = os.environ | {"RINGDOVE_NO_SECRET": "yes" if node.namespace else "no"}
        # Some loads are large batches of writes.
        environment["RINGDOVE_NON_ATOMIC"] = "yes"
        with (node.home / f"{node.name}.log").open("a") as log:
            node.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)


def kill(nodes: Iterable[Node]) -> None:
    """Sends SIGKILL to those that run, before it waits for any, so that they die together."""
    killed = []
    for node in nodes:
        process, node.process = node.process, None
        if process is not None:
            process.kill()
            killed.append(process)
    for process in killed:
        process.wait()


def destroy(nodes: Sequence[Node]) -> None:
    """Kills the nodes and erases their data directories."""
    kill(nodes)
    for node in nodes:
        shutil.rmtree(node.data)


def check_none_has_exited(nodes: Iterable[Node]) -> None:
    for node in nodes:
        if node.process is not None:
            check(node.process.poll() is None, f"{node.name} has exited with the code {node.process.returncode}")


def wait_until_healthy(nodes: Sequence[Node], members: int) -> None:
    """Waits until each of the nodes reports a healthy cluster in which so many members are up."""

    def is_healthy(node: Node) -> bool:
        check_none_has_exited(nodes)
        done = node.attempt("status", "--check", "-o", "json")
        return done.returncode == 0 and json.loads(done.stdout)["members_up"] == members

    eventually(f"{members} members are healthy", lambda: all(map(is_healthy, nodes)))


@contextmanager
def stopping(nodes: Sequence[Node]) -> Iterator[None]:
    """Kills the nodes at the end of the block, including those that it has added to the list."""
    try:
        yield
    finally:
        kill(nodes)


@contextmanager
def local_cluster(binary: Path, count: int, flags: Sequence[str]) -> Iterator[list[Node]]:
    """A healthy cluster on loopback, in a temporary directory."""
    with tempfile.TemporaryDirectory() as home:
        nodes = [Node(binary.resolve(strict=True), Path(home), f"n{number + 1}", flags) for number in range(count)]
        with stopping(nodes):
            start(nodes, seeds=nodes)
            wait_until_healthy(nodes, count)
            yield nodes
