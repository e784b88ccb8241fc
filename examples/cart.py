"""A shopping cart over plain HTTP that loses neither an addition nor a removal.

It goes on through a dead node and a split. src/docs/cart.md explains it.

python3 examples/cart.py 127.0.0.1:7400,127.0.0.1:7401 ann +tea +milk -tea
"""

import http.client
import json
import random
import secrets
import sys
import time
import urllib.parse
from dataclasses import dataclass

# Each addition by its random ID: its article, or None once it has been removed.
Lines = dict[str, str | None]

NODE_TIMEOUT_SECONDS = 3
RETRY_SECONDS = 10


class Unavailable(Exception):
    """No node has served a request in time. If it was a write, it may still have happened."""


@dataclass
class Answer:
    status: int
    context: str
    body: bytes
    # Whether a replica has answered a read. Otherwise it shows only the writes that wait as hints.
    is_from_replica: bool


class Nodes:
    """Sends requests to one node, and moves on to the next when that one fails."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = list(addresses)

    def request(self, method: str, path: str, headers: dict[str, str], body: bytes = b"") -> Answer:
        """Repeats a request until a node serves it. A write must be safe to repeat."""
        deadline = time.monotonic() + RETRY_SECONDS
        pause = 0.02
        while True:
            # The node must give up first, so that its answer still arrives.
            connection = http.client.HTTPConnection(self.addresses[0], timeout=NODE_TIMEOUT_SECONDS + 1)
            try:
                connection.request(method, f"{path}&timeout={NODE_TIMEOUT_SECONDS}s", body or None, headers)
                response = connection.getresponse()
                context = response.getheader("ringdove-context", "")
                answer = Answer(response.status, context, response.read(), response.getheader("ringdove-source") == "owners")
                if answer.status in (200, 404):
                    return answer
                problem = answer.body.decode()
                if answer.status < 500:
                    raise RuntimeError(problem)
            except (OSError, http.client.HTTPException) as error:
                problem = str(error)
            finally:
                connection.close()
            self.addresses.append(self.addresses.pop(0))
            if time.monotonic() > deadline:
                raise Unavailable(problem)
            time.sleep(random.uniform(pause / 2, pause))
            pause = min(2 * pause, 1)


class Cart:
    """The cart of one customer."""

    def __init__(self, nodes: Nodes, customer: str) -> None:
        self.nodes = nodes
        self.path = f"/v1/kv/carts/{urllib.parse.quote(customer, safe='')}?available"

    def articles(self) -> set[str]:
        lines, _ = self.read()
        return {article for article in lines.values() if article is not None}

    def add(self, article: str) -> None:
        line: Lines = {secrets.token_hex(8): article}
        try:
            lines, context = self.read()
        except Unavailable:
            # Perhaps no replica of this key can be reached. An addition needs no read.
            self.write(line, None)
        else:
            self.write(lines | line, context)

    def remove(self, article: str) -> None:
        """Removes the additions that this client can see. A concurrent one stays."""
        lines, context = self.read(needs_replica=True)
        self.write({line: None if name == article else name for line, name in lines.items()}, context)

    def read(self, needs_replica: bool = False) -> tuple[Lines, str]:
        """The merge of all siblings, and the context of a write that replaces exactly those."""
        answer = self.nodes.request("GET", self.path, {"accept": "application/json"})
        if needs_replica and not answer.is_from_replica:
            raise Unavailable("no replica of the cart can be reached")
        lines: Lines = {}
        for sibling in json.loads(answer.body)["values"] if answer.status == 200 else []:
            for line, article in json.loads(sibling["value"]).items():
                # A line is removed if any sibling says so.
                if article is None or line not in lines:
                    lines[line] = article
        return lines, answer.context

    def write(self, lines: Lines, context: str | None) -> None:
        """Replaces what was read with the context. Without one, the value becomes a sibling."""
        # With this key, a repeated request does not store the value twice.
        headers = {"idempotency-key": secrets.token_hex(16)}
        if context:
            headers["ringdove-context"] = context
        path = self.path if context else f"{self.path}&blind"
        self.nodes.request("PUT", path, headers, json.dumps(lines).encode())


def main() -> None:
    if len(sys.argv) < 3 or any(change[:1] not in ("+", "-") for change in sys.argv[3:]):
        sys.exit("usage: cart.py HOST:PORT,... CUSTOMER [+ARTICLE | -ARTICLE]...")
    cart = Cart(Nodes(sys.argv[1].split(",")), sys.argv[2])
    for change in sys.argv[3:]:
        try:
            if change[0] == "+":
                cart.add(change[1:])
            else:
                cart.remove(change[1:])
        except Unavailable as error:
            sys.exit(f"{change} is not confirmed; try it again later: {error}")
    try:
        print("in the cart:", ", ".join(sorted(cart.articles())))
    except Unavailable:
        print("the cart cannot be shown just now")


if __name__ == "__main__":
    main()
