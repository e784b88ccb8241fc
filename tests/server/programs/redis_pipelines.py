"""Long pipelines of redis-py in several threads, against the nodes whose ports are the arguments."""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis

PORTS = [int(port) for port in sys.argv[1:]]


def check(thread: int) -> None:
    store = redis.Redis(port=PORTS[thread % len(PORTS)], socket_timeout=60)
    keys = [f"{thread}:{number}" for number in range(150)]
    pipeline = store.pipeline(transaction=False)
    pipeline.mset(dict.fromkeys(keys, "old"))
    expected: list[object] = [True]
    for key in keys:
        pipeline.getset(key, "new").expire(key, 1000).get(key).delete(key).expire(key, 1000)
        expected += [b"old", True, b"new", 1, False]
    pipeline.exists(*keys)
    assert pipeline.execute() == [*expected, 0]
    # This library sends all commands before it reads a reply.
    large = b"v" * (1 << 20)
    for _ in range(30):
        pipeline.echo(large)
    assert pipeline.execute() == [large] * 30
    try:
        store.pipeline(transaction=True).set(keys[0], "lost").execute()
    except redis.ResponseError as error:
        assert "MULTI" in str(error), error
    else:
        raise AssertionError("a transaction was accepted")
    assert store.get(keys[0]) is None


with ThreadPoolExecutor(4) as threads:
    list(threads.map(check, range(4)))
print("all well")
