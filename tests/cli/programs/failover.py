"""Writes with redis-py through Sentinel and through Cluster. The arguments are the nodes' ports."""

import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.backoff import ConstantBackoff, NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry
from redis.sentinel import Sentinel

NODES = [("127.0.0.1", int(port)) for port in sys.argv[1:]]
TIMEOUTS = {"socket_timeout": 1, "socket_connect_timeout": 1}
RETRY = Retry(ConstantBackoff(0.1), 10)
ONCE = {**TIMEOUTS, "retry": Retry(NoBackoff(), 0)}
# The number of writes of each client before the failure, and after it.
WRITES = 30

signal.alarm(60)
failed = threading.Event()
ready = threading.Barrier(3)


def set_key(kind, store, key):
    """Repeats the write after the errors that the library leaves to the program."""
    while True:
        try:
            return store.set(key, key)
        except redis.ResponseError as error:
            # A healthy node may have forwarded the write to the failed one.
            if not str(error).startswith("UNKNOWN"):
                raise
        except (redis.ConnectionError, redis.TimeoutError):
            # A Sentinel connection asks for the primary again only at the next command.
            if kind != "Sentinel":
                raise
            time.sleep(0.05)


def write(kind, store):
    node = store.info("server")["ringdove_node"]
    keys, longest, after = [], 0.0, 0
    while after < WRITES:
        after += failed.is_set()
        key, start = f"py-{kind}:{len(keys)}", time.monotonic()
        assert set_key(kind, store, key)
        longest = max(longest, time.monotonic() - start)
        keys.append(key.encode())
        if len(keys) == WRITES:
            ready.wait()
        time.sleep(0.01)
    assert store.info("server")["ringdove_node"] != node
    assert [store.get(key) for key in keys] == keys
    assert sorted(store.scan_iter(f"py-{kind}:*", count=1000)) == sorted(keys)
    return f"redis-py, {kind}: {longest:.2f} s"


stores = {
    "Sentinel": Sentinel(NODES, sentinel_kwargs=ONCE).master_for("ringdove", **ONCE),
    "Cluster": RedisCluster(startup_nodes=[ClusterNode(*it) for it in NODES], retry=RETRY, **TIMEOUTS),
}
# A cluster client sends these to every primary, and combines the replies.
stores["Cluster"].set("once", 1)
assert stores["Cluster"].keys("once", target_nodes=RedisCluster.PRIMARIES) == [b"once"]
assert stores["Cluster"].cluster_keyslot("a{b}c") == redis.crc.key_slot(b"a{b}c")
with ThreadPoolExecutor() as pool:
    results = [pool.submit(write, kind, store) for kind, store in stores.items()]
    ready.wait()
    print("ready", flush=True)
    sys.stdin.readline()
    failed.set()
    for result in results:
        print(result.result())
print("all well")
