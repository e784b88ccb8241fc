"""The calls of the blocking client, against a real node."""

import math
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
import ringdove


def test_an_entry_has_the_writer_and_the_times_of_its_values(bucket):
    assert bucket.read("k").writer is None
    bucket.put("k", 1, ttl=timedelta(hours=1))
    entry = bucket.read("k")
    assert (entry.siblings, entry.writer, entry.expires_at) == ([1], "zoë", entry.written_at + timedelta(hours=1))
    assert abs(entry.written_at - datetime.now(UTC)) < timedelta(minutes=5)
    time.sleep(0.002)
    bucket.add("k", 2)
    both = bucket.read("k")
    assert (both.siblings, both.writes[0], both.expires_at) == ([1, 2], entry.writes[0], None)


def test_an_update_keeps_the_ttl_and_only_expire_and_persist_change_it(db, name):
    for bucket in map(db.bucket, [name, f"json:{name}", f"serial:{name}"]):
        assert not bucket.expire("k", 60)
        bucket.put("k", 1, ttl=3600)
        deadline = bucket.read("k").expires_at
        bucket.update("k", lambda it: it + 1)
        assert bucket.put_if_unchanged(bucket.read("k"), 3)
        assert (bucket.get("k"), bucket.read("k").expires_at) == (3, deadline)
        assert bucket.expire("k", ttl=7200) and bucket.read("k").expires_at > deadline
        assert bucket.persist("k") and bucket.read("k").expires_at is None


def test_a_value_that_expires_during_its_update_stays_gone_unless_it_was_renewed(bucket):
    for key, wanted in [("gone", None), ("renewed", 2)]:
        bucket.put(key, 1, ttl=2)
        entry = bucket.read(key)
        if wanted:
            bucket.expire(key, 3600)
        time.sleep(2.05)
        bucket.replace(entry, 2)
        assert bucket.get(key) == wanted


def test_one_client_wins_a_condition(bucket):
    with ThreadPoolExecutor(8) as pool:
        won = list(pool.map(lambda it: bucket.put_if_absent("k", it), range(20)))
    assert won.count(True) == 1 and bucket.get("k") == won.index(True)
    entry = bucket.read("k")
    assert [bucket.put_if_unchanged(entry, "a"), bucket.put_if_unchanged(entry, "b"), bucket.delete_if_unchanged(entry)] == [True, False, False]
    assert bucket.delete_if_unchanged(bucket.read("k")) and bucket.put_if_unchanged(bucket.read("k"), "new")


