"""What programs do with redis-py, against the node whose port is the first argument."""

import sys
import threading
from typing import Any

import redis

PORT = int(sys.argv[1])


def check(protocol: int) -> None:
    store = redis.Redis(port=PORT, protocol=protocol, client_name=f"py{protocol}")
    assert store.ping()
    assert store.set("k", "v") is True
    assert store.get("k") == b"v"
    assert store.set("k", "w", ex=100, get=True) == b"v"
    assert 90 < store.ttl("k") <= 100
    assert store.persist("k") and store.ttl("k") == -1
    assert store.expire("k", 50) and store.pttl("k") <= 50_000
    assert store.mset({"a": 1, "b": 2}) and store.mget("a", "none", "b") == [b"1", None, b"2"]
    assert store.exists("a", "b", "none") == 2 and store.strlen("k") == 1
    with store.pipeline(transaction=False) as pipeline:
        replies = pipeline.set("p", 1).get("p").delete("p").get("p").execute()
    assert replies == [True, b"1", 1, None], replies
    store.mset({f"scan:{number}": number for number in range(100)})
    assert len(set(store.scan_iter("scan:*", count=9))) == 100
    assert store.info("server")["redis_mode"] == "standalone"
    assert store.config_get("appendonly") == {"appendonly": "yes"}
    assert store.client_getname() in (f"py{protocol}", f"py{protocol}".encode())
    assert store.dbsize() >= 100
    assert store.incr("a", 4) == 5 and store.incrbyfloat("a", 0.1) == 5.1
    assert store.hset("cart", mapping={"tea": 1, "milk": 2}) == 2
    assert store.hincrby("cart", "tea") == 2
    assert store.hgetall("cart") == {b"tea": b"2", b"milk": b"2"}
    assert store.sadd("tags", *range(100)) == 100
    assert len(set(store.sscan_iter("tags", count=7))) == 100
    assert store.zadd("board", {"ann": 1.5, "bob": 1}) == 2
    assert store.zincrby("board", 1, "bob") == 2 and store.zrevrank("board", "bob") == 0
    assert store.rename("cart", "order") and store.hlen("order") == 2
    assert store.spop("tags") is not None and store.scard("tags") == 99
    assert store.zpopmax("board") in ([(b"bob", 2.0)], [[b"bob", 2.0]], [b"bob", 2.0])
    assert store.set("name", "ann", nx=True, ex=100) and not store.set("name", "bob", nx=True)
    with store.pipeline() as watched:
        watched.watch("name")  # type: ignore[no-untyped-call]
        store.set("name", "cy")
        watched.multi()
        watched.delete("name")
        try:
            watched.execute()
        except redis.WatchError:
            assert store.getdel("name") == b"cy"
        else:
            raise AssertionError("the key has changed")
    try:
        store.lpush("list", "a")
    except redis.ResponseError as error:
        assert "not supported" in str(error)
    else:
        raise AssertionError("there are no lists")
    assert store.delete(*store.scan_iter("*")) > 100
    store.close()


def fields(reply: Any) -> Any:
    """A map, which RESP2 sends as a list."""
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def check_leases_and_watches(protocol: int) -> None:
    store: Any = redis.Redis(port=PORT, protocol=protocol, client_name="ann", socket_timeout=70)
    run = store.execute_command
    fence = run("RD.LEASE", "ACQUIRE", "job", 600_000)
    assert fence > 0 and run("RD.LEASE", "ACQUIRE", "job", 600_000, "bob") is None
    held = fields(run("RD.LEASE", "INSPECT", "job"))
    assert (held[b"fence"], held[b"holder"]) == (fence, b"ann")
    assert run("RD.LEASE", "RENEW", "job", fence, 600_000) == 1
    state = fields(run("RD.WATCH", "job"))
    after = ("RD.WATCH", "job", "AFTER", state[b"version"], "FLOOR", state[b"floor"])
    assert run(*after, "WAIT", 10) is None
    release = threading.Timer(0.1, run, ("RD.LEASE", "RELEASE", "job", fence))
    release.start()
    assert fields(run(*after))[b"type"] == b"none"
    release.join()
    assert run("RD.LEASE", "INSPECT", "job") is None
    store.close()


for version in (2, 3):
    check(version)
    check_leases_and_watches(version)
print("all well")
