"""The operations on the plain values of a bucket, as steps without I/O.

Invariant: every write carries the context of a read, has a condition, or is blind. So it replaces only values that
were there before it began, however often and however late it is repeated.
"""

import inspect
import os
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any
from urllib.parse import quote, unquote

from ._cluster import Call, Cluster, Queue, Steps, Turn, pauses
from ._errors import Conflict, Refused, Unavailable, UnknownOutcome
from ._values import (
    BYTES,
    Codec,
    Entry,
    Key,
    Options,
    RequestOptions,
    Seconds,
    Write,
    bytes_in,
    duration,
    given,
    key_bytes,
    key_text,
    moment,
    seconds,
)
from ._wire import Response

RAW = "application/octet-stream"
# One value comes as its bytes, and siblings as JSON.
RAW_OR_JSON = f"{RAW}, application/json"
# How long an available `put` tries to learn what it replaces.
CONTEXT_SECONDS = 2.0
# The context of a large document goes into the body, because proxies refuse long headers.
HEADER_CONTEXT_MAX = 4096
# In a serial bucket, this code says that another write has come since the read.
OVERTAKEN = "too_many_siblings"


class UndecodableError(ValueError):
    """A bucket's codec has refused a stored value."""


@dataclass(frozen=True)
class Operations[T]:
    """A bucket with the options of one call."""

    cluster: Cluster
    # Runs steps, or returns an awaitable that does. Errors need it for `retry` and `resolve`.
    run: Callable[[Steps[Any]], Any]
    bucket: str
    codec: Codec[T]
    merge: Callable[[list[T]], T] | None
    options: dict[str, Any]

    def __post_init__(self) -> None:
        if self.bucket in ("", ".", ".."):
            raise ValueError(f"a URL cannot name the bucket {self.bucket!r}")
        if inspect.iscoroutinefunction(self.merge):
            raise TypeError("`merge` must not be async")

    def using(self, options: Options | RequestOptions) -> Operations[T]:
        """The same bucket with further options."""
        return replace(self, options=self.options | given(options, Options.__optional_keys__)) if options else self

    @cached_property
    def retry_for(self) -> float:
        return seconds(self.options.get("retry_for", self.cluster.retry_for))

    @cached_property
    def reads(self) -> str:
        """The query of a read."""
        return self._query("r", "available", "local")

    @cached_property
    def writes(self) -> str:
        """The query of a write."""
        return self._query("w", "available", "local", "strict")

    @cached_property
    def lists(self) -> str:
        """The query of a list. It goes without the bucket's policy whenever a read does."""
        return "&available=true" if self.options.get("available") else "&available=false" if "&r=" in self.reads else ""

    def _query(self, level: str, *switches: str) -> str:
        query = "".join(f"&{name}=true" for name in switches if self.options.get(name))
        if "level" in self.options:
            return f"{query}&{level}={quote(str(self.options['level']), safe='')}"
        # Only a request that names its level goes without the options of the bucket's policy.
        return f"{query}&{level}=quorum" if any(self.options.get(name) is False for name in switches) else query

    @cached_property
    def _quoted_bucket(self) -> str:
        return quote(self.bucket, safe="")

    def send(self, call: Call) -> Steps[Response]:
        return self.cluster.send(call, self.retry_for)

    def path(self, front: str, key: Key | None = None) -> str:
        if key is None:
            return f"/v1/{front}/{self._quoted_bucket}"
        name = key if type(key) is str and key.isascii() and key.isalnum() else quote(key_bytes(key), safe="")
        if not name:
            raise Refused("the key is empty", "invalid")
        # A proxy drops a segment that is just one or two dots.
        return f"/v1/{front}/{self._quoted_bucket}{'%2F' if name in ('.', '..') else '/'}{name}"

    def reading(self, key: Key, accept: str) -> Call:
        path = self.path("kv", key_text(key))
        return Call("GET", path, self.reads, {"accept": accept}, expects=("not_found", "conflict"), objection=self._objection)

    def _objection(self, response: Response) -> str | None:
        # Replicas that have lost their data do not know that a key has no value.
        if response.status != 404 or self.options.get("available") or b"ringdove-short" in response.headers:
            return None
        return "the replicas of the key are down or catching up" if response.json()["error"]["retryable"] else None

    def decoded(self, key: Key, data: bytes) -> T:
        try:
            return self.codec.decode(data)
        except ValueError as error:
            raise UndecodableError(f"the codec cannot decode {self.bucket}/{key_text(key)}: {error}") from error

    def encoded(self, value: T) -> bytes:
        return BYTES.encode(self.codec.encode(_present(value, "the value of a write")))

    def entry(self, key: Key, read: dict[str, Any], etag: str | None = None) -> Entry[T]:
        """The entry for the JSON of a read."""
        values = sorted(read["values"], key=lambda it: it["written_at"])
        data, omitted = [bytes_in(it, "value") for it in values], read.get("omitted", 0)
        siblings = [self.decoded(key, it) for it in data]
        writes = [_write(it["written_by"], it["written_at"], it.get("expires_at")) for it in values]
        partial = read.get("source", "owners") != "owners" or omitted > 0
        is_unanimous = not omitted and all(it == data[0] for it in data)
        return Entry(key_text(key), siblings, writes, read.get("short", False), partial, read["context"], omitted, etag, is_unanimous)

    def entry_in(self, key: Key, response: Response) -> Entry[T]:
        header = response.header
        if header(b"content-type") != RAW:
            return self.entry(key, response.json(), header(b"etag"))
        write = _write(unquote(header(b"ringdove-writer") or ""), header(b"ringdove-written-at") or "", header(b"ringdove-expires-at"))
        short, partial = b"ringdove-short" in response.headers, header(b"ringdove-source") not in (None, "owners")
        context = header(b"ringdove-context") or ""
        return Entry(key_text(key), [self.decoded(key, response.body)], [write], short, partial, context, 0, header(b"etag"), True)

    def value(self, entry: Entry[T]) -> T | None:
        """The one value that the siblings of a key stand for."""
        count = len(entry.siblings) + entry._omitted
        if count > 1 and self.merge and not entry._omitted:
            return _present(self.merge(entry.siblings), "merge")
        if entry._is_unanimous:
            return entry.siblings[0] if entry.siblings else None
        remedy = f"{entry._omitted} of them do not fit into an answer" if entry._omitted else "give the bucket a `merge`"
        conflict = Conflict(f"{self.bucket}/{entry.key} has {count} concurrent values: {remedy}", "conflict")
        conflict.key = entry.key
        conflict.siblings = entry.siblings
        conflict._replace = lambda value: self.run(self.replace(entry, value))
        raise conflict

    def get(self, key: Key) -> Steps[T | None]:
        response = yield from self.send(self.reading(key, RAW_OR_JSON))
        if response.headers[b"content-type"] == b"application/octet-stream":
            return self.decoded(key, response.body)
        return self.value(self.entry_in(key, response))

    def read(self, key: Key) -> Steps[Entry[T]]:
        # No header holds the context of a large document.
        accept = "application/json" if self.bucket.startswith("json:") else RAW_OR_JSON
        return self.entry_in(key, (yield from self.send(self.reading(key, accept))))

    def in_turn[R](self, key: Key, steps: Steps[R]) -> Steps[R]:
        """Runs a change after the client's earlier ones of this key, with which it would otherwise be concurrent."""
        began = time.monotonic()
        queue: Queue[object] = yield Turn((self.bucket, key_text(key)))
        # Otherwise each operation in the queue would try for the whole time, one after another.
        if queue.failure and time.monotonic() - began >= self.retry_for:
            raise Unavailable(f"an earlier call for the key has failed meanwhile: {queue.failure}", queue.failure.code)
        queue.failure = None
        try:
            return (yield from steps)
        except (Unavailable, UnknownOutcome) as error:
            queue.failure = error
            raise

    def _until_won[R](self, key: Key, operation: Callable[[], Steps[R]]) -> Steps[R]:
        """Runs a read and a write. In a serial bucket it repeats them until no other write has come in between."""
        deadline, backoff = time.monotonic() + self.retry_for, pauses()
        while True:
            try:
                return (yield from operation())
            except Refused as error:
                if error.code != OVERTAKEN or not self.bucket.startswith("serial:"):
                    raise
                if time.monotonic() >= deadline:
                    raise Unavailable(f"other clients have kept changing {self.bucket}/{key_text(key)}", "contended") from error
            # A long pause would leave the key to the clients that have just won.
            yield next(backoff) / 10

    def update(self, key: Key, change: Callable[[T | None], T]) -> Steps[T]:
        def once() -> Steps[T]:
            entry = yield from self.read(key)
            value = _present(change(self.value(entry)), "the function of `update`")
            yield from self.replace(entry, value)
            return value

        return self.in_turn(key, self._until_won(key, once))

    def replace(self, entry: Entry[T], value: T) -> Steps[None]:
        body, expiring = self.encoded(value), entry
        while True:
            try:
                yield from self.attempt(self._keeping_expiry(self.writing(entry.key, body, entry._context), expiring))
                return
            except Refused as error:
                if error.code != "expired":
                    raise
                # The new value would have expired with the old one, unless the key has got a later deadline since.
                before, expiring = expiring, (yield from self.read(entry.key))
                if not expiring.siblings or expiring.expires_at == before.expires_at:
                    return

    def _keeping_expiry(self, write: Call, entry: Entry[T]) -> Call:
        if "ttl" not in self.options and (at := entry.expires_at):
            write.headers["ringdove-expires-at"] = at.isoformat(timespec="milliseconds").replace("+00:00", "Z")
        return write

    def add(self, key: Key, value: T) -> Steps[None]:
        yield from self.attempt(self.writing(key, self.encoded(value), None))

    def put(self, key: Key, value: T) -> Steps[None]:
        return self.in_turn(key, self.overwrite(key, self.encoded(value)))

    def delete(self, key: Key) -> Steps[None]:
        return self.in_turn(key, self.overwrite(key, None))

    def overwrite(self, key: Key, body: bytes | None) -> Steps[None]:
        return self._until_won(key, lambda: self._overwrite(key, body))

    def _overwrite(self, key: Key, body: bytes | None) -> Steps[None]:
        may_add = body is not None and self.options.get("available")
        try:
            context, has_omitted = yield from (self.using({"retry_for": CONTEXT_SECONDS}) if may_add else self)._context(key)
        except Unavailable:
            if not may_add:
                raise
            # Without a replica the value can only become a sibling of those that are there.
            context, has_omitted = None, False
        if not has_omitted:
            yield from self.attempt(self.writing(key, body, context))
            return
        # A context covers only the siblings that fit into its answer, so they are removed in rounds.
        try:
            yield from self.attempt(self.writing(key, None, context))
            yield from self._overwrite(key, body)
        except (Unavailable, UnknownOutcome) as error:
            unknown = UnknownOutcome(f"some siblings may have been removed: {error}", error.code)
            unknown._repeat = lambda: self.run(self.overwrite(key, body))
            raise unknown from error

    def _context(self, key: Key) -> Steps[tuple[str | None, bool]]:
        """The context of a key, and whether it leaves out some siblings."""
        if self.bucket.startswith("json:"):
            call = self.reading(key, "application/json")
        else:
            # One value is then not sent. Unlike the answer to a HEAD, an error still has its text.
            call = self.reading(key, RAW)
            call.headers["if-none-match"] = "*"
        response = yield from self.send(call)
        if response.header(b"content-type") != "application/json":
            return response.header(b"ringdove-context") or "", False
        read = response.json()
        return read["context"], read["omitted"] > 0

    def writing(self, key: Key, body: bytes | None, context: str | None) -> Call:
        """Writes or deletes what the context covers. Without a context, the value becomes a sibling."""
        if context == "":
            raise Refused(f"{self.bucket}/{key_text(key)} is a counter; use `counter(key)`", "wrong_type")
        call = self._write_call(key, body, self.writes)
        if context is None:
            call.query += "&blind=true"
        elif len(context) <= HEADER_CONTEXT_MAX:
            call.headers["ringdove-context"] = context
        else:
            call.headers["ringdove-context"] = "body"
            call.body = f"{context}\n".encode() + (body or b"")
        return call

    def _write_call(self, key: Key, body: bytes | None, query: str) -> Call:
        headers = {"idempotency-key": os.urandom(16).hex(), "ringdove-writer": self.cluster.writer}
        if body is not None and "ttl" in self.options:
            headers["ringdove-ttl"] = duration(self.options["ttl"])
        return Call("DELETE" if body is None else "PUT", self.path("kv", key_text(key)), query, headers, body, writes=True)

    def attempt[R](self, write: Call, result: Callable[[Response], R] | None = None) -> Steps[R | None]:
        """Sends a write. If its outcome stays unknown, the error can send it again."""
        try:
            response = yield from self.send(write)
        except UnknownOutcome as error:
            if write.is_repeatable:
                error._repeat = lambda: self.run(self.attempt(write, result))
            raise
        return result(response) if result else None

    def put_if_absent(self, key: Key, value: T) -> Steps[bool]:
        write = self._write_call(key, self.encoded(value), "")
        write.headers["if-none-match"] = "*"
        return self._conditionally(write)

    def put_if_unchanged(self, entry: Entry[T], value: T) -> Steps[bool]:
        write = self._keeping_expiry(self._write_call(entry.key, self.encoded(value), ""), entry)
        write.headers["if-match"] = _etag(entry)
        return self._conditionally(write)

    def delete_if_unchanged(self, entry: Entry[T]) -> Steps[bool]:
        headers = {"if-match": _etag(entry), "ringdove-writer": self.cluster.writer}
        return self._conditionally(Call("DELETE", self.path("kv", entry.key), "", headers, writes=True))

    def _conditionally(self, write: Call) -> Steps[bool]:
        try:
            yield from self.attempt(write, lambda _: True)
        except Refused as error:
            # After an attempt that may have arrived, the same answer is an `UnknownOutcome` instead.
            if error.code in ("precondition_failed", "expired"):
                return False
            raise
        return True

    def expire(self, key: Key, ttl: Seconds) -> Steps[bool]:
        return self._change_ttl(key, "PUT", {"ringdove-ttl": duration(ttl)})

    def persist(self, key: Key) -> Steps[bool]:
        return self._change_ttl(key, "DELETE", {})

    def _change_ttl(self, key: Key, method: str, headers: dict[str, str]) -> Steps[bool]:
        call = Call(method, self.path("ttl", key_text(key)), self.reads_and_writes, headers, writes=True, expects=("not_found",))
        return bool((yield from self.in_turn(key, self.attempt(call, lambda response: response.status == 200))))

    @cached_property
    def reads_and_writes(self) -> str:
        """The query of a write for which the node reads first."""
        return self.writes + (f"&r={quote(str(self.options['level']), safe='')}" if "level" in self.options else "")


def _write(writer: str, written_at: str, expires_at: str | None) -> Write:
    return Write(writer, moment(written_at), moment(expires_at) if expires_at else None)


def _etag(entry: Entry[Any]) -> str:
    if entry._etag is None:
        raise Refused(f"the read of {entry.key} has no version, because it is a counter or lacks siblings", "invalid")
    return entry._etag


def _present[T](value: T, what: str) -> T:
    # A function that has changed its argument and returns nothing would otherwise replace the data with null.
    if value is None:
        raise TypeError(f"{what} must not give None, which stands for no value; `delete` removes a key")
    if inspect.iscoroutine(value):
        value.close()
        raise TypeError(f"{what} must not give a coroutine")
    return value
