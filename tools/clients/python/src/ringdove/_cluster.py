"""Chooses a node for each request, and retries at others.

Nothing here does I/O. An operation is a generator that yields what it waits for, so the blocking and the
asyncio client share all logic.

Invariant: once an attempt at a write may have arrived, no failure is reported as anything but unknown.
"""

import json
import random
import ssl
import time
from collections.abc import Callable, Generator, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import httpx2

from ._errors import Error, Refused, Unavailable, UnknownOutcome
from ._values import ConnectOptions

# Yields a request or the seconds of a pause, and is sent the response or the failure of the request.
type Steps[T] = Generator[httpx2.Request | float, httpx2.Response | httpx2.RequestError | None, T]

CLUSTER = "ringdove-cluster"
DEFAULT_PORT = 7400
# A node must give up before its client does, so that its answer still arrives.
GRACE_SECONDS = 1.0
# A client that is in use asks for the members this often.
DISCOVERY_SECONDS = 2.0
NOT_SENT = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.PoolTimeout)


@dataclass
class Call:
    """A request that any node can serve."""

    method: str
    path: str
    query: dict[str, str | bytes] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    wait: float = 0
    # Says why a response without an error is not good enough, so that another node is asked.
    objection: Callable[[httpx2.Response], str | None] = lambda _: None
    # When the first attempt was sent that may have written.
    in_doubt_since: float | None = None


def duration(seconds: float) -> str:
    """A time as nodes read it."""
    return f"{max(1, round(seconds * 1000)) if seconds > 0 else 0}ms"


