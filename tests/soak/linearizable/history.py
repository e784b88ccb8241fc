"""What the clients saw, and the verdict of Porcupine on it."""

import json
import subprocess
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Literal

from launcher import Failed, check

# `unmet`: the condition did not hold. `refused`: an error promised that there was no effect.
Outcome = Literal["done", "unmet", "refused", "unknown"]


@dataclass
class Operation:
    """One request and its reply. The empty string stands for a key that does not exist."""

    key: str
    # The step of the model in checker/model.go, and the command that was sent for it.
    kind: str
    via: str
    # The value to write, or the name of a lease's holder. No two operations have the same.
    value: str = ""
    expected: str = ""
    amount: int = 0
    fence: int = 0
    # Times are in nanoseconds, on the monotonic clock.
    ttl: int = 0
    called: int = 0
    returned: int = 0
    client: int = 0
    node: int = 0
    outcome: Outcome = "unknown"
    # What the reply shows, if anything: the value before a write, or the sum or the lease after it.
    seen: str | None = None
    seen_fence: int = 0
    # The entity tag of the value that was read or written.
    version: str = ""
    error: str = ""


History = list[Operation]


def is_linearizable(history: History, checker: Path, file: Path) -> bool:
    file.write_text("".join(json.dumps(asdict(it)) + "\n" for it in history))
    done = subprocess.run([checker, file], capture_output=True, text=True, check=False)
    check(done.returncode in (0, 1), f"the checker gave no verdict:\n{done.stderr}")
    print(f"  {file.name}: {done.stdout.splitlines()[0]}", flush=True)
    return done.returncode == 0


def check_versions(history: History) -> None:
    """The model treats `if-match` as a comparison with the value that had the tag. That is right
    only if each value has one tag, and each tag one value."""
    tagged = {(it.key, it.version, it.seen or it.value) for it in history if it.version}
    check(len({(key, tag) for key, tag, _ in tagged}) == len(tagged), "two values have one entity tag")
    check(len({(key, value) for key, _, value in tagged}) == len(tagged), "a value has two entity tags")


# Each of these returns the place of an operation in the history of one key, and a result that this
# operation cannot have had. They search from the end, so that the checker must get that far.
Falsified = tuple[int, Operation] | None


def stale_read(history: History) -> Falsified:
    reads = [(at, it) for at, it in enumerate(history) if it.kind == "read" and it.outcome == "done"]
    if not reads or not history[0].key.startswith("register"):
        return None
    at, last = reads[-1]
    # A value never comes back, so it is stale once a later read has returned another.
    for _, newer in reversed(reads):
        for _, older in reversed(reads):
            is_ordered = older.returned < newer.called and newer.returned < last.called
            if is_ordered and older.seen and older.seen != newer.seen:
                return at, replace(last, seen=older.seen)
    return None


def refused_write_with_effect(history: History) -> Falsified:
    seen = {it.seen for it in history}
    for at, it in reversed(list(enumerate(history))):
        if it.kind == "set_if_equal" and it.outcome == "done" and it.value in seen:
            return at, replace(it, outcome="refused")
    return None


def wrong_sum(history: History) -> Falsified:
    for at, it in reversed(list(enumerate(history))):
        if it.kind == "add" and it.seen:
            # All amounts are even.
            return at, replace(it, seen=str(int(it.seen) + 1))
    return None


def repeated_fencing_number(history: History) -> Falsified:
    match [(at, it) for at, it in enumerate(history) if it.kind == "acquire" and it.outcome == "done"]:
        case [*_, (_, earlier), (at, later)]:
            return at, replace(later, seen_fence=earlier.seen_fence)
    return None


FALSIFICATIONS: list[Callable[[History], Falsified]] = [
    stale_read,
    refused_write_with_effect,
    wrong_sum,
    repeated_fencing_number,
]


def check_falsified_results_are_refuted(history: History, checker: Path, home: Path, is_ordinary: bool) -> None:
    """Shows that the check can fail on a history of this size, with its unknown outcomes."""
    by_key: dict[str, History] = {}
    for operation in history:
        by_key.setdefault(operation.key, []).append(operation)
    for falsify in [stale_read, wrong_sum] if is_ordinary else FALSIFICATIONS:
        for of_key in sorted(by_key.values(), key=len, reverse=True):
            if found := falsify(of_key):
                at, falsified = found
                changed = [*of_key[:at], falsified, *of_key[at + 1 :]]
                file = home / f"falsified-{falsify.__name__}.jsonl"
                check(not is_linearizable(changed, checker, file), f"the checker has accepted {falsified}")
                break
        else:
            raise Failed(f"the history has no operation for {falsify.__name__}")
