"""The blocking client. Threads may share it, and it survives a fork."""

import functools
import math
import queue
import threading
import time
from collections.abc import Callable, Generator, Iterable, Mapping, MutableMapping
from typing import Any, Concatenate, Self, Unpack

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
from ._wire import Answer, Connections


def connect(endpoints: str | Iterable[str], **options: Unpack[ConnectOptions]) -> Client:
    """Connects to the cluster of the first endpoint that answers. An endpoint is `HOST:PORT` or a URL."""
    client = Client(Cluster(endpoints, options))
    try:
        client._run(client._cluster.connect())
    except BaseException:
        client.close()
        raise
    return client


class Client:
    """The connections to one cluster, from `connect`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._open()

    def _open(self) -> None:
        self._connections = Connections(self._cluster.tls)
        # This is a semaphore, and costs a tenth of that in `threading`.
        self._places: queue.SimpleQueue[None] = queue.SimpleQueue()
        for _ in range(REQUESTS_IN_FLIGHT):
            self._places.put(None)
        self._queues: dict[tuple[str, str], Queue[threading.RLock]] = {}
        self._queues_lock = threading.Lock()

    def bucket[T](
        self, name: str, *, merge: Callable[[list[T]], T] | None = None, codec: Codec[T] | None = None, **options: Unpack[Options]
    ) -> Bucket[T]:
        """A bucket, which need not exist. `merge` makes one value of concurrent ones, of which the latest comes last."""
        return Bucket(self, Operations(self._cluster, self._run, name, codec or JSON, merge, {}).using(options))

    def close(self) -> None:
        """Closes the connections. Further calls are refused, and a watch ends so within ten seconds."""
        self._cluster.is_closed = True
        self._connections.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run[T](self, steps: Steps[T], result: object = None) -> T:
        """Runs steps to their end. `result` is that of the step at which they stand."""
        if self._cluster.has_forked():
            self._open()
        while True:
            try:
                step = steps.send(result)
            except StopIteration as end:
                value: T = end.value
                return value
            if isinstance(step, Attempt):
                result = self._attempt(step)
            elif isinstance(step, Turn):
                return self._run_in_turn(step.key, steps)
            else:
                time.sleep(step)

    def _attempt(self, attempt: Attempt) -> Answer:
        if attempt.call.wait:
            return self._connections.exchange(attempt.start())
        self._places.get()
        try:
            return self._connections.exchange(attempt.start())
        finally:
            self._places.put(None)

    def _run_in_turn[T](self, key: tuple[str, str], steps: Steps[T]) -> T:
        with self._queues_lock:
            # The function of an update may write its own key, so the lock is reentrant.
            line = self._queues.setdefault(key, Queue(threading.RLock()))
            line.length += 1
        try:
            with line.lock:
                return self._run(steps, line)
        finally:
            with self._queues_lock:
                line.length -= 1
                if not line.length:
                    self._queues.pop(key, None)

    def _iterate[T](self, stream: Stream[T]) -> Generator[T]:
        while (items := self._run(stream.step())) is not None:
            yield from items


class Bucket[T]:
    """The keys of one bucket, from `Client.bucket`."""

    def __init__(self, client: Client, operations: Operations[T]) -> None:
        self._client = client
        self._using = operations.using

    def get(self, key: Key, **options: Unpack[Options]) -> T | None:
        """The value of a key, or None. Siblings that differ are merged, or else raise `Conflict`."""
        return self._client._run(self._using(options).get(key))

    def get_many(self, keys: Iterable[Key], **options: Unpack[Options]) -> dict[str, T]:
        """Like `get`, in few requests. Keys without a value are left out."""
        return self._client._run(get_many(self._using(options), keys))

    def update(self, key: Key, change: Callable[[T | None], T], **options: Unpack[Options]) -> T:
        """Writes and returns what `change` makes of the value, and keeps its TTL. Only in a serial bucket may `change` run again."""
        return self._client._run(self._using(options).update(key, change))

    def put(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Replaces all values that the key has now. Concurrent writes stay as siblings."""
        self._client._run(self._using(options).put(key, value))

    def put_many(self, values: Mapping[Any, T] | Iterable[tuple[Key, T]], **options: Unpack[Options]) -> None:
        """Like `put` for each key, in few requests. It is not atomic."""
        self._client._run(PutMany(self._using(options), values).run())

    def add(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Writes a sibling, without reading or replacing anything."""
        self._client._run(self._using(options).add(key, value))

    def delete(self, key: Key, **options: Unpack[Options]) -> None:
        """Removes all values that the key has now. Concurrent writes stay."""
        self._client._run(self._using(options).delete(key))

    def read(self, key: Key, **options: Unpack[Options]) -> Entry[T]:
        """The siblings of a key without a merge, with their writers and times."""
        return self._client._run(self._using(options).read(key))

    def replace(self, entry: Entry[T], value: T, **options: Unpack[Options]) -> None:
        """Replaces exactly the siblings that `read` has found, and keeps their TTL."""
        self._client._run(self._using(options).replace(entry, value))

    def put_if_absent(self, key: Key, value: T, **options: Unpack[Options]) -> bool:
        """Writes only if the key has no value. Of several clients that race, one gets True."""
        return self._client._run(self._using(options).put_if_absent(key, value))

    def put_if_unchanged(self, entry: Entry[T], value: T, **options: Unpack[Options]) -> bool:
        """Writes only if the key is as `read` has found it, and keeps its TTL."""
        return self._client._run(self._using(options).put_if_unchanged(entry, value))

    def delete_if_unchanged(self, entry: Entry[T], **options: Unpack[Options]) -> bool:
        """Deletes only if the key is as `read` has found it."""
        return self._client._run(self._using(options).delete_if_unchanged(entry))

    def expire(self, key: Key, ttl: Seconds, **options: Unpack[RequestOptions]) -> bool:
        """Gives a key a new TTL. False if it has no value: this never brings a deleted one back."""
        return self._client._run(self._using(options).expire(key, ttl))

    def persist(self, key: Key, **options: Unpack[Options]) -> bool:
        """Removes the TTL of a key. False if it has no value."""
        return self._client._run(self._using(options).persist(key))

    def keys(self, prefix: Key = "", *, start: Key | None = None, limit: int | None = None, **options: Unpack[Options]) -> Generator[str]:
        """The keys with a prefix, in byte order, from `start` on. Only with `available` may the list lack some."""
        return self._client._iterate(Listing(self._using(options), prefix, start, limit))

    def items(
        self, prefix: Key = "", *, start: Key | None = None, limit: int | None = None, **options: Unpack[Options]
    ) -> Generator[tuple[str, T]]:
        """Like `keys`, with the value of each."""
        return self._client._iterate(Items(self._using(options), prefix, start, limit))

    def watch(self, key: Key, **options: Unpack[Options]) -> Generator[T | None]:
        """The value of a key, and then each new one. Values in between may be skipped, but never the last."""
        return self._client._iterate(Watch(self._using(options), key))

    def mirror(
        self, copy: MutableMapping[str, T], prefix: Key = "", cursor: str | None = None, **options: Unpack[Options]
    ) -> Generator[Progress]:
        """Keeps `copy` equal to the keys with a prefix, for as long as the result is iterated."""
        return self._client._iterate(Mirror(self._using(options), copy, prefix, cursor))

    def counter(self, key: Key, **options: Unpack[Options]) -> Counter:
        """The counter under a key."""
        return Counter(self._client, CounterSteps(self._using(options), key))

    def map(self, key: Key, **options: Unpack[Options]) -> Map[T]:
        """The map under a key. Its values have the bucket's codec."""
        return Map(self._client, MapSteps(self._using(options), key))

    def set(self, key: Key, **options: Unpack[Options]) -> Set:
        """The set under a key."""
        return Set(self._client, SetSteps(self._using(options), key))

    def sorted_set(self, key: Key, **options: Unpack[Options]) -> SortedSet:
        """The sorted set under a key."""
        return SortedSet(self._client, SortedSetSteps(self._using(options), key))

    def lease(self, key: Key, ttl: Seconds) -> Lease:
        """The lease under a key, which is not acquired yet."""
        return Lease(self._client, LeaseSteps(self._using({}), key, ttl))


class _Handle[S]:
    def __init__(self, client: Client, steps: S) -> None:
        self._client = client
        self._steps = steps


def _call[S, **P, R](method: Callable[Concatenate[S, P], Steps[R]]) -> Callable[Concatenate[_Handle[Any], P], R]:
    """The method of a handle that runs these steps."""

    def run(handle: _Handle[S], /, *args: P.args, **keywords: P.kwargs) -> R:
        return handle._client._run(method(handle._steps, *args, **keywords))

    return functools.update_wrapper(run, method)


def _stream[S, **P, R](method: Callable[Concatenate[S, P], Stream[R]]) -> Callable[Concatenate[_Handle[Any], P], Generator[R]]:
    """The method of a handle that iterates over this stream."""

    def iterate(handle: _Handle[S], /, *args: P.args, **keywords: P.kwargs) -> Generator[R]:
        return handle._client._iterate(method(handle._steps, *args, **keywords))

    return functools.update_wrapper(iterate, method)


class Counter(_Handle[CounterSteps]):
    """A number to which concurrent clients add, from `Bucket.counter`."""

    get = _call(CounterSteps.get)
    add = _call(CounterSteps.add)
    clear = _call(CounterSteps.clear)


class Map[T](_Handle[MapSteps[T]]):
    """Fields that change independently, from `Bucket.map`."""

    increment = _call(MapSteps[Any].increment)
    remove = _call(MapSteps[Any].remove)
    count = _call(MapSteps[Any].count)
    clear = _call(MapSteps[Any].clear)

    def get(self, name: Key) -> T | None:
        """The value of a field, or None."""
        return self._client._run(self._steps.get(name))

    def put(self, name: Key, value: T) -> int:
        """Sets a field. Returns 1 if it is new, and otherwise 0."""
        return self.put_many({name: value})

    def put_many(self, values: Mapping[Any, T]) -> int:
        """Sets fields, and returns how many of them are new."""
        return self._client._run(self._steps.put_many(values))

    def items(self) -> Generator[tuple[str, T]]:
        """The fields with their values, in no particular order."""
        return self._client._iterate(self._steps.items())


class Set(_Handle[SetSteps]):
    """Distinct names, from `Bucket.set`."""

    add = _call(SetSteps.add)
    has = _call(SetSteps.has)
    remove = _call(SetSteps.remove)
    count = _call(SetSteps.count)
    clear = _call(SetSteps.clear)
    members = _stream(SetSteps.members)


class SortedSet(_Handle[SortedSetSteps]):
    """Names in the order of their scores, from `Bucket.sorted_set`."""

    put = _call(SortedSetSteps.put)
    put_many = _call(SortedSetSteps.put_many)
    increment = _call(SortedSetSteps.increment)
    score = _call(SortedSetSteps.score)
    rank = _call(SortedSetSteps.rank)
    remove = _call(SortedSetSteps.remove)
    count = _call(SortedSetSteps.count)
    clear = _call(SortedSetSteps.clear)
    items = _stream(SortedSetSteps.items)


class Lease(_Handle[LeaseSteps]):
    """A lock that ends unless it is renewed, from `Bucket.lease`. `with` waits for it, renews it, and releases it."""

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

    def __enter__(self) -> Self:
        self.acquire(math.inf)
        self._has_ended = threading.Event()
        threading.Thread(target=self._keep, args=(self._has_ended,), name="ringdove-lease", daemon=True).start()
        return self

    def _keep(self, has_ended: threading.Event) -> None:
        while not has_ended.wait(self._steps.renewal_pause) and self._client._run(self._steps.keep()):
            pass

    def __exit__(self, failure: object, *_: object) -> None:
        self._has_ended.set()
        self._client._run(self._steps.leave(failure is not None))
