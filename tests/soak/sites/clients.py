"""Session traffic from redis-py clients that know nothing of Ringdove."""

import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import redis
from launcher import Failed, check
from nodes import PORT, Site
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

# No retries, because they would hide failures.
OPTIONS: dict[str, Any] = {"socket_timeout": 30, "retry": Retry(NoBackoff(), 0), "decode_responses": True}
TTL = 3600
SESSIONS = 50
PIPELINE = 10
# Between two requests of a client, in seconds. The figures are about distance, not about load.
PAUSE = 0.02


def connect(site: Site, node: int = 0) -> Any:
    return redis.Redis(site.hosts[node], PORT, **OPTIONS)


def sentinel(site: Site) -> Any:
    library: Any = Sentinel
    return library([(host, PORT) for host in site.hosts], sentinel_kwargs=OPTIONS)


class Client:
    """The only writer of its sessions, so it knows the right reply to every command."""

    def __init__(self, name: str, stores: list[Any], batch: int) -> None:
        self.name, self.stores, self.batch = name, stores, batch
        self.sessions: dict[str, str | None] = {f"session:{name}:{at}": None for at in range(SESSIONS)}
        self.latencies: list[float] = []
        self._random = random.Random(name)
        self._writes = 0

    def _command(self) -> tuple[tuple[object, ...], object]:
        """A random command, and its reply."""
        key = self._random.choice(list(self.sessions))
        value = self.sessions[key]
        match self._random.choices(["SET", "GET", "GETEX", "EXPIRE", "DEL"], [3, 4, 1, 1, 1])[0]:
            case "SET":
                self._writes += 1
                self.sessions[key] = f"{self._writes:0100}"
                return ("SET", key, self.sessions[key], "EX", TTL), True
            case "GET":
                return ("GET", key), value
            case "GETEX":
                return ("GETEX", key, "EX", TTL), value
            case "EXPIRE":
                return ("EXPIRE", key, TTL), value is not None
            case _:
                self.sessions[key] = None
                return ("DEL", key), int(value is not None)

    def run(self, stop: threading.Event) -> None:
        self.latencies = []
        while not stop.wait(PAUSE * self.batch):
            commands = [self._command() for _ in range(self.batch)]
            pipeline = self._random.choice(self.stores).pipeline(transaction=False)
            for words, _ in commands:
                pipeline.execute_command(*words)
            began = time.monotonic()
            try:
                replies = pipeline.execute()
            except redis.RedisError as error:
                raise Failed(f"the client {self.name} got an error: {error}") from error
            # A pipeline that sends one command is a plain request.
            if self.batch == 1:
                self.latencies.append(time.monotonic() - began)
            for (words, expected), reply in zip(commands, replies, strict=True):
                check(reply == expected, f"{words} returned {reply!r}, not {expected!r}")


def clients_of(site: Site, group: str) -> list[Client]:
    """Two clients that change nodes with every request, and one that asks Sentinel for a node."""
    nodes = [connect(site, node) for node in range(3)]
    primary = sentinel(site).master_for("ringdove", **OPTIONS)
    return [
        Client(f"{site.zone}-{group}-any", nodes, 1),
        Client(f"{site.zone}-{group}-pipelined", nodes, PIPELINE),
        Client(f"{site.zone}-{group}-sentinel", [primary], 1),
    ]


@contextmanager
def traffic(clients: list[Client]) -> Iterator[list[float]]:
    """Runs the clients during the block. Afterwards the list has their latencies, sorted."""
    stop = threading.Event()
    latencies: list[float] = []
    with ThreadPoolExecutor(len(clients)) as pool:
        running = [pool.submit(client.run, stop) for client in clients]
        try:
            yield latencies
        finally:
            stop.set()
        for client in running:
            client.result()
    latencies += sorted(latency for client in clients for latency in client.latencies)
    check(latencies, "no request was answered")


def pipelined(site: Site, commands: list[tuple[object, ...]]) -> list[Any]:
    """Spreads the commands over the nodes of a site. Returns the replies in their order."""
    replies = []
    for batch, first in enumerate(range(0, len(commands), 100)):
        with connect(site, batch % 3) as store:
            pipeline = store.pipeline(transaction=False)
            for words in commands[first : first + 100]:
                pipeline.execute_command(*words)
            replies += pipeline.execute()
    return replies
