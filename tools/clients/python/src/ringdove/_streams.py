"""Lists, watches and mirrors. Each has a `step` that returns its next items, or None at its end."""

import math
import time
from collections.abc import MutableMapping
from typing import Any, Protocol

from ._cluster import Call, Steps
from ._errors import Refused
from ._operations import Operations, bytes_in, key_bytes, key_text
from ._values import Key, Progress

# How long a node holds a request while nothing changes. A frozen node is noticed only after that.
WAIT_SECONDS = 10.0
# How often a mirror tries again for what it could not list or read.
CATCH_UP_SECONDS = 2.0


class Stream[T](Protocol):
    def step(self) -> Steps[list[T] | None]: ...


def _patient[T](bucket: Operations[T]) -> Operations[T]:
    return bucket if "retry_for" in bucket.options else bucket.using({"retry_for": math.inf})


def _keys_in(lines: list[dict[str, Any]]) -> list[str]:
    return [key_text(bytes_in(line, "key")) for line in lines]


class Listing:
    """The keys with a prefix, in byte order."""

    def __init__(self, bucket: Operations[Any], prefix: Key) -> None:
        self.is_complete = True
        self._bucket = bucket
        self._prefix = key_bytes(prefix)
        self._after: str | None = ""

    def step(self) -> Steps[list[str] | None]:
        if self._after is None:
            return None
        query: dict[str, str | bytes] = {"sorted": "true", "prefix": self._prefix, "after": self._after}
        if self._bucket.options.get("available"):
            query["available"] = "true"
        page = (yield from self._bucket.send(Call("GET", self._bucket.path("kv"), query))).json()
        self.is_complete &= page["complete"]
        self._after = page["next"] or None
        return _keys_in(page["keys"])


class Watch[T]:
    """The value of a key, and each later one."""

    def __init__(self, bucket: Operations[T], key: Key) -> None:
        self._bucket = _patient(bucket)
        self._key = key
        self._poll = self._bucket.reading(key)
        self._poll.wait = WAIT_SECONDS

    def step(self) -> Steps[list[T | None] | None]:
        response = yield from self._bucket.send(self._poll)
        # With the floor, a replica that lags does not answer with an older value.
        for theirs, ours in [("etag", "if-none-match"), ("ringdove-floor", "ringdove-floor")]:
            if theirs in response.headers:
                self._poll.headers[ours] = response.headers[theirs]
        if response.status_code == 304:
            return []
        return [self._bucket.value(self._bucket.entry(self._key, response.json()))]


class Mirror[T]:
    """Keeps a mapping equal to the keys with a prefix.

    Invariant: the cursor that the program sees never passes a change that the copy lacks. A key is removed
    from the copy only because a read has found no value, and never because a list lacks it.
    """

    def __init__(self, bucket: Operations[T], copy: MutableMapping[str, T], prefix: Key, cursor: str | None) -> None:
        # The feed reports a change once a quorum read finds it. A weaker read could miss it for good.
        self._bucket = _patient(bucket).using({"level": "quorum", "local": False})
        self._copy = copy
        self._prefix = key_bytes(prefix)
        # The feed would accept a cursor for other keys, and the copy would never get the existing ones.
        self._subject = f"{bucket.bucket}/{self._prefix.hex()}/"
        if cursor is not None and not cursor.startswith(self._subject):
            raise Refused("the cursor is not from a mirror of this bucket and prefix", "invalid")
        self._position = (cursor or "").removeprefix(self._subject)
        self._last = Progress([], cursor, False)
        self._must_list = cursor is None
        # The keys that have changed, and that no read at its full level has seen since.
        self._behind: set[str] = set()
        self._next_catch_up = 0.0
        self._wait = 0.0

    def step(self) -> Steps[list[Progress] | None]:
        query: dict[str, str | bytes] = {"prefix": self._prefix, "after": self._position}
        page = (yield from self._bucket.send(Call("GET", self._bucket.path("changes"), query, wait=self._wait))).json()
        if len(page["missing"]) >= 2:
            # The node may be cut off from those that take the writes.
            self._bucket.cluster.move_on()
        self._must_list |= page["reset"]
        due = set(_keys_in(page["changes"]))
        if page["reset"] or time.monotonic() >= self._next_catch_up:
            due |= self._behind
            if self._must_list:
                due |= yield from self._list()
            self._next_catch_up = time.monotonic() + CATCH_UP_SECONDS
        changed = yield from self._fetch(sorted(due))
        self._position = page["next"]
        is_whole = not self._must_list and not self._behind
        self._wait = WAIT_SECONDS if is_whole else CATCH_UP_SECONDS
        # Fewer than two missing members hide no write that has met a quorum of three.
        caught_up = is_whole and not page["more"] and len(page["missing"]) < 2
        self._last = Progress(changed, self._subject + self._position if is_whole else self._last.cursor, caught_up)
        return [self._last]

    def _list(self) -> Steps[set[str]]:
        """All keys that the cluster or the copy has."""
        keys = {key for key in self._copy if key_bytes(key).startswith(self._prefix)}
        # Keys without a quorum must not hold up the others.
        listing = Listing(self._bucket.using({"available": True}), self._prefix)
        while (page := (yield from listing.step())) is not None:
            keys.update(page)
        self._must_list = not listing.is_complete
        return keys

    def _fetch(self, keys: list[str]) -> Steps[list[str]]:
        """Brings these keys of the copy up to date, and returns those that were not."""
        self._behind.update(keys)
        entries = yield from self._bucket.read_many(keys, skips_unavailable=True)
        # A conflict must be raised before the copy changes, or the program would not be told of those changes.
        values = [self._bucket.value(entry) for entry in entries]
        changed = []
        for entry, value in zip(entries, values, strict=True):
            if not entry.short and not entry.partial:
                self._behind.discard(entry.key)
            if entry.partial:
                continue
            if value != self._copy.get(entry.key):
                changed.append(entry.key)
            if value is None:
                self._copy.pop(entry.key, None)
            else:
                self._copy[entry.key] = value
        return changed
