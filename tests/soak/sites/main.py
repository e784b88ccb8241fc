"""Six real nodes in two sites 40 ms apart: main.py BINARY

Adds a site, cuts and heals the link, destroys each site in turn, and removes one, while Redis
clients check every reply. A wrong reply, an error or a lost write ends the run with exit code 1.
Times and traffic are only printed, as the rows of the table in tools/speed/README.md.

This needs root, and leaves the machine as it was.
"""

import os
import secrets
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import redis
from clients import TTL, Client, clients_of, connect, pipelined, sentinel, traffic
from launcher import Failed, check, eventually, kill
from network import ROUND_TRIP, SITES, Link
from nodes import Site, replicas_are_equal

MIB = 1 << 20
# The data of the first site, which no client changes later.
DOCUMENTS, DOCUMENT_BYTES = 500, 32 << 10
# The keys that both sites write during the cut.
SHARED = [f"shared:{at}" for at in range(1000)]
LARGE_VALUES = 8
# In seconds.
MEASUREMENT, CUT, SHORT_TTL = 10, 20, 10


def milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:.1f} ms" if seconds < 0.01 else f"{seconds * 1000:,.0f} ms"


def percentiles(latencies: list[float]) -> str:
    p50, p99 = (milliseconds(latencies[len(latencies) * share // 100]) for share in (50, 99))
    return f"p50 {p50}, p99 {p99}"


class Run:
    def __init__(self, a: Site, b: Site) -> None:
        self.link = Link()
        self.a, self.b = a, b
        self.clients: dict[Site, list[Client]] = {site: clients_of(site, "first") for site in (a, b)}
        self.all_clients = self.clients[a] + self.clients[b]
        # The siblings that each key must have, beside the sessions of the clients.
        self.written: dict[str, set[str]] = {}
        self.rows: list[str] = []
        self.began = time.monotonic()

    def step(self, what: str) -> None:
        print(f"{time.monotonic() - self.began:4.0f} s  {what}", flush=True)

    def row(self, what: str, figure: str) -> None:
        self.rows.append(f"| {what} | {figure} |")
        print(f"        {what}: {figure}", flush=True)

    def write(self, site: Site, values: dict[str, str]) -> None:
        check(all(pipelined(site, [("SET", *pair) for pair in values.items()])), "a SET was not acknowledged")
        self.written |= {key: {value} for key, value in values.items()}

    def expected_sessions(self) -> dict[str, set[str]]:
        sessions = (pair for client in self.all_clients for pair in client.sessions.items())
        return {key: {value} if value else set() for key, value in sessions}

    def check_nothing_is_lost(self, *sites: Site) -> None:
        """Each node has exactly the acknowledged values, without help from read repair."""
        expected = self.written | self.expected_sessions()
        eventually("all replicas are equal", lambda: replicas_are_equal(sites, list(expected)))
        found = sites[0].read(expected, "one")
        for key, values in expected.items():
            has = {it["value"] for it in found.get(key, [])}
            check(has == values, f"{key} has {[it[-20:] for it in has]}, not {[it[-20:] for it in values]}")

    def found_first_site(self) -> None:
        self.step("three nodes in a, with data")
        self.a.start(seeds=self.a)
        self.a.wait_until_healthy(3)
        self.a.apply("copies", "a=3")
        self.write(self.a, {f"document:{at}": secrets.token_hex(DOCUMENT_BYTES // 2) for at in range(DOCUMENTS)})
        self.write(self.a, dict.fromkeys(SHARED, "before"))

    def add_site(self, new: Site, old: Site) -> tuple[float, int]:
        """Returns how long the change took, and the bytes that crossed the link meanwhile."""
        self.step(f"adding {new.zone} under load")
        with traffic(self.clients[old]):
            new.start(seeds=old)
            new.wait_until_healthy(6)
            check(old.nodes[0].json("status")["copies"] == 3, "the new nodes changed the number of copies")
            began, before = time.monotonic(), self.link.crossed()
            old.apply("copies", "a=3", "b=3")
            took, crossed = time.monotonic() - began, self.link.crossed() - before
        for partition in new.nodes[0].json("ring")["partitions"]:
            check(sorted(partition["owners"]) == sorted(old.names + new.names), f"a replica is missing: {partition}")
        self.check_nothing_is_lost(new, old)
        return took, crossed

    def add_second_site(self) -> None:
        size = sum(len(key) + len(value) for key, values in self.written.items() for value in values)
        took, crossed = self.add_site(self.b, self.a)
        self.row(f"adding the second site to {size / MIB:.0f} MiB of data", f"{took:.1f} s")
        self.row("times that this data crosses the link", f"{crossed / size:.2f}")

    def measure_latency(self) -> None:
        self.step("sessions in both sites")
        with traffic(self.all_clients) as latencies:
            time.sleep(MEASUREMENT)
        self.row("latency at cluster-wide `quorum`", percentiles(latencies))

        self.a.nodes[0].run("bucket", "set", "default", "--local", "--available")
        nodes = self.a.nodes + self.b.nodes
        eventually("each node has the policy", lambda: all("local" in node.run("bucket", "list") for node in nodes))
        with traffic(self.all_clients) as latencies:
            time.sleep(MEASUREMENT)
        self.row("latency at local `quorum`", percentiles(latencies))
        # This also counts requests that were slow for another reason, so it is an upper bound.
        slow = sum(latency >= ROUND_TRIP for latency in latencies)
        self.row("local requests that take a round trip or longer", f"{100 * slow / len(latencies):.1f} % of {len(latencies):,}")

    def check_sentinel(self) -> None:
        for site in (self.a, self.b):
            for node in range(3):
                with connect(site, node) as store:
                    host, _ = store.sentinel_get_master_addr_by_name("ringdove", return_responses=True)
                check(host in site.hosts, f"Sentinel in {site.zone} names the primary {host}")
            replicas = [host for host, _ in sentinel(site).discover_slaves("ringdove")]
            check(replicas and set(replicas) < set(site.hosts), f"Sentinel in {site.zone} names the replicas {replicas}")

    def measure_large_values(self) -> None:
        self.step("large values")
        keys = [f"large:{at}" for at in range(LARGE_VALUES)]
        before = self.link.crossed()
        for at, key in enumerate(keys):
            with connect((self.a, self.b)[at % 2], at % 3) as store:
                store.set(key, secrets.token_hex(MIB // 2))
            time.sleep(0.25)
        # Long enough for any second copy by a hedge or by anti-entropy.
        time.sleep(4)
        eventually("all replicas have the large values", lambda: replicas_are_equal((self.a, self.b), keys))
        self.row("times that a value of 1 MiB crosses the link", f"{(self.link.crossed() - before) / MIB / len(keys):.2f}")
        pipelined(self.a, [("DEL", key) for key in keys])
        self.written |= {key: set() for key in keys}

    def use_every_key(self, site: Site, before: dict[str, set[str]]) -> None:
        for (key, values), reply in zip(before.items(), pipelined(site, [("GET", key) for key in before]), strict=True):
            check(reply in values if values else reply is None, f"in the cut, {site.zone} reads a wrong value of {key}")
        check(all(pipelined(site, [("SET", key, site.zone) for key in SHARED])), "a SET was not acknowledged")
        replies = pipelined(site, [("GET", key) for key in SHARED])
        check(set(replies) == {site.zone}, f"in the cut, {site.zone} does not read its own writes")

    def cut_and_heal(self) -> None:
        self.step("cutting the link")
        a, b, both = self.a, self.b, (self.a, self.b)
        self.write(a, {"deleted": "before", "renewed": "before", "expired": "before"})
        pipelined(a, [("EXPIRE", "renewed", SHORT_TTL), ("EXPIRE", "expired", SHORT_TTL)])
        eventually("both sites have the TTLs", lambda: replicas_are_equal(both, ["deleted", "renewed", "expired"]))
        lasting = {key: values for key, values in self.written.items() if key not in ("renewed", "expired")}

        with traffic(self.all_clients) as latencies:
            time.sleep(1)
            self.link.cut()
            cut_at = time.monotonic()
            check(pipelined(a, [("EXPIRE", "renewed", TTL)]) == [True], "a could not renew a TTL in the cut")
            for site in both:
                site.wait_until_alone()
        self.row("longest request when the link is cut", milliseconds(latencies[-1]))

        with traffic(self.all_clients), ThreadPoolExecutor() as pool:
            list(pool.map(self.use_every_key, both, (lasting, lasting)))
            for site in both:
                with connect(site) as store:
                    check(set(store.keys("shared:*")) == set(SHARED), f"in the cut, KEYS in {site.zone} is wrong")
                    check(set(store.scan_iter("shared:*", 500)) == set(SHARED), f"in the cut, SCAN in {site.zone} is wrong")
            check(pipelined(b, [("DEL", "deleted")]) == [1], "b could not delete a key in the cut")
            self.check_sentinel()
            time.sleep(max(0, cut_at + CUT - time.monotonic()))
            # b has missed the renewal, so it hides the value. It must not delete it.
            for site, replies in ((a, ["before", None, "before"]), (b, [None, None, None])):
                got = pipelined(site, [("GET", "renewed"), ("GET", "expired"), ("GET", "deleted")])
                check(got == replies, f"in the cut, {site.zone} reads {got}, not {replies}")
        self.row("keys that each site reads and writes in the cut", "all, without an error")
        self.written |= {key: {"a", "b"} for key in SHARED} | {"deleted": set(), "expired": set()}

        self.step("healing the link")
        changed = [*SHARED, "deleted", "renewed", *self.expected_sessions()]
        # The clients go on with other sessions, because the replicas of a key that is being written differ.
        later = clients_of(a, "later") + clients_of(b, "later")
        self.all_clients += later
        with traffic(later) as latencies:
            self.link.heal()
            healed_at = time.monotonic()
            # Comparing all keys again and again would take CPU time from the nodes.
            eventually("all nodes have the siblings", lambda: all(it.metric("ringdove_conflicts ") >= 3 * len(SHARED) for it in both))
            self.step(f"all nodes have the siblings after {time.monotonic() - healed_at:.1f} s")
            eventually("all replicas are equal", lambda: replicas_are_equal(both, changed))
            took = time.monotonic() - healed_at
        self.row(f"all replicas are equal after a cut of {healed_at - cut_at:.0f} s", f"{took:.1f} s")
        self.row("longest request when the link heals", milliseconds(latencies[-1]))
        self.row("answers below local `quorum` until then", str(a.short_answers() + b.short_answers()))
        self.check_nothing_is_lost(a, b)
        for site in both:
            site.wait_until_healthy(6)

    def lose_site(self, lost: Site, left: Site, *, had_oldest: bool) -> None:
        self.step(f"destroying {lost.zone}")
        with traffic(self.clients[left]):
            names = lost.destroy()
            began = time.monotonic()
            left.wait_until_alone()
            if had_oldest:
                command = ["force-epoch", "--left", ",".join(left.names), "--others-are-gone"]
            else:
                command = ["apply", "leave", *names, "--lost"]
            # Both are refused until the other members have been silent for some seconds.
            eventually(f"{' '.join(command)} succeeds", lambda: left.nodes[0].attempt(*command).returncode == 0)
            if had_oldest:
                left.apply("leave", *names, "--lost")
            left.apply("copies", f"{left.zone}=3")
            left.wait_until_healthy(3)
            took = time.monotonic() - began
        self.row(f"healthy again after losing the site {'with' if had_oldest else 'without'} the oldest member", f"{took:.1f} s")
        self.check_nothing_is_lost(left)

    def remove_site(self, old: Site, left: Site) -> None:
        self.step(f"removing {old.zone}")
        with traffic(self.clients[left]):
            with traffic(self.clients[old]):
                time.sleep(1)
            began = time.monotonic()
            left.apply("copies", f"{left.zone}=3")
            left.apply("leave", *old.names)
            took = time.monotonic() - began
            old.destroy()
            left.wait_until_healthy(3)
        self.row("removing a site", f"{took:.1f} s")
        self.check_nothing_is_lost(left)

    def play(self) -> None:
        self.found_first_site()
        self.add_second_site()
        self.measure_latency()
        self.check_sentinel()
        self.measure_large_values()
        self.cut_and_heal()
        self.lose_site(self.b, self.a, had_oldest=False)
        self.add_site(self.b, self.a)
        self.lose_site(self.a, self.b, had_oldest=True)
        self.add_site(self.a, self.b)
        self.remove_site(self.b, self.a)
        self.row("acknowledged writes that were lost", "none")
        self.step("done")
        print("\n| measurement | result |\n|---|---|", *self.rows, sep="\n")


def explain_failure(sites: list[Site], home: Path) -> None:
    for site in sites:
        if site.names:
            for command in ("status", "doctor"):
                done = site.nodes[0].attempt(command)
                print(f"\n# {command} in {site.zone}\n{done.stdout}{done.stderr}")
            # A short read may be stale. Here that means that a node was too slow to answer its neighbours.
            with suppress(OSError):
                print(f"# short answers in {site.zone}: {site.short_answers()}")
    for log in sorted(home.glob("*.log")):
        print(f"\n# {log.name}", *log.read_text().splitlines()[-10:], sep="\n")


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit("usage: main.py BINARY")
    binary = Path(sys.argv[1]).resolve(strict=True)
    if sys.argv[2:] != ["--unshared"]:
        os.execvp("unshare", ["unshare", "--mount", "--net", sys.executable, __file__, str(binary), "--unshared"])
    # `ip netns` keeps its names there.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    with tempfile.TemporaryDirectory() as home:
        sites = [Site(zone, binary, Path(home)) for zone in SITES]
        try:
            Run(*sites).play()
        except (Failed, redis.RedisError) as error:
            explain_failure(sites, Path(home))
            sys.exit(f"FAILED: {error}")
        finally:
            kill(node for site in sites for node in site.nodes)


if __name__ == "__main__":
    main()
