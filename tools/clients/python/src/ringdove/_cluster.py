"""Sends a call to a node, and repeats it at others.

An operation is a generator that yields what it waits for, so the blocking and the asyncio client share all logic.
Only the questions for the members do their own I/O, each in a short thread, so that no call waits for them.

Invariant: once an attempt at a write may have arrived, no failure is reported as anything but unknown.
"""

import os
import random
import re
import ssl
import threading
import time
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from ._errors import Error, Refused, Unavailable, UnknownOutcome
from ._nodes import Node, Nodes, address_of
from ._values import ConnectOptions, duration, given, seconds
from ._wire import CLUSTER, Address, Answer, Connections, NoResponse, Request, Response

# Further attempts wait before they get their node and their timeout. Long polls do not count.
REQUESTS_IN_FLIGHT = 64
# A node must give up before its client does, so that its answer still arrives.
GRACE_SECONDS = 1.0
MEMBERS = "/v1/members"
# The codes of failures that say nothing about a key, but that the node cannot serve this client.
NODE_FAILURES = ("unreachable", "untrusted", "wrong_cluster", "no_cluster")
# OpenSSL's codes for a certificate that lacks the name or the IP address.
NAME_MISMATCHES = (62, 64)


@dataclass(slots=True)
class Call:
    """A request that any node can serve."""

    method: str
    path: str
    query: str = ""  # Each parameter has an & before it.
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    wait: float = 0
    writes: bool = False
    # Whether a write may be repeated after an attempt that may have arrived.
    is_repeatable: bool = True
    # The codes of errors that are answers for the caller.
    expects: tuple[str, ...] = ()
    # Says why an answer is not good enough, so that another node is asked.
    objection: Callable[[Response], str | None] | None = None
    # When the first attempt was sent that may have written.
    in_doubt_since: float | None = None
    # The nodes that have had their attempt in this round.
    tried: set[Node] = field(default_factory=set)


@dataclass(slots=True)
class Attempt:
    """A step that waits for a place among the requests in flight. Only then does it `start`."""

    cluster: Cluster
    call: Call
    node: Node = field(init=False)
    sent_at: float = field(init=False)

    def start(self) -> Request:
        self.node, self.sent_at = self.cluster.nodes.choose(self.call.tried), time.monotonic()
        return self.cluster.request(self.node.address, self.call)


@dataclass(slots=True)
class Turn:
    """A step that waits for the client's earlier operations on a key. The turn lasts until the operation ends."""

    key: tuple[str, str]


@dataclass(slots=True)
class Queue[Lock]:
    """The operations that have or await the turn of a key. This is the result of a `Turn`."""

    lock: Lock
    length: int = 0
    failure: Error | None = None  # Why the last of them could not reach the key.


# Yields an attempt, a turn or the seconds of a pause, and is sent the answer, the queue or None.
type Steps[T] = Generator[Attempt | Turn | float, Any, T]


def pauses() -> Generator[float]:
    """An exponential backoff with jitter."""
    pause = 0.02
    while True:
        yield random.uniform(pause / 2, pause)
        pause = min(2 * pause, 1.0)


def _token(text: str) -> str:
    """The token in a text, which may be that of its file. No error shows it."""
    lines = [line.strip() for line in text.removeprefix("\ufeff").splitlines()]
    token = "".join(line for line in lines if not line.startswith("#"))
    if not re.fullmatch("[!-~]+", token):
        raise ValueError("`token` is not an access token; give the output of `ringdove token new`")
    return token


def _trusting(ca: str | os.PathLike[str] | None) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cadata=str(ca)) if "-----BEGIN" in str(ca) else ssl.create_default_context(cafile=ca or None)
    except OSError as error:
        error.add_note("`ca` must be the output of `ringdove secret certificate`, or a file with it")
        raise


