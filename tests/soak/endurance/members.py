"""Five real nodes on loopback, and the faults and ring changes that happen to them."""

import json
import random
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

HOST = "127.0.0.1"
MEMBERS = 5
# How long the cluster may take to become healthy, in seconds. A slow machine must not fail the check.
PATIENCE = 300
# Far less than the keys need, so that the index is read from disk.
CONFIG = "[limits]\nkey-memory = 16_777_216\n"


def free_port() -> int:
    """A port below those of outgoing connections, which could take it while its node is down."""
    for port in random.sample(range(20_000, 30_000), 100):
        with socket.socket() as stream, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
            try:
                stream.bind((HOST, port))
                datagrams.bind((HOST, port))
            except OSError:
                continue
            return port
    raise AssertionError("there is no free port")


@dataclass
class Member:
    name: str
    port: int
    data: Path
    process: "subprocess.Popen[bytes] | None" = None

    def kill(self) -> None:
        process, self.process = self.process, None
        if process is not None:
            process.kill()
            process.wait()

    def signal(self, number: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)


class Members:
    """The first member is never restarted, so that a leak has the whole run to show itself."""

    def __init__(self, binary: Path, home: Path) -> None:
        self.binary = binary
        self.home = home
        self.all: list[Member] = []
        self._created = 0
        (home / "ringdove.toml").write_text(CONFIG)

    def found(self) -> None:
        self.all = [self._create() for _ in range(MEMBERS)]
        for member in self.all:
            self._start(member, seeds=self.all)
        self.wait_until_healthy()

    def stop(self) -> None:
        for member in self.all:
            member.kill()

    def any_port(self) -> int:
        return random.choice(self.all).port

    def attempt(self, *words: str | Path) -> "subprocess.CompletedProcess[str]":
        command: list[str | Path] = [self.binary, *words, "--endpoint", f"{HOST}:{self.all[0].port}"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def run(self, *words: str | Path) -> str:
        done = self.attempt(*words)
        assert done.returncode == 0, f"ringdove {words} has failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}"
        return done.stdout

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            done = self.attempt("status", "--check", "-o", "json")
            return done.returncode == 0 and json.loads(done.stdout)["members_up"] == len(self.all)

        self._wait_until("the cluster is healthy", is_healthy)

    def check_no_crash(self) -> None:
        for member in self.all:
            assert member.process is None or member.process.poll() is None, f"{member.name} has exited"

    def check_no_panic(self) -> None:
        for log in self.home.glob("*.log"):
            assert "panicked" not in log.read_text(errors="replace"), f"{log.name} has a panic"

    def kill(self) -> None:
        member = random.choice(self.all[1:])
        member.kill()
        time.sleep(random.choice((0.5, 5, 25)))
        self._start(member, seeds=self.all)

    def pause(self) -> None:
        member = random.choice(self.all)
        member.signal(signal.SIGSTOP)
        time.sleep(random.choice((1, 7, 25)))
        member.signal(signal.SIGCONT)

    def reweigh(self) -> None:
        self._apply("weight", f"{random.choice(self.all[1:]).name}={random.choice((1, 2))}")

    def exchange(self) -> None:
        """A new member joins, and an old one hands its data over and leaves."""
        old = random.choice(self.all[1:])
        self._join()
        self.wait_until_healthy()
        self._apply("leave", old.name)
        self._remove(old)

    def lose_disk(self) -> None:
        """A member is destroyed, and a new one is given its data by the others."""
        old = random.choice(self.all[1:])
        self._remove(old)
        self._join()
        # This is refused until the failure detector has declared the member down.
        words = ("apply", "leave", old.name, "--lost")
        self._wait_until("a member is declared lost", lambda: self.attempt(*words).returncode == 0)

    def _wait_until(self, what: str, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE
        while not holds():
            self.check_no_crash()
            assert time.monotonic() < deadline, f"gave up waiting until {what}:\n{self.attempt('doctor').stdout}"
            time.sleep(0.5)

    def _apply(self, *words: str) -> None:
        self.run("apply", *words, "--wait", f"{PATIENCE}s")

    def _create(self) -> Member:
        self._created += 1
        name = f"n{self._created}"
        return Member(name, free_port(), self.home / "data" / name)

    def _join(self) -> None:
        member = self._create()
        self._start(member, seeds=self.all)
        self.all = [*self.all, member]

    def _remove(self, member: Member) -> None:
        self.all = [it for it in self.all if it is not member]
        member.kill()
        shutil.rmtree(member.data)

    def _start(self, member: Member, seeds: list[Member]) -> None:
        command: list[str | Path] = [self.binary, "start", "--name", member.name, "--listen", f"{HOST}:{member.port}"]
        command += ["--seeds", ",".join(f"{HOST}:{it.port}" for it in seeds), "--shards", "2"]
        command += ["--data", member.data, "--pages", self.home / "data", "--config", self.home / "ringdove.toml"]
        with (self.home / f"{member.name}.log").open("a") as log:
            member.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
