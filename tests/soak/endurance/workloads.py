"""Clients that keep the amount of live data steady, and check every value before they replace it.

Each key has one writer, so the expected content is known: the last acknowledged write, or one whose
outcome is unknown. The checked buckets are strict, so this holds during faults too.
"""

import http.client
import json
import random
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import redis
from launcher import LOOPBACK
from members import Members
from redis.backoff import NoBackoff
from redis.retry import Retry

Command = Sequence[object]
# In seconds. It is longer than a node's timeout, and shorter than the longest pause.
TIMEOUT = 10
CHECKED, WITH_HISTORY, SHORT_LIVED, SERIAL, TAGGED = 0, 1, 2, 256, 512
POLICIES = (("default", "--strict"), ("db1", "--strict", "--history", "1m"), ("db2", "--available"))


class Refused(Exception):
    """The request had no effect."""


class Unknown(Exception):
    """The request may take effect, now or later."""


class Client:
    """A connection that moves to another member after an error, and now and then."""

    def __init__(self, members: Members, database: int) -> None:
        self.outcomes: Counter[str] = Counter()
        self._members = members
        self._database = database
        self._connection: Any = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.disconnect()
        self._connection = None

    def __call__(self, *words: object) -> Any:
        return self.pipeline([words])[0]

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """An error of any command stands for all, so several writes must be one transaction."""
        try:
            replies = self._exchange(commands)
        except (Refused, Unknown) as error:
            self.outcomes[type(error).__name__.lower()] += 1
            self.close()
            raise
        self.outcomes["done"] += 1
        if random.random() < 0.002:
            self.close()
        return replies

    def _exchange(self, commands: Sequence[Command]) -> list[Any]:
        try:
            if self._connection is None:
                library: Any = redis.Connection
                port = self._members.any_port()
                retry = Retry(NoBackoff(), 0)
                # In RESP3 the answer to SUBSCRIBE is no reply, and the library would wait for one.
                self._connection = library(
                    LOOPBACK, port, db=self._database, socket_timeout=TIMEOUT, retry=retry, protocol=2
                )
                self._connection.connect()
        except redis.RedisError as error:
            raise Refused from error
        try:
            self._connection.send_packed_command(self._connection.pack_commands(commands))
            replies = [self._connection.read_response() for _ in commands]
            # The errors of a transaction stand in the places of its commands.
            for reply in replies[-1] if isinstance(replies[-1], list) else ():
                if isinstance(reply, redis.ResponseError):
                    raise reply
            return replies
        except (redis.exceptions.BusyLoadingError, redis.exceptions.TryAgainError) as error:
            raise Refused from error
        except (redis.ConnectionError, redis.TimeoutError) as error:
            raise Unknown from error
        except redis.ResponseError as error:
            if str(error).startswith("NOREPLICAS"):
                raise Refused from error
            assert str(error).startswith("UNKNOWN"), f"{str(commands)[:200]} has got: {error}"
            raise Unknown from error


class Workload(ABC):
    def __init__(self, name: str, client: Client) -> None:
        self.name = name
        self.client = client

    @abstractmethod
    def step(self) -> None:
        """Checks and changes a little of the data."""

    def audits(self) -> Iterator[Callable[[], object]]:
        """The checks that together cover all data. Each can be repeated after an error."""
        return iter(())


@dataclass
class Kind:
    """The commands for a string or for a member, with `{}` for its number and `?` for its value."""

    read: str
    write: str
    delete: str
    count: int
    value: Callable[[int], bytes] = lambda serial: b"%d" % serial


