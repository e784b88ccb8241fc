"""The commands that an operator runs inside a container, with its user, variables and file systems."""

import re
import shutil
import subprocess
import sys

from image import Container, http_get
from phases import Cluster, check_value
from platforms import Compose, Platform
from processes import eventually, run, run_phases
from terminal import Terminal, readme

# The keys that `fill` writes.
KEYS = 3000


def fill(node: Container) -> None:
    lines = "".join(f"filled-{number}\t{number:01000}\n" for number in range(KEYS))
    put = node.command("ringdove", "put", "--lines", "-", "--write-level", "all")
    subprocess.run(put, check=True, input=lines, text=True, stdout=subprocess.DEVNULL)


def stored_keys(platform: Platform, node: Container) -> int:
    """How many keys the node has on its own disk."""
    found = re.search(r"^ringdove_keys (\d+)$", platform.get(node.interface.addresses[0], "/metrics") or "", re.MULTILINE)
    assert found, f"{node.name} does not report its keys"
    return int(found[1])


def check_tools(node: Container, directory: str) -> None:
    """Runs the commands that need files or settings of the container. `directory` is where the manual keeps backups."""

    def ringdove(words: str) -> str:
        return run(*node.command("ringdove", *words.split()))

    for words in ["status --check", "doctor --check", "members", "ring", "plan join", "apply joins manual", "apply joins automatic"]:
        ringdove(words)
    ringdove("put tools-key kept --write-level all")
    assert "tools-key" in ringdove("keys")
    assert "tools-key" in ringdove("export")
    ringdove(f"backup {directory}/backup")
    ringdove(f"verify {directory}/backup")
    ringdove(f"restore {directory}/backup --data {directory}/trial --detach")
    ringdove(f"verify {directory}/trial")
    ringdove("delete --prefix tools- --yes")
    assert "tools-key" not in ringdove("keys")
    ringdove(f"import {directory}/backup --skip-existing")
    assert ringdove("get tools-key") == "kept"
    run(*node.command("rm", "--recursive", f"{directory}/backup", f"{directory}/trial"))


def check_demo(container: Container) -> None:
    address = container.interface.addresses[0]
    with subprocess.Popen(container.command("ringdove", "demo", "--web", "--listen", "0.0.0.0:7480", "--no-secret"), stdout=sys.stderr) as demo:
        try:
            eventually("the demo answers from outside", lambda: http_get(address, 7480, "/demo", tls=False) is not None)
        finally:
            demo.terminate()


def check_compose(platform: Compose) -> None:
    cluster = Cluster(platform)

    def use_commands() -> None:
        fill(cluster.nodes[0])
        terminal = Terminal(platform.home, platform.binary)
        terminal.run(readme("Commands in a container"))
        terminal.run("tar --extract --file ann.tar && ringdove verify backup")
        check_tools(cluster.nodes[0], "/tmp")

    def lose_volume() -> None:
        node = cluster.nodes[1]
        node.kill()
        shutil.rmtree(platform.volume(node.name))
        platform.start(node)
        platform.publish(cluster.nodes)
        eventually(f"{node.name} is healthy", lambda: platform.is_ready(node))
        assert stored_keys(platform, node) >= KEYS, f"{node.name} is healthy without its keys"
        cluster.settle()
        check_value(node, cluster.value)

    run_phases({"founding": cluster.found, "commands": use_commands, "lost volume": lose_volume})
    cluster.stop()