class Cluster:
    """The nodes that a client knows. The first is the one in use."""

    def __init__(self, endpoints: str | Iterable[str], options: ConnectOptions) -> None:
        if unknown := options.keys() - ConnectOptions.__optional_keys__:
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        scheme = "https" if "token" in options or "ca" in options else "http"
        given = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        self._given = [_origin(endpoint.strip(), scheme) for endpoint in given]
        if not self._given:
            raise ValueError("give at least one endpoint, such as 127.0.0.1:7400")
        self.retry_for = options.get("retry_for", 30.0)
        self.writer = quote(options.get("name", "python"))
        self._options = options
        self._timeout = options.get("timeout", 3.0)
        self._nodes = self._given
        self._next_discovery = 0.0
        self._headers = {"accept": "application/json"}
        if "token" in options:
            self._headers["authorization"] = f"Bearer {options['token'].strip()}"

    def http_options(self) -> dict[str, Any]:
        """The arguments for the HTTP library's client."""
        ca = self._options.get("ca")
        verify = ca if isinstance(ca, ssl.SSLContext) else ca is None or ssl.create_default_context(cafile=ca)
        # Watches must not use up the pool, and a proxy for the internet does not reach the nodes.
        return {"verify": verify, "trust_env": False, "limits": httpx2.Limits(max_keepalive_connections=64)}

    def connect(self) -> Steps[None]:
        """Waits for a node, and learns its cluster and the other members."""
        yield from self.send(Call("GET", "/v1/members"), self.retry_for)

    def move_on(self, node: str | None = None) -> None:
        """Stops using a node, unless a concurrent request has already done that."""
        first, *others = self._nodes
        if node in (None, first):
            self._nodes = [*others, first]

    def send(self, call: Call, retry_for: float) -> Steps[httpx2.Response]:
        """Repeats a call until a node serves it. A 404 of a key is a response like any other."""
        deadline = time.monotonic() + retry_for
        is_write = call.method in ("PUT", "DELETE")
        failures: dict[str, Error] = {}
        pause = 0.02
        while True:
            node, sent_at = self._nodes[0], time.monotonic()
            answer = yield self._request(node, call, self._timeout)
            failure = self._judge(answer, call)
            if failure is None:
                assert isinstance(answer, httpx2.Response)
                self._headers.setdefault(CLUSTER, answer.headers[CLUSTER])
                yield from self._discover(node)
                return answer
            if is_write and isinstance(failure, UnknownOutcome) and call.in_doubt_since is None:
                call.in_doubt_since = sent_at
            may_be_written = call.in_doubt_since is not None
            if isinstance(failure, Refused):
                if not may_be_written:
                    raise failure
                raise UnknownOutcome(f"the write may have happened, and its retry was refused: {failure}", failure.code)
            is_repeated = node in failures
            failures[node] = failure
            self.move_on(node)
            if time.monotonic() >= deadline:
                reasons = "; ".join(f"{node}: {failure}" for node, failure in failures.items())
                # What a node has said tells more than that another is down.
                code = next((it.code for it in failures.values() if it.code != "unreachable"), "unreachable")
                if may_be_written:
                    raise UnknownOutcome(f"the write may or may not have happened ({reasons})", code)
                raise Unavailable(f"no node has served the request ({reasons})", code)
            if is_repeated:
                yield max(0.0, min(random.uniform(pause / 2, pause), deadline - time.monotonic()))
                pause = min(2 * pause, 1.0)

    def _request(self, node: str, call: Call, timeout: float) -> httpx2.Request:
        query = dict(call.query)
        if call.path != "/v1/members":
            query["timeout"] = duration(timeout)
        if call.wait:
            query["wait"] = duration(call.wait)
        patience = timeout + GRACE_SECONDS
        timeouts = httpx2.Timeout(patience, read=patience + call.wait).as_dict()
        url = f"{node}{call.path}?{urlencode(query)}"
        headers = self._headers | call.headers
        if call.in_doubt_since is not None:
            headers["idempotency-age-ms"] = str(round(1000 * (time.monotonic() - call.in_doubt_since)))
        return httpx2.Request(call.method, url, headers=headers, content=call.body, extensions={"timeout": timeouts})

    def _judge(self, answer: httpx2.Response | httpx2.RequestError | None, call: Call) -> Error | None:
        """The failure of one attempt, if it has failed. `UnknownOutcome` means that it may have arrived."""
        if not isinstance(answer, httpx2.Response):
            # Later on, such a node belongs to another cluster, and the next one is tried.
            if "CERTIFICATE_VERIFY_FAILED" in str(answer) and CLUSTER not in self._headers:
                return Refused(f"{answer}; give `ca` the output of `ringdove secret certificate`", "untrusted")
            kind = Unavailable if isinstance(answer, NOT_SENT) else UnknownOutcome
            return kind(str(answer) or type(answer).__name__, "unreachable")
        status = answer.status_code
        if CLUSTER not in answer.headers:
            # A proxy may have passed the request on, and an earlier release may have served it.
            kind = Unavailable if 400 <= status < 500 else UnknownOutcome
            return kind(f"status {status}, but not from a node of Ringdove 0.1.4 or later", "unreachable")
        if status >= 400 and answer.headers["content-type"].startswith("text/"):
            # The node has refused the whole connection.
            is_final = status == 403 and CLUSTER not in self._headers
            return (Refused if is_final else Unavailable)(answer.text.strip(), "forbidden" if status == 403 else "overloaded")
        error: Mapping[str, Any] = answer.json()["error"] if status >= 400 else {}
        if status < 400 or error["code"] == "not_found" and call.method == "GET":
            objection = "it is in no cluster yet" if answer.headers[CLUSTER] == "none" else call.objection(answer)
            return Unavailable(objection, "level_not_met") if objection else None
        message = f"{error['message']}; {error['hint']}"
        if answer.headers[CLUSTER] != self._headers.get(CLUSTER, answer.headers[CLUSTER]):
            return Unavailable(message, "wrong_cluster")
        if error["partly_written"]:
            return UnknownOutcome(message, error["code"])
        # Another node may have room on its disk, or an intact copy.
        return (Unavailable if error["retryable"] or status >= 500 else Refused)(message, error["code"])

    def _discover(self, node: str) -> Steps[None]:
        """Asks a node that has just answered for the members, if that is due."""
        if not self._options.get("discover", True) or time.monotonic() < self._next_discovery:
            return
        self._next_discovery = time.monotonic() + DISCOVERY_SECONDS
        call = Call("GET", "/v1/members")
        answer = yield self._request(node, call, self._timeout)
        # The request before has succeeded, so a failure here must not fail it.
        if not isinstance(answer, httpx2.Response) or self._judge(answer, call):
            self._next_discovery = 0.0
            return
        members = json.loads(answer.content)
        zones = {member["zone"] for member in members if member["me"]}
        # Shuffled, so that the clients of a failed node do not all move to the same other one.
        random.shuffle(members)
        members.sort(key=lambda member: (not member["state"].startswith("U"), member["zone"] not in zones))
        found = [f"{urlsplit(node).scheme}://{member['addr']}" for member in members]
        self._nodes = list(dict.fromkeys([self._nodes[0], *self._given, *found]))


def _origin(endpoint: str, scheme: str) -> str:
    """The beginning of the URLs of an endpoint."""
    url = urlsplit(endpoint if "://" in endpoint else f"{scheme}://{endpoint}")
    if url.scheme not in ("http", "https") or not url.hostname or url.path.strip("/") or url.query or url.username:
        raise ValueError(f"{endpoint!r} is not an endpoint; write HOST:PORT or https://HOST:PORT")
    port = "" if url.port or "://" in endpoint else f":{DEFAULT_PORT}"
    return f"{url.scheme}://{url.netloc}{port}"
