"""A container of the image, without an engine: a root directory, a user, variables and a network namespace."""

import http.client
import json
import os
import shlex
import shutil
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


def http_request(address: str, port: int, path: str, *, tls: bool, token: str = "", put: str | None = None) -> tuple[int, str]:
    """The status and the body of the response, or 0 and the error. Like the kubelet, this does not check the certificate."""
    connection = http.client.HTTPConnection(address, port, timeout=10)
    if tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = http.client.HTTPSConnection(address, port, timeout=10, context=context)
    try:
        connection.request("GET" if put is None else "PUT", path, put, {"authorization": f"Bearer {token}"} if token else {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    except OSError as error:
        return 0, repr(error)
    finally:
        connection.close()


def http_get(address: str, port: int, path: str, *, tls: bool, token: str = "") -> str | None:
    """The body of the response if its status is 200."""
    status, body = http_request(address, port, path, tls=tls, token=token)
    return body if status == 200 else None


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
        self._volumes: list[Path] = []
        root.mkdir()
        # A file system of its own, which can become read-only.
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", root)
        for folder in ["usr", "dev", "proc", "etc", "tmp"]:
            (root / folder).mkdir()
        (root / "tmp").chmod(0o1777)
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
        run("mount", "-o", "remount,rw", self.root)
        while self._volumes:
            run("umount", self._volumes.pop())
        self.interface = network.connect()
        own = "".join(f"{address} {host_names}\n" for address in self.interface.addresses)
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{own}")
        (self.root / "etc/resolv.conf").write_text(f"nameserver {network.name_server}\n{resolver}\n")
        run("umount", self.root / "dev/shm")
        run("mount", "-t", "tmpfs", "tmpfs", self.root / "dev/shm")

    def mount(self, volume: Path, path: str) -> None:
        """Mounts a directory until the next `create`."""
        target = self.root / path.lstrip("/")
        target.mkdir(exist_ok=True)
        run("mount", "--bind", volume, target)
        self._volumes.append(target)

    def mount_like_image(self, volume: Path, path: str) -> None:
        """Docker gives a new volume the owner and the mode that its mount point has in the image."""
        if not volume.exists():
            volume.mkdir()
            original = self.root / path.lstrip("/")
            shutil.copymode(original, volume)
            os.chown(volume, original.stat().st_uid, original.stat().st_gid)
        self.mount(volume, path)

    def command(self, *words: str) -> list[str]:
        variables = [f"{name}={value}" for name, value in {"PATH": PATH, **self.env}.items()]
        enter = ["nsenter", f"--net=/run/netns/{self.interface.namespace}", "chroot", f"--userspec={self.user}"]
        return [*enter, str(self.root), "/usr/bin/env", "-i", *variables, *words]

    def attempt(self, *words: str) -> str | None:
        """The output of the command if it succeeds."""
        self.check_running()
        result = subprocess.run(self.command(*words), check=False, capture_output=True, text=True)
        return result.stdout if result.returncode == 0 else None

    def start(self, *, read_only: bool = False) -> None:
        if read_only:
            run("mount", "-o", "remount,ro", self.root)
        # The scripts in stand-ins/ run their commands through this file.
        self.root.with_name(f"{self.name}.exec").write_text(f'exec {shlex.join(self.command())} "$@"\n')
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

    def kill(self) -> None:
        """Ends the node as a failure of its machine does."""
        assert self._node
        self._node.kill()
        self._node.wait()
        self.interface.remove()

    def close(self) -> None:
        """Ends a node that a failure has left running, and prints its log."""
        if self._node:
            self._node.kill()
            self._node.wait()
            print(self._log.read_text(), file=sys.stderr)
