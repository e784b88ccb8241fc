"""Teaches schemathesis to send lines of JSON."""

import json

import schemathesis


@schemathesis.serializer("application/x-ndjson", "application/jsonl")
def lines(context: schemathesis.SerializationContext, value: object) -> bytes:
    return value if isinstance(value, bytes) else (json.dumps(value) + "\n").encode()
