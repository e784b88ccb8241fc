"""Running commands, and waiting for their effects."""

import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

# In seconds. Only a failing run waits this long.
PATIENCE = 120


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def ip(words: str) -> None:
    run("ip", *words.split())


def eventually(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"gave up waiting until {what}")
        time.sleep(0.5)


def run_phases(phases: Mapping[str, Callable[[], None]]) -> None:
    """Prints the time of each phase, for the line of the scenario."""
    for name, phase in phases.items():
        began = time.monotonic()
        print(f"## phase: {name}", file=sys.stderr, flush=True)
        phase()
        print(f"{name} {time.monotonic() - began:.0f} s", flush=True)
