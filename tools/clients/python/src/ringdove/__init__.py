"""A client for Ringdove that keeps concurrent writes, and fails over by itself."""

from ._asyncio import AsyncBucket, AsyncClient, connect_async
from ._blocking import Bucket, Client, connect
from ._errors import Conflict, Error, Refused, Unavailable, UnknownOutcome
from ._values import BYTES, JSON, Codec, ConnectOptions, Entry, Key, Options, Progress

__all__ = [
    "BYTES",
    "JSON",
    "AsyncBucket",
    "AsyncClient",
    "Bucket",
    "Client",
    "Codec",
    "Conflict",
    "ConnectOptions",
    "Entry",
    "Error",
    "Key",
    "Options",
    "Progress",
    "Refused",
    "Unavailable",
    "UnknownOutcome",
    "connect",
    "connect_async",
]
