"""Five real nodes on loopback, and the faults and ring changes that happen to them."""

import random
import time
from pathlib import Path

import launcher
from launcher import PATIENCE, Node, eventually

MEMBERS = 5
# Far less than the keys need, so that the index is read from disk.
CONFIG = "[limits]\nkey-memory = 16_777_216\n"


class Members:
    """The first member is never restarted, so that a leak has the whole run to show itself."""

    def __init__(self, binary: Path, home: Path) -> None:
        self.binary = binary
        self.home = home
        self._created = 0
        # Other threads read this list, so it is replaced and never changed.
        self.all = [self._create() for _ in range(MEMBERS)]
        self.first = self.all[0]
        (home / "ringdove.toml").write_text(CONFIG)

    def found(self) -> None:
        launcher.start(self.all, seeds=self.all)
        self.wait_until_healthy()

    def any_port(self) -> int:
        return random.choice(self.all).port

    def wait_until_healthy(self) -> None:
        launcher.wait_until_healthy(self.all, len(self.all))

    def check_no_panic(self) -> None:
        for log in self.home.glob("*.log"):
            assert "panicked" not in log.read_text(errors="replace"), f"{log.name} has a panic"

    def kill(self) -> None:
        self._restart([random.choice(self.all[1:])])

    def kill_most(self) -> None:
        """Many keys then have no running replica, so their writes must come back from the disks."""
        self._restart(self.all[1:])

    def pause(self) -> None:
        member = random.choice(self.all)
        member.pause()
        time.sleep(random.choice((1, 7, 25)))
        member.resume()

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

        def is_declared_lost() -> bool:
            launcher.check_none_has_exited(self.all)
            # This is refused until the failure detector has declared the member down.
            return self.first.attempt("apply", "leave", old.name, "--lost").returncode == 0

        eventually("a member is declared lost", is_declared_lost)

    def _restart(self, members: list[Node]) -> None:
        launcher.kill(members)
        time.sleep(random.choice((0.5, 5, 25)))
        launcher.start(members, seeds=self.all)

    def _apply(self, *words: str) -> None:
        self.first.run("apply", *words, "--wait", f"{PATIENCE}s")

    def _create(self) -> Node:
        self._created += 1
        return Node(self.binary, self.home, f"n{self._created}", ["--shards", "2", "--config", self.home / "ringdove.toml"])

    def _join(self) -> None:
        member = self._create()
        launcher.start([member], seeds=self.all)
        self.all = [*self.all, member]

    def _remove(self, member: Node) -> None:
        self.all = [it for it in self.all if it is not member]
        launcher.destroy([member])
