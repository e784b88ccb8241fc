"""Real nodes for the tests of a program. They run in `ringdove demo`, which ends with this process and removes its data."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterable
from typing import Self, Unpack

from ._blocking import Client, connect
from ._values import ConnectOptions

# The demo repeats each line of its input, so this comment marks the end of the output before it.
END = "# end of the command"


class Cluster:
    """Nodes with the names a, b, c and so on. The binary is the one in the variable RINGDOVE, or else on the PATH."""

    def __init__(self, nodes: int = 1, *, binary: str | os.PathLike[str] | None = None) -> None:
        found = shutil.which(binary or os.environ.get("RINGDOVE") or "ringdove")
        if found is None:
            raise FileNotFoundError("the command `ringdove` was not found; put it on the PATH, or its path into the variable RINGDOVE")
        # The settings for a real cluster must not apply to this one.
        environment = {name: it for name, it in os.environ.items() if not name.startswith("RINGDOVE_") or name == "RINGDOVE_TIMEOUT_FACTOR"}
        self._demo = subprocess.Popen(
            [found, "demo", "--nodes", str(nodes)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=environment,
            encoding="utf-8",
            errors="replace",
        )
        self._clients: list[Client] = []
        try:
            self.addresses: dict[str, str] = dict(re.findall(r"(?m)^(\w+) +(\S+) +running", self.run("nodes")))
        except BaseException:
            self.close()
            raise
        self.endpoints = list(self.addresses.values())

    def connect(self, node: str | None = None, **options: Unpack[ConnectOptions]) -> Client:
        """A client that is closed with the cluster. With the name of a node, it uses only that one."""
        if node is not None:
            options["discover"] = False
        self._clients.append(connect(self.endpoints if node is None else self.addresses[node], **options))
        return self._clients[-1]

    def split(self, *groups: str | Iterable[str]) -> None:
        """Cuts the links between groups of nodes, such as `"a"` or `["a", "b"]`. The other nodes form one more."""
        self.run("split " + " | ".join(it if isinstance(it, str) else ",".join(it) for it in groups))

    def heal(self) -> None:
        """Connects all nodes again."""
        self.run("heal")

    def kill(self, node: str) -> None:
        """Stops a node at once."""
        self.run(f"kill {node}")

    def restart(self, node: str) -> None:
        """Starts a killed node from its disk."""
        self.run(f"restart {node}")

    def run(self, command: str) -> str:
        """Runs a command of the demo, such as `bucket set carts --available`, and returns its output.

        Every change of the network or of a node returns once all nodes have noticed it.
        """
        assert self._demo.stdin and self._demo.stdout
        if "\n" in command or "\r" in command:
            raise ValueError("a command has one line")
        try:
            print(command, END, sep="\n", file=self._demo.stdin, flush=True)
        except BrokenPipeError:
            # The output tells why the demo has ended.
            pass
        output = ""
        while (line := self._demo.stdout.readline()) and not line.endswith(f"> {END}\n"):
            output += line
        if not line or re.search(r"exit code \d+\]\s*\Z", output):
            raise RuntimeError(f"`{command}` has failed:\n{output}")
        return output.partition(f"> {command}\n")[2].removesuffix("\n")

    def close(self) -> None:
        """Stops the nodes, and removes their data."""
        for client in self._clients:
            client.close()
        # A forked process may keep the pipe open, so its end is not enough.
        if self._demo.returncode is None:
            self._demo.communicate("quit\n")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