class Cluster:
    """The nodes of a client, and the terms on which it uses them."""

    def __init__(self, endpoints: str | Iterable[str], options: ConnectOptions) -> None:
        chosen = given(options, ConnectOptions.__optional_keys__)
        token, ca = chosen.get("token"), chosen.get("ca")
        names = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        addresses = [address_of(name.strip(), "https" if token or ca else "http") for name in names]
        if not addresses:
            raise ValueError("give at least one endpoint, such as 127.0.0.1:7400")
        if token and not all(it.tls_name for it in addresses):
            raise ValueError("a token is never sent to an http:// endpoint; write HOST:PORT or https://HOST:PORT")
        self.tls = None
        if any(it.tls_name for it in addresses):
            self.tls = ca if isinstance(ca, ssl.SSLContext) else _trusting(ca)
        self.nodes = Nodes(addresses, chosen.get("discover", True))
        self.retry_for = seconds(chosen.get("retry_for", 30.0))
        self.writer = quote(chosen.get("name", "python"))
        self.process = os.getpid()
        self.is_closed = False
        self._patience = seconds(chosen.get("timeout", 3.0)) + GRACE_SECONDS
        self._timeout = f"?timeout={duration(chosen.get('timeout', 3.0))}"
        self._id: bytes | None = None
        self._headers = f"authorization: Bearer {_token(token)}\r\n" if token else ""

    def has_forked(self) -> bool:
        """True once in each child process, which must then open its own connections."""
        if self.process == os.getpid():
            return False
        self.process = os.getpid()
        self.nodes.after_fork()
        return True

    def connect(self) -> Steps[None]:
        """Waits for a node, and learns its cluster and the other members."""
        response = yield from self.send(Call("GET", MEMBERS), self.retry_for)
        self._id = response.headers[CLUSTER]
        self._headers += f"ringdove-cluster: {self._id.decode()}\r\n"
        self.nodes.learn(self.nodes.choose(set()), response.json())

    def send(self, call: Call, retry_for: float) -> Steps[Response]:
        """Repeats a call until a node serves it."""
        failures: dict[Node, Error] = {}
        deadline = backoff = None
        while True:
            if self.is_closed:
                raise (Refused if call.in_doubt_since is None else UnknownOutcome)("the client is closed", "closed")
            if self._id is not None and time.monotonic() >= self.nodes.discovery_due:
                self._discover()
            attempt = Attempt(self, call)
            answer = yield attempt
            node, failure = attempt.node, self._judge(answer, call)
            if failure is None:
                if not node.is_reachable:
                    self.nodes.set_reachable(node, True)
                response: Response = answer
                return response
            if call.writes and isinstance(failure, UnknownOutcome) and call.in_doubt_since is None:
                call.in_doubt_since = attempt.sent_at
            may_be_written = call.in_doubt_since is not None
            if isinstance(failure, Refused):
                if not may_be_written:
                    raise failure
                raise UnknownOutcome(f"the write may have happened, and its retry was refused: {failure}", failure.code)
            failures[node] = failure
            if failure.code in NODE_FAILURES:
                self.nodes.set_reachable(node, False)
            self.nodes.hasten()
            has_tried_all = self.nodes.best(call.tried) is None
            deadline, backoff = deadline or attempt.sent_at + retry_for, backoff or pauses()
            # Later on, such a node belongs to another cluster, and may be replaced again.
            if self._id is None and has_tried_all and all(it.code == "untrusted" for it in failures.values()):
                raise Refused(f"{node.address}: {failure}", failure.code)
            if time.monotonic() >= deadline or may_be_written and not call.is_repeatable:
                reasons = "; ".join(f"{node.address}: {failure}" for node, failure in failures.items())
                # What a node has said tells more than that another is down.
                code = next((it.code for it in failures.values() if it.code != "unreachable"), "unreachable")
                if may_be_written:
                    raise UnknownOutcome(f"the write may or may not have happened ({reasons})", code)
                raise Unavailable(f"no node has served the request ({reasons})", code)
            if has_tried_all:
                yield max(0.0, min(next(backoff), deadline - time.monotonic()))

    def request(self, address: Address, call: Call) -> Request:
        query = "" if call.path == MEMBERS else self._timeout + call.query
        if call.wait:
            query += f"&wait={duration(call.wait)}"
        head = f"{call.method} {call.path}{query} HTTP/1.1\r\nhost: {address}\r\n{self._headers}"
        for name, value in call.headers.items():
            head += f"{name}: {value}\r\n"
        if "idempotency-key" in call.headers:
            # The age 0 marks a first attempt, for which the node need not search for earlier ones.
            age = 0 if call.in_doubt_since is None else max(1, round(1000 * (time.monotonic() - call.in_doubt_since)))
            head += f"idempotency-age-ms: {age}\r\n"
        if call.method == "GET":
            return Request(address, f"{head}\r\n".encode(), self._patience, call.wait)
        body = call.body or b""
        return Request(address, f"{head}content-length: {len(body)}\r\n\r\n".encode() + body, self._patience, call.wait)

    def _judge(self, answer: Answer, call: Call) -> Error | None:
        """The failure of one attempt, if it has failed. `UnknownOutcome` means that it may have arrived."""
        if isinstance(answer, NoResponse):
            return _without_response(answer)
        status, cluster = answer.status, answer.headers.get(CLUSTER)
        if status in (414, 431):
            return Refused("the key or the name is too long", "invalid")
        if cluster is None:
            # A proxy may have passed the request on, and an earlier release may have served it.
            kind = Unavailable if 400 <= status < 500 else UnknownOutcome
            return kind(f"status {status}, but not from a node of Ringdove 0.1.4 or later", "unreachable")
        if status >= 400 and not answer.headers.get(b"content-type", b"").startswith(b"application/json"):
            # The node has refused the whole connection.
            is_final = status == 403 and self._id is None
            text = answer.body.decode(errors="replace").strip()
            return (Refused if is_final else Unavailable)(text, "forbidden" if status == 403 else "overloaded")
        error = answer.json()["error"] if status >= 400 else None
        if error is None or error["code"] in call.expects:
            if cluster == b"none":
                return Unavailable("it is in no cluster yet", "no_cluster")
            objection = call.objection and call.objection(answer)
            return Unavailable(objection, "level_not_met") if objection else None
        message = f"{error['message']}; {error['hint']}"
        if cluster != (self._id or cluster):
            return Unavailable(message, "wrong_cluster")
        if error["partly_written"]:
            return UnknownOutcome(message, error["code"])
        # Another node may have room on its disk, or an intact copy.
        return (Unavailable if error["retryable"] or status >= 500 else Refused)(message, error["code"])

    def _discover(self) -> None:
        for node in self.nodes.to_ask(time.monotonic()):
            try:
                threading.Thread(target=self._ask_for_members, args=(node,), name="ringdove", daemon=True).start()
            except RuntimeError:
                # The interpreter is shutting down, and a last call needs no discovery.
                node.is_asked = False

    def _ask_for_members(self, node: Node) -> None:
        call, connections = Call("GET", MEMBERS), Connections(self.tls)
        try:
            for address in self.nodes.addresses(node):
                answer = connections.exchange(self.request(address, call))
                if (failure := self._judge(answer, call)) is None:
                    assert isinstance(answer, Response)
                    node.address = address
                    return self.nodes.learn(node, answer.json())
                if failure.code != "untrusted":
                    break
            if failure and failure.code in NODE_FAILURES:
                self.nodes.set_reachable(node, False)
        finally:
            node.is_asked = False
            connections.close()


def _without_response(answer: NoResponse) -> Error:
    cause = answer.cause
    if not isinstance(cause, ssl.SSLCertVerificationError):
        return (UnknownOutcome if answer.was_sent else Unavailable)(str(cause) or "timed out", "unreachable")
    if cause.verify_code in NAME_MISMATCHES:
        return Unavailable(f"{cause.verify_message} Add that name to the node's setting `hosts`", "untrusted")
    return Unavailable(f"{cause.verify_message}; give `ca` the output of `ringdove secret certificate`", "untrusted")
