"""The types that a program passes to the client, and gets from it."""

import json
import os
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Literal, TypedDict

# The client returns keys as `str`. Bytes that are not UTF-8 become surrogates, as in `os.listdir`.
type Key = str | bytes


class Options(TypedDict, total=False):
    """The options of a request. Those of a call override those of its bucket, and these the bucket's policy."""

    level: Literal["one", "quorum", "all"] | int  # For reads and writes.
    available: bool  # Go on with fewer replicas if too few can be reached.
    local: bool  # Count only the replicas in the zone of the node.
    strict: bool  # A write counts only replicas, and no nodes that keep a hint.
    ttl: float | timedelta  # The written value expires after this many seconds.
    retry_for: float  # After this many seconds no further attempt begins.


class ConnectOptions(TypedDict, total=False):
    """The options of a client."""

    token: str  # An access token. It turns TLS on.
    ca: str | os.PathLike[str] | ssl.SSLContext  # The output of `ringdove secret certificate`. It turns TLS on.
    name: str  # Stored with each value, for `ringdove explain`.
    timeout: float  # How many seconds a node may take for one attempt. The default is 3.
    retry_for: float  # The default for all requests but `watch` and `mirror`, which never give up: 30 seconds.
    discover: bool  # With False, the client uses only the endpoints that it was given.


@dataclass(frozen=True)
class Codec[T]:
    """Converts between the values of a program and the bytes of a key."""

    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]


def _to_json(value: object) -> bytes:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


JSON: Codec[Any] = Codec(_to_json, json.loads)
# Unlike `bytes` alone, this refuses a number.
BYTES: Codec[bytes] = Codec(lambda value: bytes(memoryview(value)), bytes)


@dataclass(frozen=True)
class Entry[T]:
    """A key as one read has found it."""

    key: str
    siblings: list[T]  # Empty if the key has no value.
    short: bool  # The read was below its level, and may have missed writes.
    partial: bool  # No intact replica has answered, or some siblings did not fit into the answer.
    _context: str = field(repr=False)
    _omitted: int = field(repr=False)


@dataclass(frozen=True)
class Progress:
    """What one step of a mirror has done."""

    changed: list[str]  # The keys that were set in the copy, or removed from it.
    cursor: str | None  # Save it together with the copy, and pass it to the next `mirror`.
    caught_up: bool  # The cluster has no further change for the copy at the moment.
