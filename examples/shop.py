"""A small shop on the Python client alone: unique names, sessions, carts, stock, and orders in pages.

    python3 examples/shop.py [HOST:PORT,…]

Each kind of data is in the kind of bucket that keeps its promise, also in a split:

- A name has one owner, and no article is sold more often than it was in stock. Those two need a majority.
- A logout is final, even beside a request that renews the session.
- A cart takes changes on every side, loses none, and gets no removed article back.
"""

import secrets
import sys
import time
from datetime import timedelta

import ringdove

SESSION_TTL = timedelta(minutes=30)


class SoldOut(Exception):
    """An article is not in stock."""


class Shop:
    def __init__(self, db: ringdove.Client) -> None:
        self.names: ringdove.Bucket[str] = db.bucket("names")
        self.sessions: ringdove.Bucket[str] = db.bucket("sessions", ttl=SESSION_TTL)
        self.carts: ringdove.Bucket[list[str]] = db.bucket("json:carts", available=True)
        self.stock: ringdove.Bucket[int] = db.bucket("serial:stock")
        self.orders: ringdove.Bucket[str] = db.bucket("orders")

    def register(self, name: str, email: str) -> bool:
        return self.names.put_if_absent(name, email)

    def log_in(self, name: str) -> str:
        session = secrets.token_urlsafe()
        self.sessions.put(session, name)
        return session

    def user_of(self, session: str) -> str | None:
        # Unlike a write of the session, a new TTL cannot undo a concurrent logout.
        return self.sessions.get(session) if self.sessions.expire(session, SESSION_TTL) else None

    def log_out(self, session: str) -> None:
        self.sessions.delete(session)

    def add(self, name: str, article: str) -> None:
        self.carts.update(name, lambda cart: [*(cart or []), article])

    def remove(self, name: str, article: str) -> None:
        self.carts.update(name, lambda cart: [it for it in cart or [] if it != article])

    def restock(self, article: str, count: int) -> None:
        self.stock.update(article, lambda left: (left or 0) + count)

    def buy(self, name: str, article: str) -> None:
        """The stock goes first. So a failure in between can leave an article unsold, but never sells one twice."""

        def take_one(left: int | None) -> int:
            if not left:
                raise SoldOut(article)
            return left - 1

        self.stock.update(article, take_one)
        self.orders.put(f"{name}/{time.time_ns()}-{secrets.token_hex(4)}", article)
        self.remove(name, article)

    def orders_of(self, name: str, start: str | None = None, size: int = 10) -> tuple[list[str], str | None]:
        """A page of orders, the oldest first, and the `start` of the next page."""
        found = list(self.orders.items(f"{name}/", start=start, limit=size + 1))
        return [article for _, article in found[:size]], found[size][0] if len(found) > size else None


def main() -> None:
    with ringdove.connect(sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7400") as db:
        shop = Shop(db)
        print("ann is new:", shop.register("ann", "ann@example.com"))
        print("logged in:", shop.user_of(shop.log_in("ann")))
        shop.restock("tea", 1)
        shop.add("ann", "tea")
        shop.buy("ann", "tea")
        print("orders:", shop.orders_of("ann")[0])


if __name__ == "__main__":
    main()
