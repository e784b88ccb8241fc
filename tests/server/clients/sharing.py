"""Shares one client among forked processes, and another among many tasks.

python3 sharing.py HOST:PORT
"""

import asyncio
import multiprocessing
import sys

import ringdove

# The connection of this call is still open when the processes are forked.
users = ringdove.connect(sys.argv[1], timeout=30).bucket("users")


def is_own(number: int) -> bool:
    users.put(f"user{number}", number)
    return all(users.get(f"user{number}") == number for _ in range(50))


async def in_tasks() -> None:
    async with await ringdove.connect_async(sys.argv[1], timeout=30) as db:
        bucket = db.bucket("tasks")
        await asyncio.gather(*(bucket.add(str(number), number) for number in range(2000)))
        assert len([key async for key in bucket.keys()]) == 2000  # noqa: SIM118


with multiprocessing.get_context("fork").Pool(4) as pool:
    assert all(pool.map(is_own, range(4), chunksize=1))
asyncio.run(in_tasks())
print("all well")
