"""Long pipelines of redis-py in several threads, against the nodes whose ports are the arguments."""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis

PORTS = [int(port) for port in sys.argv[1:]]


def check(thread: int) -> None:
    port = PORTS[thread % len(PORTS)]
    store = redis.Redis(port=port, socket_timeout=60)
    keys = [f"{thread}:{number}" for number in range(150)]
    pipeline = store.pipeline(transaction=False)
    pipeline.mset(dict.fromkeys(keys, "old"))
    expected: list[object] = [True]
    for key in keys:
        pipeline.set(key, "new", get=True).expire(key, 1000).get(key).delete(key).expire(key, 1000)
        expected += [b"old", True, b"new", 1, False]
    pipeline.exists(*keys)
    assert pipeline.execute() == [*expected, 0]
    # This library sends all commands before it reads a reply.
    large = b"v" * (1 << 20)
    for _ in range(30):
        pipeline.echo(large)
    assert pipeline.execute() == [large] * 30
    transaction = store.pipeline(transaction=True)
    for key in keys:
        transaction.hincrby(key, "visits", 2).expire(key, 1000).hgetall(key).incr(f"visits:{port}")
    replies = transaction.execute()
    del replies[3::4]
    assert replies == [2, True, {b"visits": b"2"}] * len(keys)


with ThreadPoolExecutor(4) as threads:
    list(threads.map(check, range(4)))
assert sum(int(redis.Redis(port=port).incr(f"visits:{port}", 0)) for port in PORTS) == 600
print("all well")
