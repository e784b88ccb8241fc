"""Checks the container files of tools/package without an engine: containers.py BINARY

Each node runs as the files say (user, variables, mounts, probes), in a root directory and a network
namespace of its own. This needs root, and leaves the machine as it was.
"""

import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import kubernetes_validate
import yaml

CHECKOUT = Path(__file__).resolve().parents[2]
PACKAGE = CHECKOUT / "tools/package"
PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
# Exists only in the namespaces that this script makes.
NETWORK = "10.77.0"


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def eventually(what: str, holds: Callable[[], bool]) -> None:
    for _ in range(300):
        if holds():
            return
        time.sleep(0.2)
    sys.exit(f"gave up waiting until {what}")


def image() -> dict[str, str]:
    """The instructions of the last stage of the Containerfile."""
    text = (PACKAGE / "Containerfile").read_text().replace("\\\n", "")
    lines = text.rsplit("\nFROM ", 1)[1].splitlines()[1:]
    instructions = dict(line.split(" ", 1) for line in lines)
    assert len(instructions) == len(lines), "this script knows only one instruction of each kind"
    return instructions


class Container:
    """The file system of the image, with this machine's /usr in the place of Debian's."""

    def __init__(self, root: Path, binary: Path) -> None:
        self.root = root
        self.user = image()["USER"]
        self.env = dict(pair.split("=", 1) for pair in image()["ENV"].split())
        self.address = ""
        for folder in ["usr", "dev", "proc", "etc"]:
            (root / folder).mkdir(parents=True)
        for folder in ["bin", "sbin", "lib", "lib64"]:
            (root / folder).symlink_to(f"usr/{folder}")
        run("mount", "--bind", "-o", "ro", "/usr", root / "usr")
        run("mount", "--bind", "/dev", root / "dev")
        run("mount", "--bind", "/proc", root / "proc")
        run("mount", "-t", "tmpfs", "tmpfs", root / "dev/shm")
        run("mount", "-t", "tmpfs", "tmpfs", root / "usr/local/bin")
        shutil.copy(binary, root / "usr/local/bin/ringdove")
        (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
        (root / "etc/group").write_text("root:x:0:\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        run("chroot", root, "env", f"PATH={PATH}", "sh", "-ec", image()["RUN"])

    def connect(self, host: int) -> None:
        """Gives it a new network namespace on the bridge."""
        self.address = f"{NETWORK}.{host}"
        run("ip", "netns", "add", self.address)
        run(*f"ip link add v{host} master bridge up type veth peer name eth0 netns {self.address}".split())
        for change in [f"address add {self.address}/24 dev eth0", "link set eth0 up", "link set lo up"]:
            run("ip", "-n", self.address, *change.split())

    def command(self, *words: str) -> list[str]:
        variables = [f"{name}={value}" for name, value in {"PATH": PATH, **self.env}.items()]
        enter = ["nsenter", f"--net=/run/netns/{self.address}", "chroot", f"--userspec={self.user}"]
        return [*enter, str(self.root), "/usr/bin/env", "-i", *variables, *words]

    def succeeds(self, *words: str) -> bool:
        return subprocess.run(self.command(*words), check=False, capture_output=True).returncode == 0

    @contextmanager
    def running(self) -> Iterator[None]:
        assert not self.user.startswith(("0", "root")), "the node runs as root"
        node = subprocess.Popen(self.command(*json.loads(image()["ENTRYPOINT"]), *json.loads(image()["CMD"])))
        try:
            yield
        finally:
            node.terminate()
            status = node.wait(60)
        assert status == 0, f"the node ended with {status}"


def publish_names(named: dict[str, Container]) -> None:
    hosts = "".join(f"{container.address} {name}\n" for name, container in named.items())
    for container in named.values():
        (container.root / "etc/hosts").write_text(hosts)


def write_and_read(writer: Container, reader: Container, value: str) -> None:
    run(*writer.command("ringdove", "status", "--wait", "1m"))
    run(*writer.command("ringdove", "put", "greeting", value, "--write-level", "all"))
    assert run(*reader.command("ringdove", "get", "greeting")) == value


def check_build_context(home: Path) -> None:
    """Cargo finds the whole workspace in what .dockerignore lets through."""
    for name in re.findall(r"^!(.*)", (CHECKOUT / ".dockerignore").read_text(), re.MULTILINE):
        run("cp", "--recursive", CHECKOUT / name, home)
    run("cargo", "tree", "--locked", "--offline", "--manifest-path", home / "Cargo.toml")


def check_image(home: Path, binary: Path) -> None:
    alone = Container(home / "alone", binary)
    alone.connect(10)
    with alone.running():
        write_and_read(alone, alone, "alone")


def check_compose(home: Path, binary: Path) -> None:
    services = yaml.safe_load((PACKAGE / "compose.yaml").read_text())["services"]
    nodes = {name: Container(home / name, binary) for name in services}
    for host, (name, node) in enumerate(nodes.items(), 20):
        node.env |= services[name]["environment"]
        node.connect(host)
    publish_names(nodes)

    def is_healthy(name: str) -> bool:
        return nodes[name].succeeds(*services[name]["healthcheck"]["test"][1:])

    with ExitStack() as running:
        for node in nodes.values():
            running.enter_context(node.running())
        eventually("all services are healthy", lambda: all(map(is_healthy, nodes)))
        write_and_read(nodes["ann"], nodes["cyd"], "composed")


def schedule(pod: Container, name: str, spec: dict[str, Any], host: int) -> None:
    """Does what the kubelet does for a new pod: a new address, its variables, and empty memory volumes."""
    pod.connect(host)
    fields = {"metadata.name": name, "metadata.namespace": "default", "status.podIP": pod.address}
    (container,) = spec["containers"]
    for variable in container["env"]:
        value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        pod.env[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: pod.env[found[1]], value)
    security = spec["securityContext"]
    pod.user = f"{security['runAsUser']}:{security['runAsGroup']}"
    volumes = {volume["name"]: volume for volume in spec["volumes"]}
    for mount in container["volumeMounts"]:
        path = pod.root / mount["mountPath"].lstrip("/")
        volume = volumes.get(mount["name"], {})
        if "emptyDir" in volume:
            shutil.rmtree(path)
        path.mkdir(exist_ok=True)
        os.chown(path, 0, security["fsGroup"])
        path.chmod(0o2775)
        if "secret" in volume:
            secret = Path(shutil.copy(pod.root.with_name("cluster.secret"), path))
            os.chown(secret, 0, security["fsGroup"])
            secret.chmod(volume["secret"]["defaultMode"])


def probe(pod: Container, container: dict[str, Any], kind: str) -> bool:
    """Asks as the kubelet does: by the pod's address, without a token, and without checking the certificate."""
    request = container[kind]["httpGet"]
    assert request["scheme"] == "HTTPS"
    port = next(port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
    tls = ssl.create_default_context()
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    connection = http.client.HTTPSConnection(pod.address, port, timeout=5, context=tls)
    try:
        connection.request("GET", request["path"])
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


def check_kubernetes(home: Path, binary: Path) -> None:
    documents = list(yaml.safe_load_all((PACKAGE / "kubernetes.yaml").read_text()))
    for document in documents:
        kubernetes_validate.validate(document, kubernetes_validate.latest_version(), strict=True)
    (stateful,) = (document["spec"] for document in documents if document["kind"] == "StatefulSet")
    spec = stateful["template"]["spec"]
    (container,) = spec["containers"]
    (home / "cluster.secret").write_text(run(binary, "secret", "new"))
    pods = {f"ringdove-{at}": Container(home / f"ringdove-{at}", binary) for at in range(stateful["replicas"])}
    by_dns_name = {f"{name}.{stateful['serviceName']}": pod for name, pod in pods.items()}
    for host, (name, pod) in enumerate(pods.items(), 30):
        schedule(pod, name, spec, host)
    first, second, last = pods.values()

    def all_pass(kind: str) -> bool:
        return all(probe(pod, container, kind) for pod in pods.values())

    with first.running(), second.running():
        with last.running():
            # The names of pods resolve only some time after their start.
            eventually("all pods have started", lambda: all_pass("startupProbe"))
            assert all_pass("livenessProbe") and not probe(first, container, "readinessProbe")
            publish_names(by_dns_name)
            eventually("all pods are ready", lambda: all_pass("readinessProbe"))
            write_and_read(first, last, "scheduled")
        # The pod comes back at another address, while its name still resolves to the old one.
        schedule(last, "ringdove-2", spec, 40)
        with last.running():
            eventually("the new pod is ready", lambda: all_pass("readinessProbe"))
            write_and_read(first, last, "rescheduled")


def main() -> None:
    binary = Path(sys.argv[1]).resolve()
    if sys.argv[2:] != ["--unshared"]:
        os.execvp("unshare", ["unshare", "--mount", "--net", sys.executable, __file__, str(binary), "--unshared"])
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "add", "name", "bridge", "up", "type", "bridge")
    run("ip", "address", "add", f"{NETWORK}.1/24", "dev", "bridge")
    # In /run, which goes away with the namespace: removing these directories would reach into their bind mounts.
    home = Path(tempfile.mkdtemp(dir="/run"))
    check_build_context(home)
    for check in [check_image, check_compose, check_kubernetes]:
        print(f"\n# {check.__name__}", flush=True)
        check(home, binary)


if __name__ == "__main__":
    main()
