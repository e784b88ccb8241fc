"""Passes the calls of a scenario to the Python client: one line of JSON in, and one out.

python3 driver.py blocking|asyncio
"""

import asyncio
import json
import sys

import ringdove

IS_ASYNC = sys.argv[1] == "asyncio"


def say(answer):
    print(json.dumps(answer), flush=True)


def key_of(key):
    return key if isinstance(key, str) else bytes(key)


def shown(key):
    """A key as text, or as its bytes if it is not UTF-8."""
    data = key.encode(errors="surrogateescape")
    return key if data.decode(errors="replace") == key else list(data)


def options_of(call):
    options = call.get("options", {})
    return {name.removesuffix("_ms"): it / 1000 if name.endswith("_ms") else it for name, it in options.items()}


async def done(result):
    return await result if IS_ASYNC else result


class Driver:
    def __init__(self):
        self.copy = {}

    async def run(self, call):
        options = options_of(call)
        match call["op"]:
            case "connect":
                connect = ringdove.connect_async if IS_ASYNC else ringdove.connect
                self.client = await done(connect(call["endpoints"], **options))
                return None
            case "resolve":
                return await done(self.error.resolve(call["value"]))
            case "retry":
                return await done(self.error.retry())
            case "next":
                item = await anext(self.stream) if IS_ASYNC else next(self.stream)
                if isinstance(item, ringdove.Progress):
                    return {"changed": sorted(item.changed), "cursor": item.cursor, "caught_up": item.caught_up, "copy": self.copy}
                return item
        merge = None if call.get("no_merge") else lambda siblings: sorted({it for one in siblings for it in one})
        bucket = self.client.bucket(call["bucket"], merge=merge, codec=ringdove.BYTES if call.get("bytes") else ringdove.JSON)
        key = key_of(call.get("key", ""))
        value = bytes(call["value"]) if call.get("bytes") and "value" in call else call.get("value")

        def append(items):
            if call.get("pause"):
                say({"ok": "has read"})
                sys.stdin.readline()
            return sorted([*(items or []), value])

        match call["op"]:
            case "get":
                found = await done(bucket.get(key, **options))
                return list(found) if call.get("bytes") else found
            case "siblings":
                return sorted((await done(bucket.read(key, **options))).siblings)
            case "append":
                return await done(bucket.update(key, append, **options))
            case "forget_to_return":
                return await done(bucket.update(key, lambda items: items.append(value), **options))
            case "put" | "add":
                return await done(getattr(bucket, call["op"])(key, value, **options))
            case "delete":
                return await done(bucket.delete(key, **options))
            case "get_many":
                found = await done(bucket.get_many(map(key_of, call["keys"]), **options))
                return [[shown(key), value] for key, value in found.items()]
            case "keys":
                keys = bucket.keys(key, **options)
                return [shown(it) async for it in keys] if IS_ASYNC else [shown(it) for it in keys]
            case "watch":
                self.stream = bucket.watch(key, **options)
            case "mirror":
                self.stream = bucket.mirror(self.copy, key, call.get("cursor"), **options)
            case "first_step":
                self.stream = bucket.mirror(self.copy, key, call["cursor"])
                return await self.run({"op": "next"})
            case unknown:
                raise ValueError(unknown)


async def main():
    driver = Driver()
    while line := sys.stdin.readline():
        try:
            say({"ok": await driver.run(json.loads(line))})
        except (ringdove.Error, TypeError) as error:
            driver.error = error
            details = {"code": getattr(error, "code", None), "siblings": sorted(getattr(error, "siblings", []))}
            say({"error": type(error).__name__.removesuffix("Error"), "message": str(error)} | details)


asyncio.run(main())
