"""A client for Ringdove that keeps concurrent writes, and fails over by itself."""

from ._asyncio import (
    AsyncBucket,
    AsyncClient,
    AsyncCounter,
    AsyncLease,
    AsyncMap,
    AsyncSet,
    AsyncSortedSet,
    connect_async,
)
from ._blocking import Bucket, Client, Counter, Lease, Map, Set, SortedSet, connect
from ._errors import Conflict, Error, Refused, Unavailable, UnknownOutcome
from ._values import (
    BYTES,
    JSON,
    Codec,
    ConnectOptions,
    Entry,
    Key,
    Options,
    Progress,
    Write,
)

__all__ = [
    "BYTES",
    "JSON",
    "AsyncBucket",
    "AsyncClient",
    "AsyncCounter",
    "AsyncLease",
    "AsyncMap",
    "AsyncSet",
    "AsyncSortedSet",
    "Bucket",
    "Client",
    "Codec",
    "Conflict",
    "ConnectOptions",
    "Counter",
    "Entry",
    "Error",
    "Key",
    "Lease",
    "Map",
    "Options",
    "Progress",
    "Refused",
    "Set",
    "SortedSet",
    "Unavailable",
    "UnknownOutcome",
    "Write",
    "connect",
    "connect_async",
]