class Registers(Workload):
    """Strings, or members of collections, that are overwritten and deleted."""

    def __init__(self, name: str, client: Client, kind: Kind) -> None:
        super().__init__(name, client)
        self._kind = kind
        self._writes = 0
        # Values are remembered by the serial numbers of their writes.
        self._acknowledged: dict[int, int | None] = {}
        self._unknown: defaultdict[int, set[int | None]] = defaultdict(set)

    def step(self) -> None:
        number = random.randrange(self._kind.count)
        self._check(number)
        self._writes += 1
        serial = None if random.random() < 0.2 else self._writes
        try:
            self._send(self._kind.delete if serial is None else self._kind.write, number, serial)
        except Unknown:
            self._unknown[number].add(serial)
            raise
        self._acknowledged[number] = serial

    def audits(self) -> Iterator[Callable[[], object]]:
        return (partial(self._check, number) for number in range(self._kind.count))

    def _check(self, number: int) -> None:
        seen = self._send(self._kind.read, number, None)
        # A membership arrives as a number.
        seen = (b"1" if seen else None) if isinstance(seen, int) else seen
        allowed = {self._acknowledged.get(number), *self._unknown.get(number, ())}
        values = [None if it is None else self._kind.value(it) for it in allowed]
        assert seen in values, f"{self._kind.read} of {number} is {seen!r:.40}, and not from a write in {allowed}"

    def _send(self, template: str, number: int, serial: int | None) -> Any:
        value = b"" if serial is None else self._kind.value(serial)
        words = template.format(number, key=number % 200).split()
        return self.client(*(value if word == "?" else word for word in words))


@dataclass
class Tally:
    """The increments of one counter."""

    acknowledged: int = 0
    unknown: int = 0

    @contextmanager
    def counting(self) -> Iterator[None]:
        try:
            yield
        except Unknown:
            self.unknown += 1
            raise
        self.acknowledged += 1

    def check(self, key: str, seen: bytes | None) -> None:
        assert 0 <= int(seen or 0) - self.acknowledged <= self.unknown, f"{key} is {seen!r} after {self}"


class Counters(Workload):
    def __init__(self, name: str, client: Client, increment: Callable[[str], Command]) -> None:
        super().__init__(name, client)
        self._increment = increment
        self._tallies = {f"{name}:{number}": Tally() for number in range(1000)}
        self._keys = list(self._tallies)

    def step(self) -> None:
        key = random.choice(self._keys)
        self._check(key)
        with self._tallies[key].counting():
            self.client(*self._increment(key))

    def audits(self) -> Iterator[Callable[[], object]]:
        return (partial(self._check, key) for key in self._keys)

    def _check(self, key: str) -> None:
        self._tallies[key].check(key, self.client("GET", key))


class Bank(Workload):
    """Transfers between slots, which keep the sum and count themselves."""

    ACCOUNTS = tuple(f"account:{number}" for number in range(8))

    def __init__(self, name: str, client: Client) -> None:
        super().__init__(name, client)
        self._transfers = Tally()

    def step(self) -> None:
        payer, payee = random.sample(self.ACCOUNTS, 2)
        with self._transfers.counting():
            self.client.pipeline([["MULTI"], ["DECR", payer], ["INCR", payee], ["INCR", "transfers"], ["EXEC"]])
        if random.random() < 0.2:
            self._check()

    def audits(self) -> Iterator[Callable[[], object]]:
        yield self._check

    def _check(self) -> None:
        transfers, *balances = self.client("MGET", "transfers", *self.ACCOUNTS)
        assert sum(int(it or 0) for it in balances) == 0, f"the balances are {balances}"
        self._transfers.check("transfers", transfers)


class Queue(Workload):
    """A reliable queue: a job stays in a second list until it is done."""

    def __init__(self, name: str, client: Client) -> None:
        super().__init__(name, client)
        self._pushed = 0
        self._waiting: set[int] = set()

    def step(self) -> None:
        if len(self._waiting) < 500:
            self._pushed += 1
            self.client("RPUSH", "jobs", self._pushed)
            self._waiting.add(self._pushed)
            return
        self.client("BLMOVE", "jobs", "running", "LEFT", "RIGHT", 1)
        # A move with an unknown outcome may have left a job there, too.
        for job in self.client("LRANGE", "running", 0, -1):
            self._waiting.discard(int(job))
            self.client("LREM", "running", 1, job)
        if random.random() < 0.02:
            self._check()

    def audits(self) -> Iterator[Callable[[], object]]:
        yield self._check

    def _check(self) -> None:
        lists = self.client.pipeline([["MULTI"], ["LRANGE", "jobs", 0, -1], ["LRANGE", "running", 0, -1], ["EXEC"]])
        jobs = [int(job) for elements in lists[-1] for job in elements]
        assert len(set(jobs)) == len(jobs), "a job is queued twice"
        assert self._waiting <= set(jobs), f"these jobs are lost: {self._waiting - set(jobs)}"


