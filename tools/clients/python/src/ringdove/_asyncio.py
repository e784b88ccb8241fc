"""The asyncio client. It has the methods of the blocking one, and tasks may share it."""

import asyncio
import os
from collections.abc import AsyncGenerator, Callable, Iterable, MutableMapping
from typing import Any, Self, Unpack

import httpx2

from ._cluster import Cluster, Steps
from ._operations import Operations
from ._streams import Listing, Mirror, Stream, Watch
from ._values import JSON, Codec, ConnectOptions, Entry, Key, Options, Progress

# Further requests wait before their timeouts begin.
REQUESTS_IN_FLIGHT = 32


async def connect_async(endpoints: str | Iterable[str], **options: Unpack[ConnectOptions]) -> AsyncClient:
    """Connects to the cluster of the first endpoint that answers. An endpoint is `HOST:PORT` or a URL."""
    client = AsyncClient(Cluster(endpoints, options))
    try:
        await client._run(client._cluster.connect())
    except BaseException:
        await client.close()
        raise
    return client


class AsyncClient:
    """The connections to one cluster, from `connect_async`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._open()

    def _open(self) -> None:
        self._process = os.getpid()
        # A request takes the HTTP library longer with each connection in its pool, so idle ones have their own.
        self._http = httpx2.AsyncClient(**self._cluster.http_options())
        self._waiting = httpx2.AsyncClient(**self._cluster.http_options())
        self._in_flight = asyncio.Semaphore(REQUESTS_IN_FLIGHT)

    def bucket[T](
        self, name: str, *, merge: Callable[[list[T]], T] | None = None, codec: Codec[T] = JSON, **options: Unpack[Options]
    ) -> AsyncBucket[T]:
        """A bucket, which need not exist. `merge` makes one value of concurrent ones, in whatever order they come."""
        return AsyncBucket(self, Operations(self._cluster, self._run, name, codec, merge, {}).using(options))

    async def close(self) -> None:
        """Closes the connections."""
        await self._http.aclose()
        await self._waiting.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run[T](self, steps: Steps[T]) -> T:
        if self._process != os.getpid():
            # After a fork, several processes would read each other's answers from the same connections.
            self._open()
        answer: Any = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                result: T = end.value
                return result
            if not isinstance(step, httpx2.Request):
                await asyncio.sleep(step)
                continue
            try:
                if "wait" in step.url.params:
                    answer = await self._waiting.send(step)
                else:
                    async with self._in_flight:
                        answer = await self._http.send(step)
            except httpx2.RequestError as error:
                answer = error

    async def _iterate[T](self, stream: Stream[T]) -> AsyncGenerator[T]:
        while (items := await self._run(stream.step())) is not None:
            for item in items:
                yield item


class AsyncBucket[T]:
    """The keys of one bucket, from `AsyncClient.bucket`."""

    def __init__(self, client: AsyncClient, operations: Operations[T]) -> None:
        self._client = client
        self._using = operations.using

    async def get(self, key: Key, **options: Unpack[Options]) -> T | None:
        """The value of a key, or None. Siblings are merged, or else raise `Conflict`."""
        return await self._client._run(self._using(options).get(key))

    async def get_many(self, keys: Iterable[Key], **options: Unpack[Options]) -> dict[str, T]:
        """Like `get`, in few requests. Keys without a value are left out."""
        return await self._client._run(self._using(options).get_many(keys))

    async def update(self, key: Key, change: Callable[[T | None], T], **options: Unpack[Options]) -> T:
        """Writes and returns what `change` makes of the value. It runs once, and concurrent writes stay as siblings."""
        return await self._client._run(self._using(options).update(key, change))

    async def put(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Replaces all values that the key has now. Concurrent writes stay as siblings."""
        await self._client._run(self._using(options).put(key, value))

    async def add(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Writes a sibling, without reading or replacing anything."""
        await self._client._run(self._using(options).add(key, value))

    async def delete(self, key: Key, **options: Unpack[Options]) -> None:
        """Removes all values that the key has now. Concurrent writes stay."""
        await self._client._run(self._using(options).delete(key))

    async def read(self, key: Key, **options: Unpack[Options]) -> Entry[T]:
        """The siblings of a key without a merge, for a later `replace`."""
        return await self._client._run(self._using(options).read(key))

    async def replace(self, entry: Entry[T], value: T, **options: Unpack[Options]) -> None:
        """Replaces exactly the siblings that `read` has found."""
        await self._client._run(self._using(options).replace(entry, value))

    def keys(self, prefix: Key = "", **options: Unpack[Options]) -> AsyncGenerator[str]:
        """The keys with a prefix, in byte order. Only with `available` may the list lack some."""
        return self._client._iterate(Listing(self._using(options), prefix))

    def watch(self, key: Key, **options: Unpack[Options]) -> AsyncGenerator[T | None]:
        """The value of a key, and then each new one. Values in between may be skipped, but never the last."""
        return self._client._iterate(Watch(self._using(options), key))

    def mirror(
        self, copy: MutableMapping[str, T], prefix: Key = "", cursor: str | None = None, **options: Unpack[Options]
    ) -> AsyncGenerator[Progress]:
        """Keeps `copy` equal to the keys with a prefix, for as long as the result is iterated."""
        return self._client._iterate(Mirror(self._using(options), copy, prefix, cursor))
