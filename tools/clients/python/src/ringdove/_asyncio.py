"""The asyncio client. It has the methods of the blocking one. Tasks may share it, also those of several loops."""

import asyncio
import functools
import math
from collections.abc import (
    AsyncGenerator,
    Callable,
    Coroutine,
    Iterable,
    Mapping,
    MutableMapping,
)
from typing import Any, Concatenate, Self, Unpack

from ._async_wire import AsyncConnections
from ._batches import PutMany, get_many
from ._cluster import REQUESTS_IN_FLIGHT, Attempt, Cluster, Queue, Steps, Turn
from ._collections import CounterSteps, MapSteps, SetSteps, SortedSetSteps
from ._leases import LeaseSteps
from ._operations import Operations
from ._streams import Items, Listing, Mirror, Stream, Watch
from ._values import (
    JSON,
    Codec,
    ConnectOptions,
    Entry,
    Key,
    Options,
    Progress,
    RequestOptions,
    Seconds,
)


async def connect_async(endpoints: str | Iterable[str], **options: Unpack[ConnectOptions]) -> AsyncClient:
    """Connects to the cluster of the first endpoint that answers. An endpoint is `HOST:PORT` or a URL."""
    client = AsyncClient(Cluster(endpoints, options))
    try:
        await client._run(client._cluster.connect())
    except BaseException:
        await client.close()
        raise
    return client


