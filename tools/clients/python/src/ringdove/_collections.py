"""Counters, maps, sets and sorted sets, as steps without I/O.

Invariant: a change is not repeated once an attempt may have arrived, because the nodes cannot recognise a repeat.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, ClassVar

from ._cluster import Call, Steps
from ._operations import Operations
from ._streams import Pages, Stream, parameters
from ._values import Key, as_field, bytes_in, duration, key_text, text_in


def _number(text: str) -> int | float:
    return float(text) if any(it in text for it in ".eE") else int(text)


def _amount(number: float) -> str:
    """A number as text, which keeps all its digits and may be infinite."""
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"give an int or a float, not {type(number).__name__}")
    return str(number)


class _Members[Item]:
    """The members of a collection, page by page."""

    def __init__(self, pages: Pages, item: Callable[[dict[str, Any]], Item]) -> None:
        self._pages = pages
        self._item = item

    def step(self) -> Steps[list[Item] | None]:
        if (page := (yield from self._pages.next())) is None:
            return None
        self._pages.left -= len(page["members"])
        return list(map(self._item, page["members"]))


class _Typed[T]:
    FRONT: ClassVar[str]

    def __init__(self, bucket: Operations[T], key: Key) -> None:
        self._bucket = bucket
        self._key = key_text(key)
        self._path = bucket.path(self.FRONT, self._key)

    def _read(self, query: str = "") -> Steps[dict[str, Any] | None]:
        response = yield from self._bucket.send(Call("GET", self._path, self._bucket.reads + query, expects=("not_found",)))
        return None if response.status == 404 else response.json()

    def _change(self, op: str, **fields: object) -> Steps[Any]:
        bucket, body = self._bucket, json.dumps({"op": op} | fields).encode()
        headers = {"content-type": "application/json", "ringdove-writer": bucket.cluster.writer}
        if "ttl" in bucket.options:
            headers["ringdove-ttl"] = duration(bucket.options["ttl"])
        call = Call("POST", self._path, bucket.reads_and_writes, headers, body, writes=True, is_repeatable=False)
        return (yield from bucket.send(call)).json()

    def clear(self) -> Steps[None]:
        """Deletes the key. Concurrent changes stay."""
        bucket = self._bucket
        headers = {"ringdove-writer": bucket.cluster.writer}
        yield from bucket.send(Call("DELETE", bucket.path("kv", self._key), bucket.writes, headers, writes=True, is_repeatable=False))


class CounterSteps(_Typed[Any]):
    FRONT = "counter"

    def get(self) -> Steps[int | float]:
        """The sum, which is 0 for a key without a value."""
        found = yield from self._read()
        return _number(found["value"]) if found else 0

    def add(self, amount: float = 1) -> Steps[int | float]:
        """Adds an amount, which may be negative, and returns the sum."""
        return _number((yield from self._change("increment", by=_amount(amount)))["value"])


class _Collection[T](_Typed[T]):
    def count(self) -> Steps[int]:
        """The number of members."""
        page = yield from self._read("&limit=1")
        return int(page["count"]) if page else 0

    def remove(self, *names: Key) -> Steps[int]:
        """Removes members, and returns how many of them were there."""
        if not names:
            return 0
        return int((yield from self._change("remove", members=[as_field("name", it) for it in names]))["removed"])

    def _put(self, members: Iterable[dict[str, str]]) -> Steps[int]:
        listed = list(members)
        return int((yield from self._change("put", members=listed))["added"]) if listed else 0

    def _member(self, name: Key, query: str = "") -> Steps[dict[str, Any] | None]:
        return self._read(parameters(**as_field("name", name)) + query)

    def _list[Item](self, item: Callable[[dict[str, Any]], Item], query: str = "", limit: int | None = None) -> Stream[Item]:
        return _Members(Pages(self._bucket, self._path, self._bucket.reads + query, limit), item)


class MapSteps[T](_Collection[T]):
    FRONT = "map"

    def get(self, name: Key) -> Steps[T | None]:
        found = yield from self._member(name)
        return self._value(found) if found else None

    def put_many(self, values: Mapping[Any, T]) -> Steps[int]:
        return self._put(as_field("name", name) | as_field("value", self._bucket.encoded(it)) for name, it in values.items())

    def increment(self, name: Key, amount: float = 1) -> Steps[int | float]:
        """Adds an amount to the number in a field, and returns the sum."""
        return _number((yield from self._change("increment", by=_amount(amount), **as_field("name", name)))["value"])

    def items(self) -> Stream[tuple[str, T]]:
        return self._list(lambda it: (text_in(it, "name"), self._value(it)))

    def _value(self, member: dict[str, Any]) -> T:
        return self._bucket.decoded(self._key, bytes_in(member, "value"))


class SetSteps(_Collection[Any]):
    FRONT = "set"

    def add(self, *names: Key) -> Steps[int]:
        """Adds members, and returns how many of them are new."""
        return self._put(as_field("name", it) for it in names)

    def has(self, name: Key) -> Steps[bool]:
        """Whether this is a member."""
        return (yield from self._member(name)) is not None

    def members(self) -> Stream[str]:
        """The members, in no particular order."""
        return self._list(lambda it: text_in(it, "name"))


class SortedSetSteps(_Collection[Any]):
    FRONT = "sorted"

    def put(self, name: Key, score: float) -> Steps[int]:
        """Gives a member a score. Returns 1 if the member is new, and otherwise 0."""
        return self.put_many({name: score})

    def put_many(self, scores: Mapping[Any, float]) -> Steps[int]:
        """Gives members their scores, and returns how many of them are new."""
        return self._put(as_field("name", name) | {"score": _amount(it)} for name, it in scores.items())

    def increment(self, name: Key, amount: float = 1) -> Steps[float]:
        """Adds an amount to the score of a member, and returns the sum."""
        return float((yield from self._change("increment", by=_amount(amount), **as_field("name", name)))["score"])

    def score(self, name: Key) -> Steps[float | None]:
        """The score of a member, or None."""
        found = yield from self._member(name)
        return float(found["score"]) if found else None

    def rank(self, name: Key, *, reverse: bool = False) -> Steps[int | None]:
        """The number of members before this one, or None."""
        found = yield from self._member(name, "&reverse" * reverse)
        return int(found["rank"]) if found else None

    def items(
        self, *, min: float | None = None, max: float | None = None, reverse: bool = False, limit: int | None = None
    ) -> Stream[tuple[str, float]]:
        """The members with their scores, by score and then by name. The range includes both bounds."""
        query = parameters(min=None if min is None else _amount(min), max=None if max is None else _amount(max))
        return self._list(lambda it: (text_in(it, "name"), float(it["score"])), query + "&reverse" * reverse, limit)
