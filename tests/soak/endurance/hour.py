"""Five real nodes under a steady load, with a kill, a pause or a ring change every minute.

Fails if an acknowledged write is lost, a node crashes, or memory, disk space or open files keep
growing. The nodes' logs and the plot of their resources stay in the output directory.
"""

import argparse
import random
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from launcher import PATIENCE, Failed, check_none_has_exited, kill
from members import Members
from resources import Sample, check_levelled_off, plot, sample
from workloads import POLICIES, Refused, Unknown, Workload, all_workloads

FAULTS = (Members.kill, Members.pause) * 2 + (Members.kill_most, Members.reweigh, Members.exchange, Members.lose_disk)
# In seconds. The pause keeps the load steady on any machine that is fast enough.
BETWEEN_STEPS = 0.04
BETWEEN_SAMPLES = 10
# A workload that succeeds less often has shown nothing.
SUCCESSES_PER_MINUTE_MIN = 50


def drive(workload: Workload, stop: threading.Event) -> None:
    while not stop.wait(BETWEEN_STEPS):
        with suppress(Refused, Unknown):
            workload.step()


def until_answered(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with suppress(Refused, Unknown):
            check()
            return
        time.sleep(0.1)
    raise AssertionError("a healthy cluster does not answer")


def audit(workload: Workload) -> None:
    for check in workload.audits():
        until_answered(check)


def operate(members: Members) -> None:
    """Runs one of the commands that an operator would run beside the load."""
    backup = members.home / "data" / "backup"
    shutil.rmtree(backup, ignore_errors=True)
    commands: list[list[str | Path]] = [
        ["keys", "s:1"],
        ["export", "-b", "db1"],
        ["history", "s:1", "-b", "db1"],
        ["top"],
        ["doctor"],
    ]
    done = members.first.attempt(*random.choice(commands))
    # These codes report a key without a value, siblings, and a problem that `doctor` has found.
    assert done.returncode in (0, 3, 4, 8), f"{done.args} has failed: {done.stderr[-2000:]}"
    if random.random() < 0.1:
        members.first.run("backup", backup, "--data", members.first.data)
        members.first.run("verify", backup)


class Run:
    def __init__(self, members: Members, minutes: int) -> None:
        self.members = members
        self.minutes = minutes
        self.samples: list[Sample] = []
        self.workloads = all_workloads(members)
        self._stop = threading.Event()
        self._began = time.monotonic()

    def minute(self) -> float:
        return (time.monotonic() - self._began) / 60

    def play(self) -> None:
        with ThreadPoolExecutor(len(self.workloads) + 1) as pool:
            running: list[Future[None]] = [pool.submit(drive, it, self._stop) for it in self.workloads]
            running.append(pool.submit(self._measure))
            for future in running:
                future.add_done_callback(lambda _: self._stop.set())
            try:
                self._disturb()
            finally:
                self._stop.set()
            for future in running:
                future.result()
            list(pool.map(audit, self.workloads))
        for workload in self.workloads:
            outcomes = workload.client.outcomes
            print(f"{workload.name}: {dict(outcomes)}")
            assert outcomes["done"] >= SUCCESSES_PER_MINUTE_MIN * self.minutes, "too few requests have succeeded"

    def _measure(self) -> None:
        while not self._stop.wait(BETWEEN_SAMPLES):
            for member in self.members.all:
                self.samples += sample(member, self.minute())

    def _disturb(self) -> None:
        faults: list[Callable[[Members], None]] = []
        # A fault that takes longer than its minute delays the next one, so that no two overlap.
        while self.minute() < self.minutes and not self._stop.is_set():
            began = self.minute()
            faults = faults or random.sample(FAULTS, len(FAULTS))
            fault = faults.pop()
            print(f"minute {began:.1f}: {fault.__name__}", end="", flush=True)
            fault(self.members)
            self.members.wait_until_healthy()
            print(f", healthy after {(self.minute() - began) * 60:.0f} s", flush=True)
            operate(self.members)
            self._stop.wait((began + 1 - self.minute()) * 60)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the program ringdove")
    parser.add_argument("output", type=Path, help="gets the directory `run`, which replaces an earlier one")
    parser.add_argument("--minutes", type=int, choices=range(1, 1441), default=60, metavar="N")
    options = parser.parse_args()
    home = options.output.resolve() / "run"
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    members = Members(options.binary.resolve(strict=True), home)
    run = Run(members, options.minutes)
    watch = None
    try:
        members.found()
        for policy in POLICIES:
            members.first.run("bucket", "set", *policy)
        words = ["watch", "--prefix", "s:", "--endpoint", members.first.address]
        with (home / "watch.log").open("w") as log:
            watch = subprocess.Popen([members.binary, *words], stdout=subprocess.DEVNULL, stderr=log)
        run.play()
        assert watch.poll() is None, "the watch has ended"
        check_none_has_exited(members.all)
    except Failed:
        print(f"\n# doctor\n{members.first.attempt('doctor').stdout}")
        raise
    finally:
        if watch is not None:
            watch.kill()
            watch.wait()
        kill(members.all)
        if run.samples:
            (home / "endurance.svg").write_text(plot(run.samples))
    members.check_no_panic()
    check_levelled_off(run.samples)
    shutil.rmtree(home / "data")
    print("Nothing acknowledged was lost, no node has crashed, and the resources have levelled off.")


if __name__ == "__main__":
    main()
