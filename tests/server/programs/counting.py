"""A client that increments and adds until its input ends, whatever happens to its node.

The arguments are the node's address and the client's number. For each line of input it waits until
more of its rounds have succeeded, and prints `ok`. At the end it prints what it knows as JSON.
"""

import json
import sys
import threading
import time
from collections.abc import Callable

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

HOST, CLIENT = sys.argv[1], int(sys.argv[2])
# A repeated increment would count twice, so the library must not repeat any.
store = redis.Redis(HOST, 7400, socket_timeout=20, retry=Retry(NoBackoff(), 0))
acknowledged: dict[str, list[str]] = {"counter": [], "set": [], "ledger": []}
unknown: dict[str, list[str]] = {"counter": [], "set": [], "ledger": []}
done = threading.Event()


def count(_: str) -> None:
    store.incrby("counter", 1)


def add(name: str) -> None:
    store.sadd("set", name)


def book(name: str) -> None:
    store.pipeline(transaction=True).hincrby("ledger", "total", 1).hset("ledger", name, "1").execute()


def attempt(kind: str, write: Callable[[str], None], name: str) -> None:
    try:
        store.ping()
    except redis.RedisError:
        time.sleep(0.05)
        return
    try:
        write(name)
    except redis.BusyLoadingError:
        pass
    except (redis.ConnectionError, redis.TimeoutError):
        unknown[kind].append(name)
    except redis.ResponseError as error:
        if "UNKNOWN" in str(error):
            unknown[kind].append(name)
    else:
        acknowledged[kind].append(name)


def work() -> None:
    for number in range(1_000_000):
        for kind, write in [("counter", count), ("set", add), ("ledger", book)]:
            attempt(kind, write, f"{CLIENT}:{number}")
        if done.wait(0.01):
            return


worker = threading.Thread(target=work, daemon=True)
worker.start()
for _ in sys.stdin:
    goal, deadline = len(acknowledged["ledger"]) + 20, time.monotonic() + 60
    while len(acknowledged["ledger"]) < goal and time.monotonic() < deadline:
        time.sleep(0.02)
    print("ok" if len(acknowledged["ledger"]) >= goal else "stuck", flush=True)
done.set()
worker.join()
print(json.dumps({"acknowledged": acknowledged, "unknown": unknown}))
