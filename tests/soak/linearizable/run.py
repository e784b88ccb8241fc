"""Serial operations on real nodes that are killed, paused and split, checked by Porcupine.

Ends with exit code 1 if a history is not linearizable, if a falsified history is accepted, or if
too little has happened. The histories and the nodes' logs stay in the output directory.

This needs root, and leaves the machine's network as it was.
"""

import argparse
import os
import random
import shutil
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import launcher
from cluster import make_network, make_nodes
from faults import FAULTS
from history import (
    check_falsified_results_are_refuted,
    check_versions,
    is_linearizable,
)
from launcher import Failed, Node, check, check_none_has_exited, eventually
from workload import FAMILIES, ORDINARY, Client, Workload

# The nodes and copies of each cluster. With more nodes than copies, requests are forwarded.
CLUSTERS = {"3x3": (3, 3), "5x3": (5, 3), "5x5": (5, 5)}
# How long the clients of a node wait for a reply, in seconds. One gives up early and leaves its
# request behind. The other outlasts the node's timeout, and so gets its verdict.
CLIENT_PATIENCE = (1.5, 10.0)
# In seconds. Short faults end before the failure detector notices them, and long ones outlast the
# timeout of a request.
FAULT_LENGTHS = (0.5, 2.0, 4.0, 7.0)
# The successes that each node must add before the next fault.
SUCCESSES_BETWEEN_FAULTS = 30
# The least that a round of all faults must show.
SUCCESSES_OF_EACH_COMMAND, SUCCESSES_DURING_FAULTS, UNKNOWN_OUTCOMES = 3, 50, 3

# When each fault began and ended, on the clock of the history.
Periods = list[tuple[int, int]]


def wait_for_progress(nodes: list[Node], workload: Workload) -> None:
    first = len(workload.history)

    def has_progressed() -> bool:
        check_none_has_exited(nodes)
        done = Counter(it.node for it in workload.history[first:] if it.outcome == "done")
        return workload.stop.is_set() or all(done[node] >= SUCCESSES_BETWEEN_FAULTS for node in range(len(nodes)))

    eventually("operations succeed at every node", has_progressed)


def inject_faults(nodes: list[Node], workload: Workload, rounds: int) -> Periods:
    periods = []
    wait_for_progress(nodes, workload)
    for fault in random.sample(FAULTS * rounds, len(FAULTS) * rounds):
        shuffled, length = random.sample(nodes, len(nodes)), random.choice(FAULT_LENGTHS)
        print(f"  at {time.monotonic():.3f} s: {fault.__name__} of {[it.name for it in shuffled]} for {length} s", flush=True)
        with fault(shuffled):
            began = time.monotonic_ns()
            if workload.stop.wait(length):
                break
            periods.append((began, time.monotonic_ns()))
        wait_for_progress(nodes, workload)
    return periods


def record(nodes: list[Node], workload: Workload, rounds: int) -> Periods:
    launcher.start(nodes, seeds=nodes)
    launcher.wait_until_healthy(nodes, len(nodes))
    places = [(node, patience) for patience in CLIENT_PATIENCE for node in range(len(nodes))]
    clients = [Client(workload, number, *place) for number, place in enumerate(places)]
    with ThreadPoolExecutor(len(clients)) as pool:
        running = [pool.submit(client.run) for client in clients]
        for future in running:
            future.add_done_callback(lambda _: workload.stop.set())
        try:
            periods = inject_faults(nodes, workload, rounds)
        finally:
            workload.stop.set()
        for future in running:
            future.result()
    # These reads show a write that was lost, or was applied late, after the clients had left a key.
    for key in sorted({it.key for it in workload.history}):
        for client in clients[-len(nodes) :]:
            eventually(f"n{client.node} has read {key}", partial(client.read, key))
    for client in clients:
        client.close()
    check_none_has_exited(nodes)
    return periods


def check_enough_has_happened(workload: Workload, periods: Periods, rounds: int) -> None:
    """A history of nothing but errors is linearizable, too."""
    history = workload.history
    outcomes = Counter(it.outcome for it in history)
    done = [it for it in history if it.outcome == "done"]
    during = sum(any(began < it.called and it.returned < ended for began, ended in periods) for it in done)
    print(f"  {len(periods)} faults, {len(history)} operations: {dict(outcomes)}; {during} done during a fault")
    check(len(periods) == len(FAULTS) * rounds, "some faults were left out")
    check(during >= SUCCESSES_DURING_FAULTS * rounds, "too few operations have succeeded during the faults")
    check(outcomes["unknown"] >= UNKNOWN_OUTCOMES * rounds, "the faults have interrupted too few operations")
    by_command = Counter(it.via for it in done)
    for via in {via for family in workload.families.values() for _, via in family}:
        check(by_command[via] >= SUCCESSES_OF_EACH_COMMAND * rounds, f"{via} has succeeded {by_command[via]} times")


def play(nodes: list[Node], home: Path, checker: Path, rounds: int, is_ordinary: bool) -> None:
    workload = Workload(ORDINARY if is_ordinary else FAMILIES)
    shutil.rmtree(home, ignore_errors=True)
    try:
        periods = record(nodes, workload, rounds)
    finally:
        launcher.kill(nodes)
        # Also after another failure, which the history may explain.
        is_correct = not workload.history or is_linearizable(workload.history, checker, home / "history.jsonl")
    check(is_correct, "the history is not linearizable")
    check_versions(workload.history)
    check_enough_has_happened(workload, periods, rounds)
    check_falsified_results_are_refuted(workload.history, checker, home, is_ordinary)
    shutil.rmtree(home / "data")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the program ringdove")
    parser.add_argument("checker", type=Path, help="the program that is built from checker/")
    parser.add_argument("output", type=Path, help="gets a directory for each cluster, which replaces an earlier one")
    parser.add_argument("--rounds", type=int, choices=range(1, 101), default=4, metavar="N", help="of all faults")
    parser.add_argument("--clusters", nargs="+", choices=CLUSTERS, default=list(CLUSTERS), help="nodes x copies")
    parser.add_argument("--ordinary", action="store_true", help="send ordinary Redis commands, which are not promised to pass")
    parser.add_argument("--unshared", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    binary, checker = options.binary.resolve(strict=True), options.checker.resolve(strict=True)
    if not options.unshared:
        os.execvp("unshare", ["unshare", "--mount", "--net", sys.executable, *sys.argv, "--unshared"])
    make_network(max(nodes for nodes, _ in CLUSTERS.values()))
    for name in options.clusters:
        nodes, copies = CLUSTERS[name]
        print(f"{nodes} nodes, {copies} copies", flush=True)
        home = options.output.resolve() / name
        try:
            play(make_nodes(binary, home, nodes, copies), home, checker, options.rounds, options.ordinary)
        except Failed as error:
            sys.exit(f"FAILED: {error}\nThe history and the nodes' logs are in {home}")
    print("All histories are linearizable, and all falsified ones were refuted.")


if __name__ == "__main__":
    main()