class _OnLoop:
    """The parts of a client that work on only one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.connections = AsyncConnections(loop, cluster.tls)
        self.places = asyncio.Semaphore(REQUESTS_IN_FLIGHT)
        self.queues: dict[tuple[str, str], Queue[asyncio.Lock]] = {}
        self.lifetime = self._close_at_the_end()

    async def _close_at_the_end(self) -> AsyncGenerator[None]:
        # `asyncio.run` closes the generators that have begun. That is its only notice that the loop ends.
        try:
            yield
        finally:
            self.connections.close()


class AsyncClient:
    """The connections to one cluster, from `connect_async`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._loops: dict[asyncio.AbstractEventLoop, _OnLoop] = {}
        # To close these would take their sockets out of the selector that a forked process shares with its parent.
        self._inherited: list[_OnLoop] = []

    def bucket[T](
        self, name: str, *, merge: Callable[[list[T]], T] | None = None, codec: Codec[T] | None = None, **options: Unpack[Options]
    ) -> AsyncBucket[T]:
        """A bucket, which need not exist. `merge` makes one value of concurrent ones, of which the latest comes last."""
        return AsyncBucket(self, Operations(self._cluster, self._run, name, codec or JSON, merge, {}).using(options))

    async def close(self) -> None:
        """Closes the connections. Further calls are refused, and a watch ends so within ten seconds."""
        self._cluster.is_closed = True
        if here := self._loops.pop(asyncio.get_running_loop(), None):
            await here.lifetime.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run[T](self, steps: Steps[T], result: object = None) -> T:
        """Runs steps to their end. `result` is that of the step at which they stand."""
        if self._cluster.has_forked():
            self._inherited += self._loops.values()
            self._loops = {}
        loop = asyncio.get_running_loop()
        here = self._loops.get(loop) or await self._enter(loop)
        while True:
            try:
                step = steps.send(result)
            except StopIteration as end:
                value: T = end.value
                return value
            if isinstance(step, Turn):
                return await self._run_in_turn(here, step.key, steps)
            if not isinstance(step, Attempt):
                await asyncio.sleep(step)
            elif step.call.wait:
                result = await here.connections.exchange(step.start())
            else:
                async with here.places:
                    result = await here.connections.exchange(step.start())

    async def _enter(self, loop: asyncio.AbstractEventLoop) -> _OnLoop:
        for ended in [it for it in list(self._loops) if it.is_closed()]:
            self._loops.pop(ended, None)
        here = self._loops[loop] = _OnLoop(loop, self._cluster)
        await anext(here.lifetime)
        return here

    async def _run_in_turn[T](self, here: _OnLoop, key: tuple[str, str], steps: Steps[T]) -> T:
        line = here.queues.setdefault(key, Queue(asyncio.Lock()))
        line.length += 1
        try:
            async with line.lock:
                return await self._run(steps, line)
        finally:
            line.length -= 1
            if not line.length:
                del here.queues[key]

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
        """The value of a key, or None. Siblings that differ are merged, or else raise `Conflict`."""
        return await self._client._run(self._using(options).get(key))

    async def get_many(self, keys: Iterable[Key], **options: Unpack[Options]) -> dict[str, T]:
        """Like `get`, in few requests. Keys without a value are left out."""
        return await self._client._run(get_many(self._using(options), keys))

    async def update(self, key: Key, change: Callable[[T | None], T], **options: Unpack[Options]) -> T:
        """Writes and returns what `change` makes of the value, and keeps its TTL. Only in a serial bucket may `change` run again."""
        return await self._client._run(self._using(options).update(key, change))

    async def put(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Replaces all values that the key has now. Concurrent writes stay as siblings."""
        await self._client._run(self._using(options).put(key, value))

    async def put_many(self, values: Mapping[Any, T] | Iterable[tuple[Key, T]], **options: Unpack[Options]) -> None:
        """Like `put` for each key, in few requests. It is not atomic."""
        await self._client._run(PutMany(self._using(options), values).run())

    async def add(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Writes a sibling, without reading or replacing anything."""
        await self._client._run(self._using(options).add(key, value))

    async def delete(self, key: Key, **options: Unpack[Options]) -> None:
        """Removes all values that the key has now. Concurrent writes stay."""
        await self._client._run(self._using(options).delete(key))

    async def read(self, key: Key, **options: Unpack[Options]) -> Entry[T]:
        """The siblings of a key without a merge, with their writers and times."""
        return await self._client._run(self._using(options).read(key))

    async def replace(self, entry: Entry[T], value: T, **options: Unpack[Options]) -> None:
        """Replaces exactly the siblings that `read` has found, and keeps their TTL."""
        await self._client._run(self._using(options).replace(entry, value))

    async def put_if_absent(self, key: Key, value: T, **options: Unpack[Options]) -> bool:
        """Writes only if the key has no value. Of several clients that race, one gets True."""
        return await self._client._run(self._using(options).put_if_absent(key, value))

    async def put_if_unchanged(self, entry: Entry[T], value: T, **options: Unpack[Options]) -> bool:
        """Writes only if the key is as `read` has found it, and keeps its TTL."""
        return await self._client._run(self._using(options).put_if_unchanged(entry, value))

    async def delete_if_unchanged(self, entry: Entry[T], **options: Unpack[Options]) -> bool:
        """Deletes only if the key is as `read` has found it."""
        return await self._client._run(self._using(options).delete_if_unchanged(entry))

    async def expire(self, key: Key, ttl: Seconds, **options: Unpack[RequestOptions]) -> bool:
        """Gives a key a new TTL. False if it has no value: this never brings a deleted one back."""
        return await self._client._run(self._using(options).expire(key, ttl))

    async def persist(self, key: Key, **options: Unpack[Options]) -> bool:
        """Removes the TTL of a key. False if it has no value."""
        return await self._client._run(self._using(options).persist(key))

    def keys(self, prefix: Key = "", *, start: Key | None = None, limit: int | None = None, **options: Unpack[Options]) -> AsyncGenerator[str]:
        """The keys with a prefix, in byte order, from `start` on. Only with `available` may the list lack some."""
        return self._client._iterate(Listing(self._using(options), prefix, start, limit))

    def items(
        self, prefix: Key = "", *, start: Key | None = None, limit: int | None = None, **options: Unpack[Options]
    ) -> AsyncGenerator[tuple[str, T]]:
        """Like `keys`, with the value of each."""
        return self._client._iterate(Items(self._using(options), prefix, start, limit))

    def watch(self, key: Key, **options: Unpack[Options]) -> AsyncGenerator[T | None]:
        """The value of a key, and then each new one. Values in between may be skipped, but never the last."""
        return self._client._iterate(Watch(self._using(options), key))

    def mirror(
        self, copy: MutableMapping[str, T], prefix: Key = "", cursor: str | None = None, **options: Unpack[Options]
    ) -> AsyncGenerator[Progress]:
        """Keeps `copy` equal to the keys with a prefix, for as long as the result is iterated."""
        return self._client._iterate(Mirror(self._using(options), copy, prefix, cursor))

    def counter(self, key: Key, **options: Unpack[Options]) -> AsyncCounter:
        """The counter under a key."""
        return AsyncCounter(self._client, CounterSteps(self._using(options), key))

    def map(self, key: Key, **options: Unpack[Options]) -> AsyncMap[T]:
        """The map under a key. Its values have the bucket's codec."""
        return AsyncMap(self._client, MapSteps(self._using(options), key))

    def set(self, key: Key, **options: Unpack[Options]) -> AsyncSet:
        """The set under a key."""
        return AsyncSet(self._client, SetSteps(self._using(options), key))

    def sorted_set(self, key: Key, **options: Unpack[Options]) -> AsyncSortedSet:
        """The sorted set under a key."""
        return AsyncSortedSet(self._client, SortedSetSteps(self._using(options), key))

    def lease(self, key: Key, ttl: Seconds) -> AsyncLease:
        """The lease under a key, which is not acquired yet."""
        return AsyncLease(self._client, LeaseSteps(self._using({}), key, ttl))


class _Handle[S]:
    def __init__(self, client: AsyncClient, steps: S) -> None:
        self._client = client
        self._steps = steps


def _call[S, **P, R](method: Callable[Concatenate[S, P], Steps[R]]) -> Callable[Concatenate[_Handle[Any], P], Coroutine[Any, Any, R]]:
    """The method of a handle that runs these steps."""

    async def run(handle: _Handle[S], /, *args: P.args, **keywords: P.kwargs) -> R:
        return await handle._client._run(method(handle._steps, *args, **keywords))

    return functools.update_wrapper(run, method)


def _stream[S, **P, R](method: Callable[Concatenate[S, P], Stream[R]]) -> Callable[Concatenate[_Handle[Any], P], AsyncGenerator[R]]:
    """The method of a handle that iterates over this stream."""

    def iterate(handle: _Handle[S], /, *args: P.args, **keywords: P.kwargs) -> AsyncGenerator[R]:
        return handle._client._iterate(method(handle._steps, *args, **keywords))

    return functools.update_wrapper(iterate, method)


class AsyncCounter(_Handle[CounterSteps]):
    """A number to which concurrent clients add, from `AsyncBucket.counter`."""

    get = _call(CounterSteps.get)
    add = _call(CounterSteps.add)
    clear = _call(CounterSteps.clear)


class AsyncMap[T](_Handle[MapSteps[T]]):
    """Fields that change independently, from `AsyncBucket.map`."""

    increment = _call(MapSteps[Any].increment)
    remove = _call(MapSteps[Any].remove)
    count = _call(MapSteps[Any].count)
    clear = _call(MapSteps[Any].clear)

    async def get(self, name: Key) -> T | None:
        """The value of a field, or None."""
        return await self._client._run(self._steps.get(name))

    async def put(self, name: Key, value: T) -> int:
        """Sets a field. Returns 1 if it is new, and otherwise 0."""
        return await self.put_many({name: value})

    async def put_many(self, values: Mapping[Any, T]) -> int:
        """Sets fields, and returns how many of them are new."""
        return await self._client._run(self._steps.put_many(values))

    def items(self) -> AsyncGenerator[tuple[str, T]]:
        """The fields with their values, in no particular order."""
        return self._client._iterate(self._steps.items())


class AsyncSet(_Handle[SetSteps]):
    """Distinct names, from `AsyncBucket.set`."""

    add = _call(SetSteps.add)
    has = _call(SetSteps.has)
    remove = _call(SetSteps.remove)
    count = _call(SetSteps.count)
    clear = _call(SetSteps.clear)
    members = _stream(SetSteps.members)


class AsyncSortedSet(_Handle[SortedSetSteps]):
    """Names in the order of their scores, from `AsyncBucket.sorted_set`."""

    put = _call(SortedSetSteps.put)
    put_many = _call(SortedSetSteps.put_many)
    increment = _call(SortedSetSteps.increment)
    score = _call(SortedSetSteps.score)
    rank = _call(SortedSetSteps.rank)
    remove = _call(SortedSetSteps.remove)
    count = _call(SortedSetSteps.count)
    clear = _call(SortedSetSteps.clear)
    items = _stream(SortedSetSteps.items)


class AsyncLease(_Handle[LeaseSteps]):
    """A lock that ends unless it is renewed, from `AsyncBucket.lease`. `async with` waits for it, renews it, and releases it."""

    acquire = _call(LeaseSteps.acquire)
    renew = _call(LeaseSteps.renew)
    release = _call(LeaseSteps.release)

    @property
    def fence(self) -> int | None:
        """The fencing number, which is higher than that of every earlier holder."""
        return self._steps.fence

    @property
    def is_held(self) -> bool:
        """Whether the lease is certainly still this one's."""
        return self._steps.is_held()

    async def __aenter__(self) -> Self:
        await self.acquire(math.inf)
        self._keeper = asyncio.create_task(self._keep())
        return self

    async def _keep(self) -> None:
        await asyncio.sleep(self._steps.renewal_pause)
        while await self._client._run(self._steps.keep()):
            await asyncio.sleep(self._steps.renewal_pause)

    async def __aexit__(self, failure: object, *_: object) -> None:
        self._keeper.cancel()
        await self._client._run(self._steps.leave(failure is not None))
