"""The operations on the keys of a bucket, as steps without I/O.

Invariant: every write either carries the context of a read or is blind. So it replaces only values that
were there before it began, however often and however late it is repeated.
"""

import base64
import json
import secrets
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any
from urllib.parse import quote

import httpx2

from ._cluster import Call, Cluster, Steps, duration
from ._errors import Conflict, Refused, Unavailable, UnknownOutcome
from ._values import BYTES, Codec, Entry, Key, Options

KEYS_PER_BATCH = 256
# How long an available `put` tries to learn what it replaces.
CONTEXT_SECONDS = 2.0
# The context of a large document goes into the body, because proxies refuse long headers.
HEADER_CONTEXT_MAX = 4096


def key_bytes(key: Key) -> bytes:
    """A key as the cluster has it."""
    return key.encode(errors="surrogateescape") if isinstance(key, str) else BYTES.encode(key)


def key_text(key: Key) -> str:
    """A key as the client returns it."""
    return key_bytes(key).decode(errors="surrogateescape")


def bytes_in(document: dict[str, Any], name: str) -> bytes:
    """A field that is either text, or in base64 under another name."""
    return str(document[name]).encode() if name in document else base64.b64decode(document[f"{name}_base64"])


@dataclass(frozen=True)
class Operations[T]:
    """A bucket with the options of one call."""

    cluster: Cluster
    # Runs steps, or returns an awaitable that does. Errors need it for `retry` and `resolve`.
    run: Callable[[Steps[None]], Any]
    bucket: str
    codec: Codec[T]
    merge: Callable[[list[T]], T] | None
    options: Options

    def __post_init__(self) -> None:
        if self.bucket in ("", ".", ".."):
            raise ValueError(f"a URL cannot name the bucket {self.bucket!r}")

    def using(self, options: Options) -> Operations[T]:
        """The same bucket with further options."""
        if unknown := options.keys() - Options.__optional_keys__:
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        return replace(self, options=self.options | options)

    def send(self, call: Call) -> Steps[httpx2.Response]:
        return self.cluster.send(call, self.options.get("retry_for", self.cluster.retry_for))

    def path(self, front: str) -> str:
        return f"/v1/{front}/{quote(self.bucket, safe='')}"

    def key_path(self, key: Key) -> str:
        bucket = self.path("kv")
        name = quote(key_bytes(key), safe="")
        if not name:
            raise Refused("the key is empty", "invalid")
        # A URL loses a segment that is just one or two dots.
        return f"{bucket}%2F{name}" if name in (".", "..") else f"{bucket}/{name}"

    def query(self, level: str) -> dict[str, str | bytes]:
        names = ("available", "local", "strict") if level == "w" else ("available", "local")
        query: dict[str, str | bytes] = {name: "true" for name in names if self.options.get(name)}
        if "level" in self.options:
            query[level] = str(self.options["level"])
        elif any(self.options.get(name) is False for name in names):
            # Only a request that names its level goes without the options of the bucket's policy.
            query[level] = "quorum"
        return query

    def reading(self, key: Key) -> Call:
        def objection(response: httpx2.Response) -> str | None:
            # Replicas that have lost their data do not know that a key has no value.
            is_unsure = response.status_code == 404 and response.json()["error"]["retryable"]
            is_wanted = self.options.get("available") or "ringdove-short" in response.headers
            return "the replicas of the key are down or catching up" if is_unsure and not is_wanted else None

        return Call("GET", self.key_path(key), self.query("r"), objection=objection)

    def entry(self, key: Key, read: dict[str, Any]) -> Entry[T]:
        try:
            siblings = [self.codec.decode(bytes_in(value, "value")) for value in read["values"]]
        except ValueError as error:
            raise ValueError(f"the codec cannot decode {self.bucket}/{key_text(key)}: {error}") from error
        omitted = read.get("omitted", 0)
        partial = read.get("source", "owners") != "owners" or omitted > 0
        return Entry(key_text(key), siblings, read.get("short", False), partial, read["context"], omitted)

    def value(self, entry: Entry[T]) -> T | None:
        """The one value that the siblings of a key stand for."""
        count = len(entry.siblings) + entry._omitted
        if count <= 1:
            return entry.siblings[0] if entry.siblings else None
        if self.merge and not entry._omitted:
            return _present(self.merge(entry.siblings), "merge")
        remedy = f"{entry._omitted} of them do not fit into an answer" if entry._omitted else "give the bucket a `merge`"
        conflict = Conflict(f"{self.bucket}/{entry.key} has {count} concurrent values: {remedy}", "conflict")
        conflict.key = entry.key
        conflict.siblings = entry.siblings
        conflict._replace = lambda value: self.run(self.replace(entry, value))
        raise conflict

    def read(self, key: Key) -> Steps[Entry[T]]:
        response = yield from self.send(self.reading(key))
        return self.entry(key, response.json())

    def get(self, key: Key) -> Steps[T | None]:
        return self.value((yield from self.read(key)))

    def read_many(self, keys: Iterable[Key], skips_unavailable: bool = False) -> Steps[list[Entry[T]]]:
        if isinstance(keys, str | bytes):
            raise TypeError("give several keys, or use `get` for one")
        names = list(keys)
        entries = []
        for start in range(0, len(names), KEYS_PER_BATCH):
            batch = names[start : start + KEYS_PER_BATCH]
            lines = (json.dumps({"op": "get", "key_base64": base64.b64encode(key_bytes(it)).decode()}) for it in batch)
            headers = {"content-type": "application/x-ndjson"}
            call = Call("POST", self.path("kv"), self.query("r"), headers, "\n".join(lines).encode())
            answers = [json.loads(line) for line in (yield from self.send(call)).content.splitlines()]
            for index, key in enumerate(batch):
                read = answers[index] if index < len(answers) else {}
                if read.get("source") == "owners":
                    entries.append(self.entry(key, read))
                elif not (skips_unavailable and ("error" not in read or read["error"]["retryable"])):
                    # A single read retries at other nodes, and raises the right error.
                    entries.append((yield from self.read(key)))
        return entries

    def get_many(self, keys: Iterable[Key]) -> Steps[dict[str, T]]:
        values = {entry.key: self.value(entry) for entry in (yield from self.read_many(keys))}
        return {key: value for key, value in values.items() if value is not None}

    def update(self, key: Key, change: Callable[[T | None], T]) -> Steps[T]:
        entry = yield from self.read(key)
        value = _present(change(self.value(entry)), "the function of `update`")
        yield from self.replace(entry, value)
        return value

    def replace(self, entry: Entry[T], value: T) -> Steps[None]:
        yield from self._write(entry.key, self._encoded(value), entry._context)

    def add(self, key: Key, value: T) -> Steps[None]:
        yield from self._write(key, self._encoded(value), None)

    def put(self, key: Key, value: T) -> Steps[None]:
        return self._overwrite(key, self._encoded(value))

    def delete(self, key: Key) -> Steps[None]:
        return self._overwrite(key, None)

    def _overwrite(self, key: Key, body: bytes | None) -> Steps[None]:
        may_add = body is not None and self.options.get("available")
        reader = self.using({"retry_for": CONTEXT_SECONDS}) if may_add else self
        try:
            read = (yield from reader.send(self.reading(key))).json()
        except Unavailable:
            if not may_add:
                raise
            # Without a replica the value can only become a sibling of those that are there.
            return (yield from self._write(key, body, None))
        if not read.get("omitted"):
            return (yield from self._write(key, body, read["context"]))
        # A context covers only the siblings that fit into its answer, so they are removed in rounds.
        try:
            yield from self._write(key, None, read["context"])
            yield from self._overwrite(key, body)
        except (Unavailable, UnknownOutcome) as error:
            unknown = UnknownOutcome(f"some siblings may have been removed: {error}", error.code)
            unknown._repeat = lambda: self.run(self._overwrite(key, body))
            raise unknown from error

    def _encoded(self, value: T) -> bytes:
        return BYTES.encode(self.codec.encode(_present(value, "the value of a write")))

    def _write(self, key: Key, body: bytes | None, context: str | None) -> Steps[None]:
        """Writes or deletes what the context covers. Without a context, the value becomes a sibling."""
        if context == "":
            raise Refused(f"{self.bucket}/{key_text(key)} is a counter; use a Redis library", "wrong_type")
        headers = {"idempotency-key": secrets.token_hex(16), "ringdove-writer": self.cluster.writer}
        call = Call("DELETE" if body is None else "PUT", self.key_path(key), self.query("w"), headers, body)
        if context is None:
            call.query["blind"] = "true"
        elif len(context) <= HEADER_CONTEXT_MAX:
            headers["ringdove-context"] = context
        else:
            headers["ringdove-context"] = "body"
            call.body = f"{context}\n".encode() + (body or b"")
        if body is not None and (ttl := self.options.get("ttl")) is not None:
            headers["ringdove-ttl"] = duration(ttl.total_seconds() if isinstance(ttl, timedelta) else ttl)
        yield from self._attempt(call)

    def _attempt(self, write: Call) -> Steps[None]:
        try:
            yield from self.send(write)
        except UnknownOutcome as error:
            error._repeat = lambda: self.run(self._attempt(write))
            raise


def _present[T](value: T, what: str) -> T:
    # A function that has changed its argument and returns nothing would otherwise replace the data with null.
    if value is None:
        raise TypeError(f"{what} must not give None, which stands for no value; `delete` removes a key")
    return value
