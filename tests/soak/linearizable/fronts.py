"""Sends an operation to a node, once, and fills in what the reply says."""

import http.client
import json
from contextlib import suppress
from typing import Any

import redis
from cluster import PORT, host
from history import Operation
from launcher import Failed
from redis.backoff import NoBackoff
from redis.retry import Retry

SWAP = "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old"
READ = "return redis.call('GET', KEYS[1])"
ADD = "return redis.call('INCRBY', KEYS[1], ARGV[1])"
MEMBER = "m"
LEASE_METHODS = {"acquire": "POST", "renew": "PUT", "release": "DELETE", "inspect": "GET"}
# The families of keys that are in a serial or a tagged bucket, and their Redis databases.
DATABASES = {"serial": 256, "tagged": 512}


def copies_of(op: Operation) -> list[str]:
    return [f"{op.key}/{copy}" for copy in range(3)]


def one_value(copies: list[str | None]) -> str:
    """The value that all copies have. Copies that differ give one that was never written."""
    return " and ".join(sorted({it or "" for it in copies}))


class Redis:
    """One connection of redis-py. Its pool would hide whether a command has been sent."""

    def __init__(self, node: int, patience: float) -> None:
        library: Any = redis.Connection
        self._connection = library(
            host(node),
            PORT,
            socket_timeout=patience,
            socket_connect_timeout=patience,
            retry=Retry(NoBackoff(), 0),
            decode_responses=True,
        )

    def close(self) -> None:
        self._connection.disconnect()

    def send(self, op: Operation) -> None:
        op.outcome = "refused"
        try:
            self._call("SELECT", DATABASES.get(op.key.split(".")[0], 0))
            op.outcome = "unknown"
            self._run(op)
        except (redis.exceptions.BusyLoadingError, redis.exceptions.TryAgainError) as error:
            op.outcome, op.error = "refused", str(error)
            self.close()
        except redis.ResponseError as error:
            op.error = str(error)
            if op.error.startswith("NOREPLICAS"):
                op.outcome = "refused"
            elif not op.error.startswith("UNKNOWN"):
                raise Failed(f"an unexpected error: {op}") from error
        except (redis.ConnectionError, redis.TimeoutError) as error:
            op.error = str(error)
            self.close()

    def _call(self, *words: object) -> Any:
        self._connection.send_command(*words)
        return self._connection.read_response()

    def _run(self, op: Operation) -> None:
        is_done = True
        pairs = [word for key in copies_of(op) for word in (key, op.value)]
        match op.via:
            # In an ordinary bucket a plain GET is no serial operation.
            case "GET" if op.key.split(".")[0] not in DATABASES:
                op.seen = self._call("EVAL_RO", READ, "1", op.key) or ""
            case "GET" | "GETDEL":
                op.seen = self._call(op.via, op.key) or ""
            case "plain GET":
                op.seen = self._call("GET", op.key) or ""
            case "SET":
                self._call("SET", op.key, op.value)
            case "INCRBY":
                op.seen = str(self._call("INCRBY", op.key, op.amount))
            case "SISMEMBER":
                op.seen = MEMBER * self._call("SISMEMBER", op.key, MEMBER)
            case "SADD" | "SREM":
                is_done = self._call(op.via, op.key, MEMBER) == 1
            case "SET NX":
                is_done = self._call("SET", op.key, op.value, "NX") == "OK"
            case "SET XX":
                op.seen = self._call("SET", op.key, op.value, "XX", "GET") or ""
                is_done = op.seen != ""
            case "SET IFEQ":
                is_done = self._call("SET", op.key, op.value, "IFEQ", op.expected) == "OK"
            case "DELIFEQ":
                is_done = self._call("DELIFEQ", op.key, op.expected) == 1
            case "EVAL swap":
                op.seen = self._call("EVAL", SWAP, 1, op.key, op.value) or ""
            case "EVAL add":
                op.seen = str(self._call("EVAL", ADD, 1, op.key, op.amount))
            case "MGET":
                op.seen = one_value(self._call("MGET", *copies_of(op)))
            case "MSETNX":
                is_done = self._call("MSETNX", *pairs) == 1
            case "MULTI swap":
                for queued in (["MULTI"], ["MGET", *copies_of(op)], ["MSET", *pairs]):
                    self._call(*queued)
                read, written = self._call("EXEC")
                # An unknown outcome stands in the place of each command.
                if isinstance(written, redis.ResponseError):
                    raise written
                op.seen = one_value(read)
            case _:
                raise ValueError(op.via)
        op.outcome = "done" if is_done else "unmet"