def test_updates_take_turns_and_those_of_a_serial_bucket_repeat_until_they_win(node, db, name):
    others = [node.connect(timeout=30, retry_for=120).bucket(f"serial:{name}") for _ in range(4)]
    for buckets in [[db.bucket(name)], others]:
        with ThreadPoolExecutor(8) as pool:
            sums = pool.map(lambda it: it.update("k", lambda count: (count or 0) + 1), buckets * (60 // len(buckets)))
        assert sorted(sums) == list(range(1, 61))


def test_the_function_of_an_update_may_write_its_own_key_or_fail(db, name):
    bucket = db.bucket(f"json:{name}")
    bucket.update("k", lambda _: bucket.update("k", lambda _: {"a": 1}) and {"b": 2})
    with pytest.raises(ZeroDivisionError):
        bucket.update("k", lambda _: 1 / 0)
    with ThreadPoolExecutor() as pool:
        assert pool.submit(bucket.update, "k", dict).result() == {"a": 1, "b": 2}


def test_equal_siblings_are_no_conflict(db, bucket, name):
    bucket.add("k", [1])
    bucket.add("k", [1])
    assert (bucket.get("k"), bucket.get_many(["k"]), db.bucket(name, merge=len).get("k")) == ([1], {"k": [1]}, 2)
    bucket.add("k", [True])
    with pytest.raises(ringdove.Conflict):
        bucket.get("k")


def test_json_keeps_every_digit_and_refuses_what_it_would_lose(db, bucket, name):
    raw, text = db.bucket(name, codec=ringdove.BYTES), rb'[1234567890123456789012,0.12345678901234567890123,1e400,NaN,"\ud83d",0.5]'
    raw.put("k", text)
    assert bucket.update("k", list)[1] == pytest.approx(0.1234567890) and raw.get("k") == text
    for value in [{1: 1}, [{"a": ({None: 1},)}], {"a": {1}}, [b"a"], math.nan, None]:
        with pytest.raises((TypeError, ValueError)):
            bucket.put("k", value)
    assert raw.get("k") == text


def test_many_keys_are_written_and_listed_in_pages(db, bucket, name):
    values = {f"k{it:04}": "é" * (300_000 if it % 400 == 7 else 1) + str(it) for it in range(1200)}
    bucket.add("k0001", "old")
    bucket.add("k0001", "older")
    bucket.put_many(values | {"l": 1})
    bucket.set("k0500-set").add("a")
    assert list(bucket.items("k")) == list(values.items())
    assert list(bucket.items("k", start="k0499", limit=300)) == list(values.items())[499:799]
    assert list(bucket.keys(start="k1199", limit=5)) == ["k1199", "l"] and not list(bucket.keys(limit=0))
    for other in map(db.bucket, [f"json:{name}", f"serial:{name}"]):
        for value in [[1], [2]]:
            other.put_many([("a", value), (b"\xff", value)], ttl=3600)
        assert dict(other.items()) == {"a": [2], "\udcff": [2]} and other.read("a").expires_at


def test_counters_maps_and_sets(bucket):
    counter = bucket.counter("counter", ttl=3600)
    assert [counter.get(), counter.add(), counter.add(2**60), counter.add(-(2**60)), counter.add(0.5)] == [0, 1, 2**60 + 1, 1, 1.5]
    assert bucket.read("counter").expires_at
    counter.clear()
    assert counter.get() == 0

    fields = bucket.map("map")
    assert [fields.put("a", {"b": 1}), fields.put_many({"a": [], b"\xff": 2}), fields.increment(b"\xff", 3), fields.count()] == [1, 1, 5, 2]
    assert [fields.get("a"), fields.get("none"), dict(fields.items())] == [[], None, {"a": [], "\udcff": 5}]
    assert [fields.remove("a", "none"), fields.remove(), fields.count()] == [1, 0, 1]

    members, names = bucket.set("set"), {f"é+{it}" for it in range(2500)}
    assert [members.count(), list(members.members()), members.has("a"), members.add(*names), members.has("é+1")] == [0, [], False, 2500, True]
    assert sorted(members.members()) == sorted(names)
    with pytest.raises(ringdove.Refused, match="set"):
        bucket.counter("set").add()


def test_sorted_sets(bucket):
    scores = bucket.sorted_set("k")
    assert [scores.put("a", 1), scores.put_many({"b": 2.5, "c": math.inf}), scores.increment("a", 2)] == [1, 2, 3]
    assert [scores.score("c"), scores.score("none"), scores.rank("b"), scores.rank("b", reverse=True)] == [math.inf, None, 0, 2]
    assert list(scores.items(min=2.5, max=3)) == [("b", 2.5), ("a", 3)]
    assert list(scores.items(reverse=True, limit=2)) == [("c", math.inf), ("a", 3)]


def test_a_lease_has_one_holder_and_a_block_learns_of_its_loss(bucket):
    first, second = bucket.lease("k", 3600), bucket.lease("k", 3)
    assert first.acquire() and not second.acquire(wait=0.1) and first.renew()
    fence = first.fence
    first.release()
    with second:
        time.sleep(3.2)
        assert second.is_held and second.fence > fence and not first.acquire()
    with pytest.raises(ringdove.Error, match="was lost"), second:
        bucket.delete("k")
        assert not second.renew()


def test_a_mirror_goes_on_past_what_it_cannot_read(db, bucket, name):
    bucket.put("a", 1)
    db.bucket(name, codec=ringdove.BYTES).put("b", b"no JSON")
    bucket.set("c").add("member")
    copy = {"b": "old"}
    step = next(bucket.mirror(copy))
    assert (copy, step.changed, step.unreadable) == ({"a": 1}, ["a", "b"], ["b", "c"]) and step.cursor


def test_none_is_no_option_and_mistakes_are_named(node, db, bucket):
    node.connect(token=None, ca=None, timeout=None, name=None, discover=None).bucket("b", merge=None, ttl=None).put("k", 1, level=None)

    async def merge(siblings):
        return siblings

    for mistake, words in [
        (lambda: node.connect(timeout_ms=1), "timeout_ms"),
        (lambda: bucket.get("k", levl=None), "levl"),
        (lambda: bucket.get("k", available="false"), "True or False"),
        (lambda: bucket.put("k", 1, ttl="5"), "seconds"),
        (lambda: bucket.put_many(["ab"]), "pairs"),
        (lambda: bucket.get(uuid.uuid4()), "not UUID"),
        (lambda: db.bucket("b", merge=merge), "async"),
        (lambda: bucket.update("k", merge), "coroutine"),
    ]:
        with pytest.raises(TypeError, match=words):
            mistake()


def test_a_token_is_neither_sent_in_clear_text_nor_shown(node):
    endpoint = node.endpoints[0]
    for address, token in [(f"http://{endpoint}", "hidden"), (endpoint, "hidden ö"), (f"https://a:hidden@{endpoint}", None)]:
        with pytest.raises(ValueError) as raised:
            ringdove.connect(address, token=token)
        assert "hidden" not in str(raised.value)


def test_a_huge_key_and_a_closed_client_are_refused(db, bucket):
    with pytest.raises(ringdove.Refused, match="too long"):
        bucket.get("k" * 70_000)
    db.close()
    with pytest.raises(ringdove.Refused, match="closed"):
        bucket.get("k")
