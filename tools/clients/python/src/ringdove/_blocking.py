"""The blocking client. Threads may share it, and it survives a fork."""

import os
import time
from collections.abc import Callable, Generator, Iterable, MutableMapping
from typing import Any, Self, Unpack

import httpx2

from ._cluster import Cluster, Steps
from ._operations import Operations
from ._streams import Listing, Mirror, Stream, Watch
from ._values import JSON, Codec, ConnectOptions, Entry, Key, Options, Progress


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
        self._http = httpx2.Client(**cluster.http_options())
        self._process = os.getpid()

    def bucket[T](
        self, name: str, *, merge: Callable[[list[T]], T] | None = None, codec: Codec[T] = JSON, **options: Unpack[Options]
    ) -> Bucket[T]:
        """A bucket, which need not exist. `merge` makes one value of concurrent ones, in whatever order they come."""
        return Bucket(self, Operations(self._cluster, self._run, name, codec, merge, {}).using(options))

    def close(self) -> None:
        """Closes the connections."""
        self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run[T](self, steps: Steps[T]) -> T:
        if self._process != os.getpid():
            # After a fork, several processes would read each other's answers from the same connections.
            self._http = httpx2.Client(**self._cluster.http_options())
            self._process = os.getpid()
        answer: Any = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                result: T = end.value
                return result
            if not isinstance(step, httpx2.Request):
                time.sleep(step)
                continue
            try:
                answer = self._http.send(step)
            except httpx2.RequestError as error:
                answer = error

    def _iterate[T](self, stream: Stream[T]) -> Generator[T]:
        while (items := self._run(stream.step())) is not None:
            yield from items


class Bucket[T]:
    """The keys of one bucket, from `Client.bucket`."""

    def __init__(self, client: Client, operations: Operations[T]) -> None:
        self._client = client
        self._using = operations.using

    def get(self, key: Key, **options: Unpack[Options]) -> T | None:
        """The value of a key, or None. Siblings are merged, or else raise `Conflict`."""
        return self._client._run(self._using(options).get(key))

    def get_many(self, keys: Iterable[Key], **options: Unpack[Options]) -> dict[str, T]:
        """Like `get`, in few requests. Keys without a value are left out."""
        return self._client._run(self._using(options).get_many(keys))

    def update(self, key: Key, change: Callable[[T | None], T], **options: Unpack[Options]) -> T:
        """Writes and returns what `change` makes of the value. It runs once, and concurrent writes stay as siblings."""
        return self._client._run(self._using(options).update(key, change))

    def put(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Replaces all values that the key has now. Concurrent writes stay as siblings."""
        self._client._run(self._using(options).put(key, value))

    def add(self, key: Key, value: T, **options: Unpack[Options]) -> None:
        """Writes a sibling, without reading or replacing anything."""
        self._client._run(self._using(options).add(key, value))

    def delete(self, key: Key, **options: Unpack[Options]) -> None:
        """Removes all values that the key has now. Concurrent writes stay."""
        self._client._run(self._using(options).delete(key))

    def read(self, key: Key, **options: Unpack[Options]) -> Entry[T]:
        """The siblings of a key without a merge, for a later `replace`."""
        return self._client._run(self._using(options).read(key))

    def replace(self, entry: Entry[T], value: T, **options: Unpack[Options]) -> None:
        """Replaces exactly the siblings that `read` has found."""
        self._client._run(self._using(options).replace(entry, value))

    def keys(self, prefix: Key = "", **options: Unpack[Options]) -> Generator[str]:
        """The keys with a prefix, in byte order. Only with `available` may the list lack some."""
        return self._client._iterate(Listing(self._using(options), prefix))

    def watch(self, key: Key, **options: Unpack[Options]) -> Generator[T | None]:
        """The value of a key, and then each new one. Values in between may be skipped, but never the last."""
        return self._client._iterate(Watch(self._using(options), key))

    def mirror(
        self, copy: MutableMapping[str, T], prefix: Key = "", cursor: str | None = None, **options: Unpack[Options]
    ) -> Generator[Progress]:
        """Keeps `copy` equal to the keys with a prefix, for as long as the result is iterated."""
        return self._client._iterate(Mirror(self._using(options), copy, prefix, cursor))
