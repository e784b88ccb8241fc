"""A container of the image, without an engine: a root directory, a user, variables and a network namespace."""

import http.client
import json
import ssl
import subprocess
import sys
from pathlib import Path

from bridge import Interface, Network
from processes import PATIENCE, run

CHECKOUT = Path(__file__).resolve().parents[3]
PACKAGE = CHECKOUT / "tools/package"
PATH = "/usr/local/bin:/usr/sbin:/usr/bin"


def last_stage() -> dict[str, str]:
    """The instructions of the last stage of the Containerfile."""
    text = (PACKAGE / "Containerfile").read_text().replace("\\\n", "")
    lines = text.rsplit("\nFROM ", 1)[1].splitlines()[1:]
    instructions = dict(line.split(" ", 1) for line in lines)
    assert len(instructions) == len(lines), "this script knows only one instruction of each kind"
    return instructions


def http_get(address: str, port: int, path: str, *, tls: bool, token: str = "") -> str | None:
    """The body of the response if its status is 200. Like the kubelet, this does not check the certificate."""
    connection = http.client.HTTPConnection(address, port, timeout=10)
    if tls:
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = http.client.HTTPSConnection(address, port, timeout=10, context=context)
    try:
        connection.request("GET", path, headers={"authorization": f"Bearer {token}"} if token else {})
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else None
    except OSError:
        return None
    finally:
        connection.close()


class Container:
    """The file system of the image, with this machine's /usr in the place of Debian's."""

    interface: Interface

    def __init__(self, root: Path, binary: Path) -> None:
        self.root = root
        self.name = root.name
        self.user = last_stage()["USER"]
        self.env = dict(pair.split("=", 1) for pair in last_stage()["ENV"].split())
        self._node: subprocess.Popen[bytes] | None = None
        self._log = root.with_name(f"{self.name}.log")
        for folder in ["usr", "dev", "proc", "etc"]:
            (root / folder).mkdir(parents=True)
        for folder in ["bin", "sbin", "lib", "lib64"]:
            (root / folder).symlink_to(f"usr/{folder}")
        run("mount", "--bind", "-o", "ro", "/usr", root / "usr")
        run("mount", "--bind", "/dev", root / "dev")
        run("mount", "--bind", "/proc", root / "proc")
        run("mount", "-t", "tmpfs", "tmpfs", root / "dev/shm")
        run("mount", "--bind", "-o", "ro", binary.parent, root / "usr/local/bin")
        (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
        (root / "etc/group").write_text("root:x:0:\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
        run("chroot", root, "env", f"PATH={PATH}", "sh", "-ec", last_stage()["RUN"])

    def create(self, network: Network, host_names: str, resolver: str) -> None:
        """Does what an engine does for a new container: new addresses, /etc/hosts, resolv.conf and an empty /dev/shm."""
        self.interface = network.connect()
        own = "".join(f"{address} {host_names}\n" for address in self.interface.addresses)
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{own}")
        (self.root / "etc/resolv.conf").write_text(f"nameserver {network.name_server}\n{resolver}\n")
        run("umount", self.root / "dev/shm")
        run("mount", "-t", "tmpfs", "tmpfs", self.root / "dev/shm")

    def command(self, *words: str) -> list[str]:
        variables = [f"{name}={value}" for name, value in {"PATH": PATH, **self.env}.items()]
        enter = ["nsenter", f"--net=/run/netns/{self.interface.namespace}", "chroot", f"--userspec={self.user}"]
        return [*enter, str(self.root), "/usr/bin/env", "-i", *variables, *words]

    def attempt(self, *words: str) -> str | None:
        """The output of the command if it succeeds."""
        self.check_running()
        result = subprocess.run(self.command(*words), check=False, capture_output=True, text=True)
        return result.stdout if result.returncode == 0 else None

    def start(self) -> None:
        assert not self.user.startswith(("0", "root")), "the node runs as root"
        words = json.loads(last_stage()["ENTRYPOINT"]) + json.loads(last_stage()["CMD"])
        with self._log.open("a") as log:
            print(f"## {self.name} starts at {', '.join(self.interface.addresses)}", file=log, flush=True)
            self._node = subprocess.Popen(self.command(*words), stdout=log, stderr=log)

    def check_running(self) -> None:
        assert self._node, f"{self.name} was not started"
        assert self._node.poll() is None, f"{self.name} ended with {self._node.returncode}"

    def stop(self) -> None:
        """Stops the node, and takes its addresses away."""
        self.check_running()
        assert self._node
        self._node.terminate()
        status = self._node.wait(PATIENCE)
        assert status == 0, f"{self.name} ended with {status}"
        self.interface.remove()

    def close(self) -> None:
        """Ends a node that a failure has left running, and prints its log."""
        if self._node:
            self._node.kill()
            self._node.wait()
            print(self._log.read_text(), file=sys.stderr)
