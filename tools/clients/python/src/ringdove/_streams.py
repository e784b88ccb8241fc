"""Lists, watches and mirrors. Each has a `step` that returns its next items, or None at its end."""

import math
import time
from collections.abc import MutableMapping
from typing import Any, Protocol
from urllib.parse import quote

from ._batches import KEYS_PER_BATCH, Line, read_lines, values_in
from ._cluster import Call, Steps
from ._errors import Refused
from ._operations import Operations, UndecodableError
from ._values import Key, Progress, key_bytes, text_in

# How long a node holds a request while nothing changes. A frozen node is noticed only after that.
WAIT_SECONDS = 10.0
# How often a mirror tries again for what it could not list or read.
CATCH_UP_SECONDS = 2.0
KEYS_PER_PAGE = 1000


class Stream[T](Protocol):
    def step(self) -> Steps[list[T] | None]: ...


def _patient[T](bucket: Operations[T]) -> Operations[T]:
    return bucket if "retry_for" in bucket.options else bucket.using({"retry_for": math.inf})


def parameters(**values: Key | int | None) -> str:
    """A part of a query, without the values that are None."""
    texts = {name: str(it) if isinstance(it, int) else it for name, it in values.items() if it is not None}
    return "".join(f"&{name}={quote(key_bytes(it), safe='')}" for name, it in texts.items())


class Pages:
    """The pages of a list, up to a number of items. `left` must be lowered by those that are used."""

    def __init__(self, bucket: Operations[Any], path: str, query: str, limit: int | None) -> None:
        if limit is not None and limit < 0:
            raise ValueError("`limit` must not be negative")
        self.left = math.inf if limit is None else limit
        self._bucket = bucket
        self._path = path
        self._query = query
        self._after: str | None = ""

    def next(self, size: int = KEYS_PER_PAGE) -> Steps[dict[str, Any] | None]:
        if self._after is None or self.left <= 0:
            return None
        query = self._query + parameters(after=self._after, limit=int(min(size, self.left)))
        page: dict[str, Any] = (yield from self._bucket.send(Call("GET", self._path, query))).json()
        self._after = page["next"] or None
        return page


class Listing:
    """The keys with a prefix, in byte order."""

    def __init__(self, bucket: Operations[Any], prefix: Key, start: Key | None = None, limit: int | None = None) -> None:
        self.is_complete = True
        query = parameters(sorted="true", prefix=prefix, start=start) + bucket.lists
        self._pages = Pages(bucket, bucket.path("kv"), query, limit)

    def step(self) -> Steps[list[str] | None]:
        if (page := (yield from self._pages.next())) is None:
            return None
        self.is_complete &= page["complete"]
        self._pages.left -= len(page["keys"])
        return [text_in(line, "key") for line in page["keys"]]


class Items[T]:
    """The keys with a prefix and their values, in byte order. Collections are left out."""

    def __init__(self, bucket: Operations[T], prefix: Key, start: Key | None, limit: int | None) -> None:
        self._bucket = bucket
        query = parameters(sorted="true", values="true", prefix=prefix, start=start) + bucket.lists + bucket.reads.replace("&available=true", "")
        self._pages = Pages(bucket, bucket.path("kv"), query, limit)

    def step(self) -> Steps[list[tuple[str, T]] | None]:
        if (page := (yield from self._pages.next(KEYS_PER_BATCH))) is None:
            return None
        keys, reads = [text_in(line, "key") for line in page["keys"]], page["reads"]
        reads += yield from read_lines(self._bucket, keys[len(reads) :])
        kept = [at for at, line in enumerate(page["keys"]) if "data_types" not in line or "values" in reads[at]]
        found = yield from values_in(self._bucket, [keys[at] for at in kept], [reads[at] for at in kept])
        self._pages.left -= len(found)
        return list(found.items())


class Watch[T]:
    """The value of a key, and each later one."""

    def __init__(self, bucket: Operations[T], key: Key) -> None:
        self._bucket = _patient(bucket)
        self._key = key
        self._poll = self._bucket.reading(key, "application/json")
        self._poll.wait = WAIT_SECONDS

    def step(self) -> Steps[list[T | None] | None]:
        self._poll.tried.clear()
        response = yield from self._bucket.send(self._poll)
        # With the floor, a replica that lags does not answer with an older value.
        for theirs, ours in [(b"etag", "if-none-match"), (b"ringdove-floor", "ringdove-floor")]:
            if value := response.header(theirs):
                self._poll.headers[ours] = value
        return [] if response.status == 304 else [self._bucket.value(self._bucket.entry_in(self._key, response))]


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
        self._cursor = cursor
        self._must_list = cursor is None
        # The keys that have changed, and that no read at its full level has seen since.
        self._behind: set[str] = set()
        self._next_catch_up = 0.0
        self._feed = Call("GET", bucket.path("changes"))

    def step(self) -> Steps[list[Progress] | None]:
        self._feed.query = parameters(prefix=self._prefix, after=self._position)
        response = yield from self._bucket.send(self._feed)
        page = response.json()
        sees_all = not page["missing"] or page.get("complete", False)
        if sees_all:
            # Otherwise the node may be cut off from those that take the writes, and the next one is asked.
            self._feed.tried.clear()
        self._must_list |= page["reset"]
        due = {text_in(line, "key") for line in page["changes"]}
        if page["reset"] or time.monotonic() >= self._next_catch_up:
            due |= self._behind
            if self._must_list:
                due |= yield from self._list()
            self._next_catch_up = time.monotonic() + CATCH_UP_SECONDS
        keys = sorted(due)
        self._behind.update(keys)
        changed, unreadable = self._apply(keys, (yield from read_lines(self._bucket, keys)))
        self._position = page["next"]
        is_whole = not self._must_list and not self._behind
        self._feed.wait = WAIT_SECONDS if is_whole and sees_all else CATCH_UP_SECONDS
        if is_whole:
            self._cursor = self._subject + self._position
        return [Progress(changed, self._cursor, is_whole and sees_all and not page["more"], unreadable)]

    def _list(self) -> Steps[set[str]]:
        """All keys that the cluster or the copy has."""
        keys = {key for key in self._copy if key_bytes(key).startswith(self._prefix)}
        # Keys without a quorum must not hold up the others.
        listing = Listing(self._bucket.using({"available": True}), self._prefix)
        while (page := (yield from listing.step())) is not None:
            keys.update(page)
        self._must_list = not listing.is_complete
        return keys

    def _apply(self, keys: list[str], reads: list[Line]) -> tuple[list[str], list[str]]:
        """Brings the copy up to date. Returns the keys that were not, and those that cannot be read as values."""
        # A conflict must be raised before the copy changes, or the program would not be told of those changes.
        values: dict[str, T | None] = {}
        unreadable = []
        for key, read in zip(keys, reads, strict=True):
            error = read.get("error")
            if error and not error["retryable"] and error["code"] not in ("refused", "wrong_type"):
                raise Refused(f"{error['message']}; {error['hint']}", error["code"])
            try:
                if error and not error["retryable"]:
                    raise UndecodableError
                if read.get("source") == "owners":
                    values[key] = self._bucket.value(self._bucket.entry(key, read))
            except UndecodableError:
                values[key] = None
                unreadable.append(key)
        self._behind.difference_update(key for key, read in zip(keys, reads, strict=True) if key in values and not read.get("short"))
        changed = [key for key, value in values.items() if value != self._copy.get(key)]
        for key, value in values.items():
            if value is None:
                self._copy.pop(key, None)
            else:
                self._copy[key] = value
        return changed, unreadable
