"""The types that a program passes to the client, and gets from it."""

import base64
import os
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, TypedDict

from . import _json

# The client returns keys as `str`. Bytes that are not UTF-8 become surrogates, as in `os.listdir`.
type Key = str | bytes
type Seconds = float | timedelta


class RequestOptions(TypedDict, total=False):
    """The options of a request. Those of a call override those of its bucket, and these the bucket's policy."""

    level: Literal["one", "quorum", "all"] | int | None  # For reads and writes.
    available: bool | None  # Go on with fewer replicas if too few can be reached.
    local: bool | None  # Count only the replicas in the zone of the node.
    strict: bool | None  # A write counts only replicas, and no nodes that keep a hint.
    retry_for: Seconds | None  # After this many seconds no further attempt begins.


class Options(RequestOptions, total=False):
    """Those options, and the TTL of what is written."""

    ttl: Seconds | None


class ConnectOptions(TypedDict, total=False):
    """The options of a client."""

    token: str | None  # An access token, or the text of its file. It turns TLS on.
    ca: str | os.PathLike[str] | ssl.SSLContext | None  # The output of `ringdove secret certificate`. It turns TLS on.
    name: str | None  # Stored with each value, for `ringdove explain`.
    timeout: Seconds | None  # How many seconds a node may take for one attempt. The default is 3.
    retry_for: Seconds | None  # The default for all requests but `watch` and `mirror`, which never give up: 30 seconds.
    discover: bool | None  # With False, the client uses only the endpoints that it was given.


def given(options: Mapping[str, object], known: frozenset[str]) -> dict[str, Any]:
    """The options that are not None."""
    if unknown := options.keys() - known:
        raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
    chosen = {name: value for name, value in options.items() if value is not None}
    for name, value in chosen.items():
        # The text "false", as from an environment variable, would turn a switch on.
        if name in ("available", "local", "strict", "discover") and not isinstance(value, int):
            raise TypeError(f"`{name}` is True or False, not {type(value).__name__}")
    return chosen


@dataclass(frozen=True)
class Codec[T]:
    """Converts between the values of a program and the bytes of a key."""

    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]


JSON: Codec[Any] = Codec(_json.encode, _json.decode)
# Unlike `bytes` alone, this refuses a number.
BYTES: Codec[bytes] = Codec(lambda value: value if type(value) is bytes else bytes(memoryview(value)), bytes)


@dataclass(frozen=True)
class Write:
    """Who has written a value, and when."""

    writer: str
    written_at: datetime
    expires_at: datetime | None


@dataclass(frozen=True)
class Entry[T]:
    """A key as one read has found it."""

    key: str
    siblings: list[T]  # The latest comes last. Empty if the key has no value.
    writes: list[Write]  # One for each sibling.
    short: bool  # The read was below its level, and may have missed writes.
    partial: bool  # No intact replica has answered, or some siblings did not fit into the answer.
    _context: str = field(repr=False)
    _omitted: int = field(repr=False)
    _etag: str | None = field(repr=False)
    _is_unanimous: bool = field(repr=False)  # All siblings have the same bytes.

    @property
    def writer(self) -> str | None:
        """The writer of the latest value."""
        return self.writes[-1].writer if self.writes else None

    @property
    def written_at(self) -> datetime | None:
        """The time of the latest value."""
        return self.writes[-1].written_at if self.writes else None

    @property
    def expires_at(self) -> datetime | None:
        """When the last value expires. None if one of them has no TTL."""
        times = [it.expires_at for it in self.writes if it.expires_at]
        return max(times) if times and len(times) == len(self.writes) else None


@dataclass(frozen=True)
class Progress:
    """What one step of a mirror has done."""

    changed: list[str]  # The keys that were set in the copy, or removed from it.
    cursor: str | None  # Save it together with the copy, and pass it to the next `mirror`.
    caught_up: bool  # The cluster has no further change for the copy at the moment.
    unreadable: list[str]  # Changed keys that the codec cannot decode, or that hold a collection. The copy lacks them.


def key_bytes(key: Key) -> bytes:
    """A key as the cluster has it."""
    if isinstance(key, str):
        return key.encode(errors="surrogateescape")
    if isinstance(key, bytes | bytearray | memoryview):
        return bytes(key)
    raise TypeError(f"a key is a str or bytes, not {type(key).__name__}")


def key_text(key: Key) -> str:
    """A key as the client returns it."""
    return key if type(key) is str and key.isascii() else key_bytes(key).decode(errors="surrogateescape")


def as_field(name: str, data: Key) -> dict[str, str]:
    """A field of a node's JSON, which is either text, or in base64 under another name."""
    if type(data) is str and data.isascii():
        return {name: data}
    return {f"{name}_base64": base64.b64encode(key_bytes(data)).decode()}


def bytes_in(document: dict[str, Any], name: str) -> bytes:
    """The bytes of such a field."""
    return document[name].encode() if name in document else base64.b64decode(document[f"{name}_base64"])


def text_in(document: dict[str, Any], name: str) -> str:
    """Such a field as the client returns a key."""
    return document.get(name) or key_text(bytes_in(document, name))


def seconds(time: Seconds) -> float:
    if isinstance(time, timedelta):
        return time.total_seconds()
    if isinstance(time, bool) or not isinstance(time, int | float):
        raise TypeError(f"a time is a number of seconds or a timedelta, not {type(time).__name__}")
    return time


def duration(time: Seconds) -> str:
    """A time as nodes read it."""
    return f"{max(1, round(seconds(time) * 1000)) if seconds(time) > 0 else 0}ms"


def moment(text: str) -> datetime:
    """A time as nodes write it. Those after the year 9999 have a sign."""
    return datetime.max.replace(tzinfo=UTC) if text.startswith("+") else datetime.fromisoformat(text)
