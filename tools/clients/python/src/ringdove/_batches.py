"""Reads and writes of many keys in few requests.

Invariant: a batch only saves time. A key whose line fails gets a request of its own, with its retries and its error.
"""

import itertools
import json
import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ._cluster import Call, Steps
from ._errors import Error, Refused, Unavailable, UnknownOutcome
from ._operations import OVERTAKEN, Operations
from ._values import Key, as_field, duration, key_text

KEYS_PER_BATCH = 256
BYTES_PER_BATCH = 1 << 20

# The answer to a line. It is empty if the batch has ended before that line.
type Line = dict[str, Any]

_encode = json.JSONEncoder(separators=(",", ":")).encode


def _batch(bucket: Operations[Any], query: str, lines: Iterable[Line]) -> Call:
    body = "\n".join(map(_encode, lines)).encode()
    return Call("POST", bucket.path("kv"), query, {"content-type": "application/x-ndjson"}, body)


def _answers(body: bytes, count: int) -> list[Line]:
    answers: list[Line] = json.loads(b"[%s]" % body.strip().replace(b"\n", b","))
    return answers[:count] + [{}] * (count - len(answers))


def read_lines(bucket: Operations[Any], keys: Sequence[str]) -> Steps[list[Line]]:
    """The answers to reads of these keys."""
    answers = []
    for batch in itertools.batched(keys, KEYS_PER_BATCH, strict=False):
        response = yield from bucket.send(_batch(bucket, bucket.reads, ({"op": "get"} | as_field("key", it) for it in batch)))
        answers += _answers(response.body, len(batch))
    return answers


def values_in[T](bucket: Operations[T], keys: Sequence[str], reads: list[Line]) -> Steps[dict[str, T]]:
    """The values of those keys that have one."""
    found = {}
    for key, read in zip(keys, reads, strict=True):
        value: T | None
        if read.get("source") != "owners":
            value = yield from bucket.get(key)
        elif len(values := read["values"]) == 1 and not read["omitted"] and "value" in values[0]:
            value = bucket.decoded(key, values[0]["value"].encode())
        else:
            value = bucket.value(bucket.entry(key, read))
        if value is not None:
            found[key] = value
    return found


def get_many[T](bucket: Operations[T], keys: Iterable[Key]) -> Steps[dict[str, T]]:
    if isinstance(keys, str | bytes):
        raise TypeError("give several keys, or use `get` for one")
    names = list(map(key_text, keys))
    return (yield from values_in(bucket, names, (yield from read_lines(bucket, names))))


class PutMany[T]:
    """The writes of one `put_many`, which can go on after a failure."""

    def __init__(self, bucket: Operations[T], values: Mapping[Any, T] | Iterable[tuple[Key, T]]) -> None:
        self._bucket = bucket
        pairs = list(values.items() if isinstance(values, Mapping) else values)
        if not all(isinstance(it, tuple | list) for it in pairs):
            raise TypeError("give a dictionary, or pairs of key and value")
        self._unread = deque({key_text(key): bucket.encoded(value) for key, value in pairs}.items())
        # The keys that need requests of their own, each with the write that a batch has attempted.
        self._single: deque[tuple[str, bytes, Call | None]] = deque()
        self._may_have_written = False

    def run(self) -> Steps[None]:
        try:
            while self._single or self._unread:
                yield from self._put_single() if self._single else self._put_batch()
        except (Unavailable, UnknownOutcome) as error:
            self._may_have_written |= isinstance(error, UnknownOutcome)
            if not self._may_have_written:
                raise
            unknown = UnknownOutcome(f"only some of the keys may have been written: {error}", error.code)
            unknown._repeat = lambda: self._bucket.run(self.run())
            raise unknown from error
        except Refused as error:
            error.add_note("put_many is not atomic, so other keys may have been written")
            raise

    def _put_batch(self) -> Steps[None]:
        bucket, first = self._bucket, list(itertools.islice(self._unread, KEYS_PER_BATCH))
        sizes = itertools.accumulate(len(body) for _, body in first)
        batch = first[: max(1, sum(size <= BYTES_PER_BATCH for size in sizes))]
        reads = yield from read_lines(bucket, [key for key, _ in batch])
        writes, lines = [], []
        for read in reads:
            key, body = self._unread.popleft()
            if read.get("source") != "owners" or read["omitted"] or not read["context"]:
                self._single.append((key, body, None))
                continue
            write = bucket.writing(key, body, read["context"])
            writes.append((key, body, write))
            line = {"op": "put", "context": read["context"], "idempotency_key": write.headers["idempotency-key"], "idempotency_age_ms": 0}
            lines.append(line | as_field("key", key) | as_field("value", body))
        if not lines:
            return
        call, sent_at = _batch(bucket, bucket.writes, lines), time.monotonic()
        call.writes, call.is_repeatable, call.headers["ringdove-writer"] = True, False, bucket.cluster.writer
        if "ttl" in bucket.options:
            call.headers["ringdove-ttl"] = duration(bucket.options["ttl"])
        try:
            answers = _answers((yield from bucket.cluster.send(call, 0)).body, len(lines))
        except Error as error:
            answers = [{"error": {"partly_written": isinstance(error, UnknownOutcome)}}] * len(lines)
        for (key, body, write), answer in zip(writes, answers, strict=True):
            has_failed = "error" in answer and not answer["error"]["partly_written"]
            self._may_have_written |= not has_failed
            if answer.get("outcome") != "ok":
                write.in_doubt_since = None if has_failed else sent_at
                self._single.append((key, body, write))

    def _put_single(self) -> Steps[None]:
        key, body, write = self._single[0]
        try:
            yield from self._bucket.attempt(write) if write else self._bucket.overwrite(key, body)
        except Refused as error:
            if error.code != OVERTAKEN or write is None:
                raise
            self._single[0] = key, body, None
        else:
            self._may_have_written = True
            self._single.popleft()
