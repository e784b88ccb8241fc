"""Real nodes, each in a network namespace of its own.

The script's namespace has the clients, and routes between the nodes. So a rule there drops the
packets of a link silently, and clients reach both sides of a split. What TCP has buffered arrives
late, after the link is healed.
"""

import subprocess
from pathlib import Path

from launcher import Node

PORT = 7400


def host(node: int) -> str:
    """These addresses exist only in the namespaces that the script makes."""
    return f"10.78.{node}.1"


def run(words: str) -> None:
    subprocess.run(words.split(), check=True)


def make_network(nodes: int) -> None:
    """The caller must have network and mount namespaces of its own."""
    # `ip netns` keeps its names there.
    run("mount -t tmpfs tmpfs /run")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    for node in range(nodes):
        run(f"ip netns add n{node}")
        run(f"ip link add to-n{node} up type veth peer name lan netns n{node}")
        run(f"ip address add 10.78.{node}.254/24 dev to-n{node}")
        run(f"ip -n n{node} address add {host(node)}/24 dev lan")
        run(f"ip -n n{node} link set lo up")
        run(f"ip -n n{node} link set lan up")
        run(f"ip -n n{node} route add default via 10.78.{node}.254")


def make_nodes(binary: Path, home: Path, count: int, copies: int) -> list[Node]:
    def make(node: int) -> Node:
        # With two shards, some requests pass from one thread to another.
        flags = ["--copies", str(copies), "--shards", str(1 + node % 2)]
        return Node(binary, home, f"n{node}", flags, host=host(node), port=PORT, namespace=f"n{node}")

    return [make(node) for node in range(count)]


def cut(these: list[Node], those: list[Node]) -> None:
    """Drops the packets in both directions."""
    first, second = (",".join(node.host for node in side) for side in (these, those))
    run(f"iptables --append FORWARD --source {first} --destination {second} --jump DROP")
    run(f"iptables --append FORWARD --source {second} --destination {first} --jump DROP")


def heal() -> None:
    run("iptables --flush FORWARD")
