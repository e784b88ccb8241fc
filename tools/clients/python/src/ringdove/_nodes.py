"""What a client knows of the nodes, and which of them it prefers.

Invariant: a call goes to a discovered member only after that has answered a question in the background. So an
address that the program cannot reach delays no call.
"""

import ipaddress
import random
import threading
from collections.abc import Container
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from ._wire import Address

DEFAULT_PORT = 7400
# A client that is in use asks for the members this often, and sooner after a failure.
DISCOVERY_SECONDS = 2.0
HASTY_DISCOVERY_SECONDS = 0.1
# How many nodes that are not known to be reachable are asked each time.
PROBES = 4

# An element of `/v1/members`.
type Member = dict[str, Any]


@dataclass(eq=False)
class Node:
    address: Address
    is_given: bool
    member: str | None = None  # Its node ID, once that is known.
    is_reachable: bool = False
    has_answered: bool = False
    is_asked: bool = False
    asked_at: float = 0.0
    # Decides among equally good nodes. So a program stays with one, and different programs spread over all.
    lot: float = field(default_factory=random.random)


def address_of(endpoint: str, scheme: str) -> Address:
    url = urlsplit(endpoint if "://" in endpoint else f"{scheme}://{endpoint}")
    if url.scheme not in ("http", "https") or not url.hostname or url.path.strip("/") or url.query or "@" in url.netloc:
        # What precedes an @ or follows a ? may be a token.
        shown = endpoint.rpartition("@")[2].partition("?")[0]
        raise ValueError(f"{shown!r} is not an endpoint; write HOST:PORT or https://HOST:PORT, and nothing else")
    usual = (443 if url.scheme == "https" else 80) if "://" in endpoint else DEFAULT_PORT
    host = url.hostname if url.hostname.isascii() else url.hostname.encode("idna").decode()
    return Address(host, url.port or usual, host if url.scheme == "https" else None)


def _is_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


def _is_up(member: Member | None) -> bool:
    return member is not None and member["state"].startswith("U")


class Nodes:
    """The given endpoints, and the members that they have named. Threads may share this."""

    def __init__(self, endpoints: list[Address], discovers: bool) -> None:
        self._given = [Node(address, is_given=True) for address in dict.fromkeys(endpoints)]
        self._discovers = discovers
        self._all = self._given
        self._members: dict[str, Member] = {}
        # The nodes that calls may use, the best first. It is replaced as a whole, so readers need no lock.
        self._usable = self._given
        self._lock = threading.Lock()
        self._discovered_at = 0.0
        self.discovery_due = 0.0 if discovers or len(self._given) > 1 else float("inf")

    def after_fork(self) -> None:
        """Forgets the parent's threads, and its lots."""
        self._lock = threading.Lock()
        for node in self._all:
            node.is_asked, node.lot = False, random.random()
        self._rank()

    def best(self, without: Container[Node] = ()) -> Node | None:
        for node in self._usable:
            if node not in without:
                return node
        return None

    def choose(self, tried: set[Node]) -> Node:
        """The node for an attempt, which is added to those that the call has `tried`."""
        if (node := self.best(tried)) is None:
            tried.clear()
            node = self._usable[0]
        tried.add(node)
        return node

    def set_reachable(self, node: Node, is_reachable: bool) -> None:
        with self._lock:
            node.is_reachable = is_reachable
            node.has_answered |= is_reachable
            self._rank()

    def hasten(self) -> None:
        """Brings the next discovery forward, because a node has failed a call."""
        if self.discovery_due < float("inf"):
            self.discovery_due = min(self.discovery_due, self._discovered_at + HASTY_DISCOVERY_SECONDS)

    def to_ask(self, now: float) -> list[Node]:
        """The nodes to ask for the members now. Each stays `is_asked` until its asker clears that."""
        with self._lock:
            self._discovered_at, self.discovery_due = now, now + DISCOVERY_SECONDS
            doubted = [it for it in self._all if not it.is_asked and not (it.is_reachable and it.member in self._members)]
            doubted.sort(key=lambda it: it.asked_at)
            asked = [it for it in dict.fromkeys([self._usable[0], *doubted[:PROBES]]) if not it.is_asked]
            for node in asked:
                node.is_asked, node.asked_at = True, now
            return asked

    def addresses(self, node: Node) -> list[Address]:
        """The ways to reach a node. Members have only IP addresses, but their certificates may have only names."""
        if node.is_given or node.address.tls_name is None:
            return [node.address]
        names = [it.address.host for it in self._given if _is_name(it.address.host)]
        return [node.address._replace(tls_name=it) for it in dict.fromkeys([node.address.tls_name, node.address.host, *names])]

    def learn(self, source: Node, members: list[Member]) -> None:
        """Takes a node's list of the members."""
        with self._lock:
            source.member = next((it["id"] for it in members if it["me"]), None)
            # The nodes disagree in a split. The client follows another than its own only to a larger side.
            is_larger = sum(map(_is_up, members)) > sum(map(_is_up, self._members.values()))
            if is_larger or source is self._usable[0]:
                self._adopt(source, {it["id"]: it for it in members})
            source.is_reachable = source.has_answered = True
            self._rank()

    def _adopt(self, source: Node, members: dict[str, Member]) -> None:
        known = {str(it.address): it for it in reversed(self._all)}
        found = []
        for name, member in members.items():
            node = known.get(member["addr"])
            if node is None and self._discovers:
                node = Node(address_of(member["addr"], "https" if source.address.tls_name else "http"), is_given=False)
            if node is not None:
                node.member = name
                found.append(node)
        self._all = list(dict.fromkeys(self._given + found))
        for node in self._all:
            if node.member and _is_up(self._members.get(node.member)) and not _is_up(members.get(node.member)):
                node.is_reachable = False
        self._members = members

    def _rank(self) -> None:
        zones = {self._members[it.member]["zone"] for it in self._given if it.member in self._members}

        def rank(node: Node) -> tuple[bool, bool, bool, float]:
            member = self._members.get(node.member or "")
            if member is None:
                return True, False, False, 0.0
            # A member may be known under a given endpoint and under its own address.
            twin = next((it for it in self._given if it.member == node.member), node)
            is_slow = member.get("latency", {}).get("slow", False)
            return not _is_up(member), is_slow, member["zone"] not in zones, twin.lot

        reachable = [it for it in self._all if it.is_reachable]
        self._usable = sorted(reachable or [it for it in self._all if it.is_given or it.has_answered], key=rank)