class ShortLived(Workload):
    """Ever new keys of every type, which must leave nothing behind when they expire."""

    def step(self) -> None:
        key = random.randbytes(12).hex()
        writes: list[Command] = [["SET", key, 1], ["INCR", key], ["HSET", key, "a", 1, "b", 2], ["ZADD", key, 1, "a"]]
        self.client.pipeline([["MULTI"], random.choice(writes), ["EXPIRE", key, 30], ["EXEC"]])
        self.client.pipeline([["SET", f"session:{key}", key, "EX", 20], ["GETEX", f"session:{key}", "EX", 40]])


class Channels(Workload):
    """Subscriptions that end with their connection, and messages that promise no delivery."""

    def step(self) -> None:
        self.client("PUBLISH", f"news:{random.randrange(10)}", "hello")
        if random.random() < 0.05:
            self.client("SUBSCRIBE", f"news:{random.randrange(10)}")
            self.client.close()


class Leases(Workload):
    """Short leases over HTTP, whose fencing numbers must grow."""

    def __init__(self, name: str, client: Client, members: Members) -> None:
        super().__init__(name, client)
        self._members = members
        self._fences: Counter[int] = Counter()

    def step(self) -> None:
        number = random.randrange(100)
        connection = http.client.HTTPConnection(LOOPBACK, self._members.any_port(), timeout=TIMEOUT)
        with closing(connection), suppress(OSError, http.client.HTTPException):
            connection.request("POST", f"/v1/lease/default/lease:{number}", headers={"ringdove-ttl": "2s"})
            response = connection.getresponse()
            body = response.read()
            assert response.status in (200, 409, 412, 503, 504), f"a lease has got {response.status}: {body!r}"
            if response.status == 200:
                fence = json.loads(body)["fence"]
                assert fence > self._fences[number], f"the fence of lease {number} has gone back to {fence}"
                self._fences[number] = fence
                self.client.outcomes["done"] += 1


def all_workloads(members: Members) -> list[Workload]:
    def registers(name: str, database: int, kind: Kind) -> Workload:
        return Registers(name, Client(members, database), kind)

    def large(serial: int) -> bytes:
        return b"%d " % serial + random.Random(serial).randbytes(serial * 7919 % 32_000)

    script = "return redis.call('INCR', KEYS[1])"
    # These keys fill the feed's journals within minutes. With short ones that would take hours, and look like a leak.
    long = "l" * 4000 + ":{}"
    return [
        registers("strings", CHECKED, Kind("GET s:{}", "SET s:{} ?", "DEL s:{}", 2000, large)),
        registers("long keys", CHECKED, Kind(f"GET {long}", f"SET {long} ?", f"DEL {long}", 200)),
        registers("hashes", CHECKED, Kind("HGET h:{key} {}", "HSET h:{key} {} ?", "HDEL h:{key} {}", 4000)),
        registers("sets", CHECKED, Kind("SISMEMBER t {}", "SADD t {}", "SREM t {}", 4000, lambda _: b"1")),
        registers("sorted sets", CHECKED, Kind("ZSCORE z:{key} {}", "ZADD z:{key} ? {}", "ZREM z:{key} {}", 4000)),
        registers("history", WITH_HISTORY, Kind("GET s:{}", "SET s:{} ?", "DEL s:{}", 1000)),
        Counters("counters", Client(members, CHECKED), lambda key: ["INCR", key]),
        Counters("scripts", Client(members, CHECKED), lambda key: ["EVAL", script, 1, key]),
        Bank("transactions", Client(members, TAGGED)),
        Queue("queue", Client(members, SERIAL)),
        ShortLived("TTLs", Client(members, SHORT_LIVED)),
        Channels("channels", Client(members, CHECKED)),
        Leases("leases", Client(members, CHECKED), members),
    ]
