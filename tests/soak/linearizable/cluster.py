"""Real nodes, each in a network namespace of its own.

The script's namespace has the clients, and routes between the nodes. So a rule there drops the
packets of a link silently, and clients reach both sides of a split. What TCP has buffered arrives
late, after the link is healed.
"""

import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

PORT = 7400
# How long to wait for anything, in seconds.
PATIENCE = 120


class Failed(Exception):
    """A promise was broken, or the run has shown too little."""


def check(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def eventually(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        check(time.monotonic() < deadline, f"gave up waiting until {what}")
        time.sleep(0.1)


def host(node: int) -> str:
    """These addresses exist only in the namespaces that the script makes."""
    return f"10.78.{node}.1"


def run(words: str) -> None:
    subprocess.run(words.split(), check=True)


def make_network(nodes: int) -> None:
    """The caller must have network and mount namespaces of its own."""
    # `ip netns` keeps its names there.
    run("mount -t tmpfs tmpfs /run")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    for node in range(nodes):
        run(f"ip netns add n{node}")
        run(f"ip link add to-n{node} up type veth peer name lan netns n{node}")
        run(f"ip address add 10.78.{node}.254/24 dev to-n{node}")
        run(f"ip -n n{node} address add {host(node)}/24 dev lan")
        run(f"ip -n n{node} link set lo up")
        run(f"ip -n n{node} link set lan up")
        run(f"ip -n n{node} route add default via 10.78.{node}.254")


class Cluster:
    def __init__(self, binary: Path, home: Path, nodes: int, copies: int) -> None:
        self.binary, self.home, self.copies = binary, home, copies
        self.nodes = list(range(nodes))
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, nodes: Iterable[int]) -> None:
        seeds = ",".join(f"{host(node)}:{PORT}" for node in self.nodes)
        for node in nodes:
            command: list[str | Path] = ["ip", "netns", "exec", f"n{node}", self.binary, "start"]
            command += ["--name", f"n{node}", "--listen", f"{host(node)}:{PORT}", "--seeds", seeds]
            # With two shards, some requests pass from one thread to another.
            command += ["--copies", str(self.copies), "--shards", str(1 + node % 2)]
            command += ["--data", self.home / "data" / f"n{node}", "--pages", self.home / "data"]
            with (self.home / f"n{node}.log").open("a") as log:
                self._processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, nodes: Iterable[int]) -> None:
        processes = [self._processes.pop(node) for node in nodes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def stop(self) -> None:
        self.kill(list(self._processes))

    def pause(self, node: int) -> None:
        self._processes[node].send_signal(signal.SIGSTOP)

    def resume(self, node: int) -> None:
        self._processes[node].send_signal(signal.SIGCONT)

    def cut(self, these: list[int], those: list[int]) -> None:
        """Drops the packets in both directions."""
        first, second = (",".join(map(host, side)) for side in (these, those))
        run(f"iptables --append FORWARD --source {first} --destination {second} --jump DROP")
        run(f"iptables --append FORWARD --source {second} --destination {first} --jump DROP")

    def heal(self) -> None:
        run("iptables --flush FORWARD")

    def check_no_node_has_exited(self) -> None:
        for node, process in self._processes.items():
            check(process.poll() is None, f"n{node} has exited with the code {process.returncode}")

    def wait_until_healthy(self) -> None:
        def is_healthy(node: int) -> bool:
            self.check_no_node_has_exited()
            words = ["status", "--check", "-o", "json", "--endpoint", f"{host(node)}:{PORT}"]
            done = subprocess.run([self.binary, *words], capture_output=True, check=False)
            return done.returncode == 0 and json.loads(done.stdout)["members_up"] == len(self.nodes)

        eventually("the cluster is healthy", lambda: all(map(is_healthy, self.nodes)))
