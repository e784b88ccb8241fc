"""Sessions of a web site, with the standard Redis client: `pip install redis`.

python3 examples/sessions.py [redis://127.0.0.1:7400]
"""

import json
import secrets
import sys

import redis

TTL_SECONDS = 1800


class Sessions:
    """Sessions that end half an hour after they were last used."""

    def __init__(self, url: str) -> None:
        self.store = redis.Redis.from_url(url, decode_responses=True)

    def begin(self, user: str) -> str:
        """Begins a session, and returns its name for the cookie."""
        name = secrets.token_urlsafe(16)
        self.store.set(f"session:{name}", json.dumps({"user": user}), ex=TTL_SECONDS)
        return name

    def user(self, name: str) -> str | None:
        """The user of a session. Reading it renews its TTL of half an hour."""
        session = self.store.getex(f"session:{name}", ex=TTL_SECONDS)
        return json.loads(session)["user"] if session else None

    def end(self, name: str) -> None:
        """Ends a session."""
        self.store.delete(f"session:{name}")


def main() -> None:
    sessions = Sessions(sys.argv[1] if len(sys.argv) > 1 else "redis://127.0.0.1:7400")
    name = sessions.begin("ann")
    print("logged in:", sessions.user(name))
    sessions.end(name)
    print("logged out:", sessions.user(name))


if __name__ == "__main__":
    main()
