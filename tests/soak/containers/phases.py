"""What happens to a cluster in a scenario. Each phase continues with the cluster that the previous one has left."""

import json
import time

from image import Container
from platforms import Kubernetes, Platform
from processes import PATIENCE, eventually, ip, run

# In seconds: how long DNS lags behind the start of a container.
DNS_DELAY = 4


def wait_until_healthy(node: Container) -> None:
    run(*node.command("ringdove", "status", "--wait", f"{PATIENCE}s"))


def write(node: Container, value: str) -> None:
    run(*node.command("ringdove", "put", "greeting", value, "--write-level", "all"))


def check_value(node: Container, value: str) -> None:
    read = run(*node.command("ringdove", "get", "greeting", "--read-level", "all"))
    assert read == value, f"{node.name} read {read!r} instead of {value!r}"


class Cluster:
    def __init__(self, platform: Platform) -> None:
        self.platform = platform
        self.nodes = platform.nodes
        self.id = ""
        self.value = ""

    def found(self) -> None:
        platform = self.platform
        for name in platform.names():
            platform.start(platform.add(name))
        if isinstance(platform, Kubernetes):
            # A pod that has not found the others must not be restarted, and must not get clients.
            eventually("all pods have started", lambda: all(platform.probe(pod, "startupProbe") for pod in self.nodes))
            assert all(platform.probe(pod, "livenessProbe") for pod in self.nodes), "a waiting pod is not live"
            assert not any(map(platform.is_ready, self.nodes)), "a pod is ready before DNS has any record"
        self.publish_late()
        self.settle()
        self.write_and_read("founded")

    def grow(self) -> None:
        for name in self.platform.further_names():
            self.platform.start(self.platform.add(name))
        self.publish_late()
        self.settle()
        self.read()
        self.write_and_read("grown")

    def move_one(self) -> None:
        """A node comes back at other addresses, while DNS still has its previous ones."""
        self.nodes[-1].stop()
        self.platform.start(self.nodes[-1])
        # A node of the Compose file advertises its name, which Docker's DNS updates with the start.
        if not isinstance(self.platform, Kubernetes):
            self.platform.publish(self.nodes)
        self.settle()
        self.write_and_read("moved")

    def restart_all(self) -> None:
        """No node is where the others remember it, so they can meet only through the seed name."""
        self.stop()
        # Docker's DNS forgets a container when it stops. That of Kubernetes answers from its cache for a while.
        if not isinstance(self.platform, Kubernetes):
            self.platform.publish([])
        for node in self.nodes:
            self.platform.start(node)
        # The last node's acks then take its own TCP links. They must still prove its new address, which `lose_family` needs.
        if len(self.nodes[-1].interface.addresses) > 1 and not isinstance(self.platform, Kubernetes):
            self.block_primary_family("ipproto udp dport 7400")
        time.sleep(DNS_DELAY)
        self.publish_late()
        self.settle()
        self.read()

    def block_primary_family(self, selector: str = "") -> None:
        """Keeps the last node from sending some packets of that family, or all."""
        interface = self.nodes[-1].interface
        ip(f"-n {interface.namespace} {'-6' if ':' in interface.addresses[0] else '-4'} rule add {selector} blackhole")

    def lose_family(self) -> None:
        """The primary family of a dual-stack network stops working at one node."""
        cut = self.nodes[-1]
        self.block_primary_family()
        for node in self.nodes[0], cut:
            self.wait_for_other_family(node)
            wait_until_healthy(node)
        # The lanes over the lost family have to time out before they are dialled again.
        put = ["ringdove", "put", "other-family", "works", "--write-level", "all"]
        eventually("a write reaches all its replicas", lambda: cut.attempt(*put) is not None)

    def wait_for_other_family(self, node: Container) -> None:
        def is_noted() -> bool:
            return "other-ip-family" in (node.attempt("ringdove", "doctor", "--output", "json") or "")

        eventually(f"{node.name} notes that it uses the other family", is_noted)

    def stop(self) -> None:
        for node in self.nodes:
            node.stop()

    def publish_late(self) -> None:
        """The records of the last node appear after those of the others."""
        self.platform.publish(self.nodes[:-1])
        time.sleep(DNS_DELAY)
        self.platform.publish(self.nodes)

    def settle(self) -> None:
        """Waits until every node is ready, and reports one healthy cluster that has them all and no other member."""
        for node in self.nodes:
            self.settle_node(node)

    def settle_node(self, node: Container) -> None:
        def sees_all() -> bool:
            status = json.loads(node.attempt("ringdove", "status", "--output", "json") or "{}")
            if not status.get("cluster_id"):
                return False
            self.id = self.id or status["cluster_id"]
            assert status["cluster_id"] == self.id, f"{node.name} is in cluster {status['cluster_id']}, not {self.id}"
            counts = status["members"], status["members_up"]
            return status["health"] == "healthy" and not status["moves"] and counts == (len(self.nodes),) * 2

        eventually(f"{node.name} is ready", lambda: self.platform.is_ready(node))
        eventually(f"{node.name} reports a healthy cluster of {len(self.nodes)} members", sees_all)

    def write_and_read(self, value: str) -> None:
        write(self.nodes[0], value)
        self.value = value
        self.read()

    def read(self) -> None:
        """Reads at level `all` in every container, and from outside at each of its addresses."""
        for node in self.nodes:
            check_value(node, self.value)
            for address in node.interface.addresses:
                read = self.platform.get(address, "/v1/kv/default/greeting?r=all")
                assert read == self.value, f"HTTP at {address} read {read!r} instead of {self.value!r}"