class Http:
    def __init__(self, node: int, patience: float) -> None:
        self._connection = http.client.HTTPConnection(host(node), PORT, timeout=patience)

    def close(self) -> None:
        self._connection.close()

    def send(self, op: Operation, tag: str, timeout: str) -> None:
        """`tag` is the entity tag of the expected value, and `timeout` is that of the node."""
        method, path, headers, body = request_for(op, tag)
        op.outcome = "refused"
        try:
            if self._connection.sock is None:
                self._connection.connect()
            op.outcome = "unknown"
            self._connection.request(method, f"{path}timeout={timeout}", body, headers)
            response = self._connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            op.error = repr(error)
            self.close()
            return
        if response.status in (503, 504):
            op.outcome, op.error = "refused" if response.status == 503 else "unknown", text
            return
        with suppress(KeyError):
            if op.kind in LEASE_METHODS:
                return note_lease(op, response.status, json.loads(text))
            return note_value(op, response.status, text, response.getheader("etag", ""))
        raise Failed(f"an unexpected response to {op}: {response.status} {text}")


def request_for(op: Operation, tag: str) -> tuple[str, str, dict[str, str], bytes | None]:
    if op.kind in LEASE_METHODS:
        headers = {"ringdove-ttl": f"{op.ttl // 1_000_000}ms"} if op.ttl else {}
        headers |= {"ringdove-fence": str(op.fence)} if op.fence else {}
        headers |= {"ringdove-writer": op.value} if op.value else {}
        return LEASE_METHODS[op.kind], f"/v1/lease/default/{op.key}?", headers, None
    if op.via == "HTTP transaction":
        family = op.key.split(".")[0]
        step = {"op": "put", "value": op.value} if op.value else {"op": "delete"}
        body = {
            "if": [{"key": key, "value": op.expected} for key in copies_of(op)],
            "then": [{"key": key, **step} for key in copies_of(op)],
        }
        headers = {"content-type": "application/json"}
        return "POST", f"/v1/transactions/{family}:db{DATABASES[family]}?", headers, json.dumps(body).encode()
    path = f"/v1/kv/default/{op.key}?"
    match op.kind:
        case "read":
            return "GET", f"{path}r=serial&", {}, None
        case "set_if_absent":
            return "PUT", path, {"if-none-match": "*"}, op.value.encode()
        case "set_if_equal":
            return "PUT", path, {"if-match": tag}, op.value.encode()
        case "delete_if":
            return "DELETE", path, {"if-match": tag}, None
    raise ValueError(op.kind)


def note_value(op: Operation, status: int, text: str, tag: str) -> None:
    if op.kind == "read":
        op.outcome, op.seen, op.version = "done", {200: text, 404: ""}[status], tag
    elif {200: True, 412: False}[status]:
        op.outcome, op.version = "done", tag
    else:
        op.outcome = "unmet"


def note_lease(op: Operation, status: int, body: Any) -> None:
    if status == 200:
        op.outcome = "done"
        if op.kind != "release":
            op.seen, op.seen_fence = body["holder"], body["fence"]
    elif (op.kind, body["error"]["code"]) == ("inspect", "not_found"):
        op.outcome, op.seen = "done", ""
    else:
        lease = body["lease"] or {"holder": "", "fence": 0}
        op.outcome, op.seen, op.seen_fence = "unmet", lease["holder"], lease["fence"]
