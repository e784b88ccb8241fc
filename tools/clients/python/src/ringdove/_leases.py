"""A lease, as steps without I/O.

Invariant: the client counts a lease as held for less time than the cluster does, from the start of its last request.
"""

import math
import os
import time
from typing import Any

from ._cluster import Call, Steps, pauses
from ._errors import Error, Unavailable, UnknownOutcome
from ._operations import Operations
from ._values import Key, Seconds, duration, key_text, seconds

# The parts of the TTL after which a lease is renewed, and for which it counts as held. Clocks differ in their rates.
RENEW_AFTER = 0.3
VALID_FOR = 0.9


class LeaseSteps:
    def __init__(self, bucket: Operations[Any], key: Key, ttl: Seconds) -> None:
        self.fence: int | None = None
        self.renewal_pause = RENEW_AFTER * seconds(ttl)
        self._bucket = bucket
        # A renewal or a release has no purpose once the TTL has passed.
        self._hasty = bucket.using({"retry_for": min(bucket.retry_for, seconds(ttl))})
        self._name = f"{bucket.bucket}/{key_text(key)}"
        self._path = bucket.path("lease", key_text(key))
        self._ttl = ttl
        self._valid_until = -math.inf

    def is_held(self) -> bool:
        return time.monotonic() < self._valid_until

    def acquire(self, wait: Seconds = 0) -> Steps[bool]:
        """Takes the lease. False if another holder still has it after `wait`."""
        deadline, backoff = time.monotonic() + seconds(wait), pauses()
        # With one ID for all tries, the lease is not lost to an attempt of this client that arrives late.
        headers = {"idempotency-key": os.urandom(16).hex(), "ringdove-writer": self._bucket.cluster.writer}
        while True:
            # If retries have used up the TTL, a renewal tells whether the lease is still there.
            if (yield from self._hold(self._bucket, "POST", headers)) and (self.is_held() or (yield from self.renew())):
                return True
            if time.monotonic() >= deadline:
                return False
            yield max(0.0, min(next(backoff), deadline - time.monotonic()))

    def renew(self) -> Steps[bool]:
        """Starts the TTL again. False if the lease is lost."""
        return self.fence is not None and (yield from self._hold(self._hasty, "PUT", {"ringdove-fence": str(self.fence)}))

    def release(self) -> Steps[None]:
        """Gives the lease up, if this object has acquired it."""
        fence, self.fence, self._valid_until = self.fence, None, -math.inf
        if fence is not None:
            yield from self._hasty.attempt(Call("DELETE", self._path, "", {"ringdove-fence": str(fence)}, writes=True, expects=("lease_lost",)))

    def _hold(self, bucket: Operations[Any], method: str, headers: dict[str, str]) -> Steps[bool]:
        began, headers = time.monotonic(), headers | {"ringdove-ttl": duration(self._ttl)}
        call = Call(method, self._path, "", headers, writes=True, expects=("lease_held", "lease_lost"))
        response = yield from bucket.send(call)
        # A release may have come during a renewal.
        if method == "PUT" and headers["ringdove-fence"] != str(self.fence):
            return False
        if response.status == 200:
            self.fence, self._valid_until = response.json()["fence"], began + VALID_FOR * seconds(self._ttl)
        elif method == "PUT":
            self._valid_until = -math.inf
        return response.status == 200

    def keep(self) -> Steps[bool]:
        """One renewal in the background. Returns whether further ones have a purpose."""
        try:
            return (yield from self.renew())
        except Unavailable, UnknownOutcome:
            return self.is_held()
        except Error:
            return False

    def leave(self, has_failed: bool) -> Steps[None]:
        """Ends a `with` block, which must learn if it has not had the lease all the time."""
        was_held = self.is_held()
        try:
            yield from self.release()
        except Unavailable, UnknownOutcome:
            # The work is done, and the lease ends with its TTL.
            pass
        if not was_held and not has_failed:
            raise Error(f"the lease {self._name} was lost before its block ended", "lease_lost")
