"""Concurrent clients that send serial operations, or else ordinary Redis commands, on a few keys."""

import itertools
import random
import threading
import time
from collections import Counter

from fronts import DATABASES, MEMBER, Http, Redis
from history import History, Operation
from launcher import Failed

SECOND = 1_000_000_000
# For each family of keys, its operations as the kind and the command.
REGISTER = [
    ("read", "GET"),
    ("read", "HTTP GET"),
    ("set_if_absent", "SET NX"),
    ("set_if_absent", "HTTP PUT if-none-match"),
    ("set_if_exists", "SET XX"),
    ("set_if_equal", "SET IFEQ"),
    ("set_if_equal", "HTTP PUT if-match"),
    ("delete_if", "DELIFEQ"),
    ("delete_if", "HTTP DELETE if-match"),
    ("take", "GETDEL"),
    ("swap", "EVAL swap"),
]
COUNTER = [("read", "GET"), *[("add", "EVAL add")] * 4, ("take", "GETDEL")]
LEASE = [(kind, f"HTTP {kind}") for kind in ("inspect", "acquire", "acquire", "renew", "release")]
FAMILIES = {"register1": REGISTER, "register2": REGISTER, "register3": REGISTER, "counter": COUNTER}
# A register that is kept in three keys at once. A reply that shows a part of a write refutes the history.
SPREAD = [
    ("read", "MGET"),
    ("swap", "MULTI swap"),
    ("set_if_absent", "MSETNX"),
    ("set_if_equal", "HTTP transaction"),
    ("delete_if", "HTTP transaction"),
]
FAMILIES |= dict.fromkeys(DATABASES, SPREAD)
# Short leases expire during the faults. Long ones end only by a release.
LEASE_TTLS = {"short-lease": SECOND // 2, "long-lease": 3600 * SECOND}
FAMILIES |= dict.fromkeys(LEASE_TTLS, LEASE)
# Ordinary Redis commands. A set with one member is a register that holds this member or nothing.
ORDINARY = {
    "number": [("read", "plain GET"), *[("add", "INCRBY")] * 2],
    "member": [("read", "SISMEMBER"), ("set_if_absent", "SADD"), ("delete_if", "SREM")],
    "register": [("read", "plain GET"), ("swap", "SET")],
}
# The search of the checker grows exponentially with the unknown writes of a key. After this many,
# the clients move on to a new key.
UNKNOWN_WRITES_MAX = 8
# The tag of a key without a value.
ABSENT = '"0000000000000000"'


class Workload:
    """What the clients share: the history, the current keys, and their latest known contents."""

    def __init__(self, families: dict[str, list[tuple[str, str]]]) -> None:
        self.families = families
        self.history: History = []
        self.stop = threading.Event()
        self.values: dict[str, str] = {}
        self.tagged: dict[str, tuple[str, str]] = {}
        self.fences: dict[str, int] = {}
        self._generations = dict.fromkeys(families, 0)
        self._unknown: Counter[str] = Counter()
        self._lock = threading.Lock()

    def key(self, family: str) -> str:
        return f"{family}.{self._generations[family]}"

    def record(self, op: Operation) -> None:
        with self._lock:
            self.history.append(op)
            value = (op.value if op.outcome == "done" else "") or op.seen or ""
            if value:
                self.values[op.key] = value
            if op.version:
                self.tagged[op.key] = value, op.version
            if op.seen_fence:
                self.fences[op.key] = op.seen_fence
            if op.outcome == "unknown" and op.kind not in ("read", "inspect", "renew"):
                self._unknown[op.key] += 1
                if self._unknown[op.key] == UNKNOWN_WRITES_MAX:
                    self._generations[op.key.split(".")[0]] += 1


class Client:
    """Sends one operation at a time to one node, and never repeats one."""

    def __init__(self, workload: Workload, number: int, node: int, patience: float) -> None:
        self.workload, self.number, self.node = workload, number, node
        self._redis, self._http = Redis(node, patience), Http(node, patience)
        self._values = (f"c{number}-{count}" for count in itertools.count())

    def run(self) -> None:
        pause = 0.0
        while not self.workload.stop.wait(pause):
            op = self._send(*self._choose())
            pause = 0.1 if op.error else random.uniform(0, 0.02)

    def read(self, key: str) -> bool:
        return self._send(Operation(key, *self.workload.families[key.split(".")[0]][0])).outcome == "done"

    def close(self) -> None:
        self._redis.close()
        self._http.close()

    def _choose(self) -> tuple[Operation, str]:
        """A random operation, and the entity tag that it expects."""
        family = random.choice(list(self.workload.families))
        op, tag = Operation(self.workload.key(family), *random.choice(self.workload.families[family])), ""
        if op.kind.startswith("set") or op.kind in ("swap", "acquire"):
            op.value = next(self._values)
        if family == "member":
            op.value, op.expected = (MEMBER, "") if op.via == "SADD" else ("", MEMBER)
        elif op.via.endswith("if-match"):
            op.expected, tag = self.workload.tagged.get(op.key, ("", ABSENT))
        elif op.via.endswith(("IFEQ", "transaction")):
            op.expected = self.workload.values.get(op.key, "never written")
        if op.kind == "add":
            # Different amounts show which of the unknown increments have counted.
            op.amount = 2 * random.randrange(1, 1_000_000)
        if op.kind in ("acquire", "renew"):
            op.ttl = LEASE_TTLS[family]
        if op.kind in ("renew", "release"):
            op.fence = self.workload.fences.get(op.key, 1)
        return op, tag

    def _send(self, op: Operation, tag: str = "") -> Operation:
        op.client, op.node, op.called = self.number, self.node, time.monotonic_ns()
        try:
            if op.via.startswith("HTTP"):
                # The shortest timeout ends some operations in the middle of their rounds.
                self._http.send(op, tag, random.choices(["20ms", "500ms", "2s"], [1, 20, 20])[0])
            else:
                self._redis.send(op)
        except Failed:
            self.workload.stop.set()
            raise
        op.returned = time.monotonic_ns()
        self.workload.record(op)
        return op
