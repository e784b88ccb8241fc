"""A shopping cart that loses neither an addition nor a removal, and needs no merge function.

It goes on through a dead node and a split. src/docs/cart.md explains it.

pip install ./tools/clients/python
python3 examples/cart.py 127.0.0.1:7400 ann +tea +milk -tea
"""

import argparse
import sys

import ringdove


class Cart:
    """The cart of one customer: a list of articles in a bucket of JSON documents."""

    def __init__(self, db: ringdove.Client, customer: str) -> None:
        self.carts: ringdove.Bucket[list[str]] = db.bucket("json:carts", available=True, retry_for=10)
        self.customer = customer

    def articles(self) -> list[str]:
        return self.carts.get(self.customer) or []

    def add(self, article: str) -> None:
        try:
            self.carts.update(self.customer, lambda cart: [*(cart or []), article])
        except ringdove.Unavailable:
            # Perhaps no replica of this key can be reached. An addition needs no read.
            self.carts.add(self.customer, [article])

    def remove(self, article: str) -> None:
        """Removes the additions that this client can see. A concurrent one stays."""
        entry = self.carts.read(self.customer)
        if entry.partial:
            raise ringdove.Unavailable("no replica of the cart can be reached", "level_not_met")
        # Each write of this program only adds or only removes, so none of them conflict.
        [cart] = entry.siblings or [[]]
        # An empty cart is written too. A delete of the key would lose against a concurrent addition,
        # and bring back the whole cart.
        self.carts.replace(entry, [it for it in cart if it != article])


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", action="store_true", help="use no other nodes than the endpoints")
    parser.add_argument("endpoints", help="HOST:PORT,...")
    parser.add_argument("customer")
    parser.add_argument("changes", nargs=argparse.REMAINDER, help="+ARTICLE or -ARTICLE")
    given = parser.parse_args()
    if any(change[:1] not in ("+", "-") for change in given.changes):
        parser.error("a change begins with + or -")
    cart = Cart(ringdove.connect(given.endpoints, discover=not given.only), given.customer)
    for change in given.changes:
        try:
            (cart.add if change[0] == "+" else cart.remove)(change[1:])
        except (ringdove.Unavailable, ringdove.UnknownOutcome) as error:
            sys.exit(f"{change} is not confirmed; try it again later: {error}")
    try:
        print("in the cart:", ", ".join(sorted(cart.articles())))
    except ringdove.Unavailable:
        print("the cart cannot be shown just now")


if __name__ == "__main__":
    main()
