"""Sends lines with every combination of fields to a node, and compares its verdicts with the schema's."""

import http.client
import itertools
import json
import sys

import jsonschema_rs

FIELDS: dict[str, object] = {
    "key": "k",
    "key_base64": "/w==",
    "value": "v",
    "value_base64": "",
    "context": "AQL_",
    "floor": "AQL_",
    "blind": True,
    "ttl": "10m",
    "expires_at": "2999-01-31T12:00:00Z",
}

lines: list[dict[str, object]] = []
for op, count in itertools.product(["get", "put", "delete"], range(len(FIELDS) + 1)):
    for names in itertools.combinations(FIELDS, count):
        lines.append({"op": op} | {name: FIELDS[name] for name in names})
for name in [*FIELDS, "idempotency_key", "unknown"]:
    for odd in [None, "", False, "0s", "AB==", "AAA="]:
        # A description cannot say which texts are contexts.
        if (name, odd) not in [("context", "0s"), ("floor", "0s")]:
            lines.append({"op": "put", "key": "k", "value": "v", name: odd})
            lines.append({"op": "get", name: odd} | ({} if "key" in name else {"key": "k"}))

node = http.client.HTTPConnection(sys.argv[1], timeout=60)
node.request("GET", "/openapi.json")
components = json.load(node.getresponse())["components"]
components["schemas"]["Line"] |= components["schemas"]["Line"]["x-rules"]
schema = jsonschema_rs.validator_for({"$ref": "#/components/schemas/Line", "components": components})
body = "".join(json.dumps(line) + "\n" for line in lines)
node.request("POST", "/v1/kv/b", body, {"content-type": "application/jsonl"})
for line, answer in zip(lines, map(json.loads, node.getresponse()), strict=True):
    accepted = answer.get("error", {}).get("code") != "invalid"
    assert schema.is_valid(line) == accepted, (line, answer)
print("all well")
