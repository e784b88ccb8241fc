"""What is particular to the asyncio client."""

import asyncio
import inspect
import os
import re
import subprocess
import sys

import pytest
import ringdove


def test_it_has_the_methods_of_the_blocking_client():
    for kind in ["Bucket", "Counter", "Map", "Set", "SortedSet", "Lease"]:
        blocking, awaited = ({name for name in dir(getattr(ringdove, it)) if name[0] != "_"} for it in [kind, f"Async{kind}"])
        assert blocking == awaited


@pytest.mark.filterwarnings("error")
def test_it_survives_its_event_loop(node, name):
    bucket = asyncio.run(ringdove.connect_async(node.endpoints, timeout=30)).bucket(name)
    assert [asyncio.run(bucket.update("k", lambda it: (it or 0) + 1)) for _ in range(4)] == [1, 2, 3, 4]


def test_ten_thousand_calls_at_once_succeed_beside_more_watches_than_requests_in_flight(node, name):
    async def main():
        bucket = (await ringdove.connect_async(node.endpoints, timeout=30)).bucket(name)
        watches = [bucket.watch("watched") for _ in range(100)]
        await asyncio.gather(*map(anext, watches))
        changes = asyncio.gather(*map(anext, watches))
        await asyncio.gather(*(bucket.update("k", lambda it: (it or 0) + 1) for _ in range(200)))
        assert await asyncio.gather(*(bucket.get("k") for _ in range(10_000))) == [200] * 10_000
        await bucket.put("watched", 1)
        assert await changes == [1] * 100

    asyncio.run(main())


def test_a_cancelled_call_leaves_no_answer_and_no_turn_behind(node, name):
    async def main():
        bucket = (await ringdove.connect_async(node.endpoints, timeout=30)).bucket(name)
        await bucket.put_many({"a": "a", "b": "b"})
        for _ in range(100):
            task = asyncio.create_task(bucket.update("a", str))
            await asyncio.sleep(0)
            task.cancel()
            assert await bucket.get("b") == "b"
        assert await bucket.update("a", str) == "a"
        async with bucket.lease("lease", 60) as lease:
            assert lease.is_held and await bucket.counter("counter").add() == 1
        assert await bucket.lease("lease", 60).acquire()

    asyncio.run(main())


def test_a_missing_await_fails_the_type_checker(tmp_path):
    handles = {"Bucket": "", "Counter": ".counter(x)", "Map": ".map(x)", "Set": ".set(x)", "SortedSet": ".sorted_set(x)", "Lease": ".lease(x, x)"}
    lines = ["import typing, ringdove", "def main(bucket: ringdove.AsyncBucket[int], x: typing.Any) -> None:"]
    for kind, handle in handles.items():
        methods = inspect.getmembers(getattr(ringdove, f"Async{kind}"), inspect.iscoroutinefunction)
        lines += [f"    bucket{handle}.{name}(*x)" for name, _ in methods if name[0] != "_"]
    (tmp_path / "program.py").write_text("\n".join(lines))
    environment = os.environ | {"MYPYPATH": os.path.dirname(ringdove.__path__[0])}
    told = subprocess.run([sys.executable, "-m", "mypy", "program.py"], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout
    assert len(re.findall(r"program\.py.*unused-coroutine", told)) == len(lines) - 2 > 35, told
