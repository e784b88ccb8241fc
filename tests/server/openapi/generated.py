"""Generates a client from a node's OpenAPI description, and resolves a conflict with it.

python3 generated.py HOST:PORT DIRECTORY
"""

import importlib
import json
import subprocess
import sys
import urllib.request
from pathlib import Path

url = f"http://{sys.argv[1]}"
directory = Path(sys.argv[2])
with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/openapi.json") as answer:
    text = answer.read()
paths = json.loads(text)["paths"].values()
names = [it["operationId"] for path in paths for it in path.values() if "operationId" in it]
assert len(set(names)) == len(names), names

(directory / "openapi.json").write_bytes(text)
(directory / "config.json").write_text('{"post_hooks": []}')
arguments = "generate --path openapi.json --config config.json --meta none --output-path ringdove"
subprocess.run([sys.executable, "-m", "openapi_python_client", *arguments.split()], cwd=directory, check=True)

sys.path.insert(0, str(directory))
files = [it for it in directory.glob("ringdove/api/*/*.py") if it.stem != "__init__"]
api = {it.stem: importlib.import_module(f"ringdove.api.{it.parent.name}.{it.stem}") for it in files}
assert {"buckets", "buckets_ready"} <= api.keys(), sorted(api)
File = importlib.import_module("ringdove.types").File
client = importlib.import_module("ringdove").Client(
    url, headers={"accept": "application/json"}, httpx_args={"trust_env": False}
)


def write(value: bytes, **options: object) -> int:
    done = api["write"].sync_detailed("carts", "ann", client=client, body=File(value), **options)
    assert done.status_code == 200, done
    return done.parsed.siblings


assert [write(value, blind=True) for value in (b"tea", b"milk")] == [1, 2]
read = api["read"].sync("carts", "ann", client=client)
merged = ", ".join(sorted(it.value for it in read.values))
assert write(merged.encode(), ringdove_context=read.context) == 1
print([it.value for it in api["read"].sync("carts", "ann", client=client).values])
