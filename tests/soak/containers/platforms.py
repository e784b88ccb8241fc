"""What Compose and Kubernetes do with their files: the settings of each node, its DNS records and its probes."""

import os
import re
import shutil
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import yaml
from bridge import Network
from image import PACKAGE, Container, http_get
from processes import run

PORT = 7400


def manifest() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((PACKAGE / "kubernetes.yaml").read_text()))


class Platform(ABC):
    def __init__(self, home: Path, binary: Path, network: Network, cleanup: ExitStack) -> None:
        self.home = home
        self.binary = binary
        self.network = network
        self.cleanup = cleanup
        self.nodes: list[Container] = []
        self.secret = home / "cluster.secret"
        self.secret.touch(0o600)

    def use_secret(self, text: str) -> None:
        self.secret.write_text(text)
        self.token = run(self.binary, "token", "new", "--role", "write", "--expires", "1d", "--secret-file", self.secret).strip()

    def add(self, name: str) -> Container:
        node = Container(self.home / name, self.binary)
        self.cleanup.callback(node.close)
        self.nodes.append(node)
        return node

    def volume(self, name: str) -> Path:
        """The directory of a volume that outlasts its containers."""
        return self.home / f"{name}.volume"

    def temporary(self) -> Path:
        """A new directory, for a volume that lasts as long as one container."""
        return Path(tempfile.mkdtemp(dir=self.home))

    def publish(self, nodes: list[Container]) -> None:
        """From now on, DNS has the current addresses of these nodes and no others."""
        self.network.publish(record for node in nodes for record in self.records(node))

    @abstractmethod
    def names(self) -> list[str]:
        """The nodes that the file has."""

    @abstractmethod
    def further_names(self) -> list[str]:
        """Two nodes that a user would add to the file."""

    @abstractmethod
    def start(self, node: Container) -> None:
        """Starts a new container at new addresses, with the node's data volume."""

    @abstractmethod
    def records(self, node: Container) -> Iterator[tuple[str, str]]:
        """The pairs of a name and an address that the platform's DNS has for the node."""

    @abstractmethod
    def is_ready(self, node: Container) -> bool:
        """Runs the file's health check or readiness probe."""

    def get(self, address: str, path: str) -> str | None:
        """An HTTP request of a client outside the containers."""
        return http_get(address, PORT, path, tls=True, token=self.token)


class Compose(Platform):
    def __init__(self, home: Path, binary: Path, network: Network, cleanup: ExitStack) -> None:
        super().__init__(home, binary, network, cleanup)
        self.services = yaml.safe_load((PACKAGE / "compose.yaml").read_text())["services"]
        # The service `secret` runs once before all others, as the image's user.
        shell, flag, script = self.services.pop("secret")["entrypoint"]
        volume = self.volume("secret")
        volume.mkdir(mode=0o700)
        run(shell, flag, script.replace("/secret/", f"{volume}/").replace("ringdove", str(binary)))
        self.use_secret((volume / "cluster.secret").read_text())
        run("chown", "--recursive", "10001:10001", volume)

    def service(self, name: str) -> Any:
        """A service that the file lacks is a copy of the first one, under its own name."""
        first = self.names()[0]
        return self.services.get(name) or yaml.safe_load(re.sub(rf"\b{first}\b", name, yaml.dump(self.services[first])))

    def names(self) -> list[str]:
        return list(self.services)

    def further_names(self) -> list[str]:
        return ["dee", "eve"]

    def start(self, node: Container) -> None:
        # Docker's host name is the container ID, so the name of the service resolves only through DNS.
        node.create(self.network, os.urandom(6).hex(), "options ndots:0")
        service = self.service(node.name)
        node.env |= service["environment"]
        for volume in service["volumes"]:
            name, path = volume.split(":")[:2]
            node.mount_like_image(self.volume(name), path)
        for path in service["tmpfs"]:
            node.mount_like_image(self.temporary() / "tmpfs", path)
        node.start(read_only=service["read_only"])

    def records(self, node: Container) -> Iterator[tuple[str, str]]:
        aliases = self.service(node.name).get("networks", {}).get("default", {}).get("aliases", [])
        return ((name, address) for name in [node.name, *aliases] for address in node.interface.addresses)

    def is_ready(self, node: Container) -> bool:
        return node.attempt(*self.service(node.name)["healthcheck"]["test"][1:]) is not None


class Kubernetes(Platform):
    NAMESPACE = "default"
    DOMAIN = f"{NAMESPACE}.svc.cluster.local"

    def __init__(self, home: Path, binary: Path, network: Network, cleanup: ExitStack) -> None:
        super().__init__(home, binary, network, cleanup)
        (self.stateful,) = (document["spec"] for document in manifest() if document["kind"] == "StatefulSet")
        services = {each["metadata"]["name"]: each["spec"] for each in manifest() if each["kind"] == "Service"}
        self.peers = services[self.stateful["serviceName"]]
        # `records` relies on both.
        assert self.peers["clusterIP"] == "None" and self.peers["publishNotReadyAddresses"]
        self.peers_name = f"{self.stateful['serviceName']}.{self.DOMAIN}"
        self.spec = self.stateful["template"]["spec"]
        (self.container,) = self.spec["containers"]
        self.use_secret(run(binary, "secret", "new"))

    def names(self) -> list[str]:
        return [f"ringdove-{at}" for at in range(self.stateful["replicas"])]

    def further_names(self) -> list[str]:
        return [f"ringdove-{self.stateful['replicas'] + at}" for at in range(2)]

    def start(self, node: Container) -> None:
        self.start_pod(node, self.spec, self.volume(node.name))

    def start_pod(self, pod: Container, spec: Any, data: Path) -> None:
        """Starts a pod of this specification, whose volume claim is bound to `data`."""
        resolver = f"search {self.DOMAIN} svc.cluster.local cluster.local\noptions ndots:5"
        pod.create(self.network, f"{pod.name}.{self.peers_name} {pod.name}", resolver)
        (container,) = spec["containers"]
        self.set_variables(pod, container)
        self.mount_volumes(pod, spec, data)
        security = spec["securityContext"]
        pod.user = f"{security['runAsUser']}:{security['runAsGroup']}"
        pod.start(read_only=container["securityContext"]["readOnlyRootFilesystem"])

    def set_variables(self, pod: Container, container: Any) -> None:
        primary = pod.interface.addresses[0]
        fields = {"metadata.name": pod.name, "metadata.namespace": self.NAMESPACE, "status.podIP": primary}
        for variable in container["env"]:
            value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            pod.env[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: pod.env[found[1]], value)

    def mount_volumes(self, pod: Container, spec: Any, data: Path) -> None:
        group = spec["securityContext"]["fsGroup"]
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in spec["containers"][0]["volumeMounts"]:
            volume = volumes.get(mount["name"], {})
            path = self.temporary() if "emptyDir" in volume or "secret" in volume else data
            path.mkdir(exist_ok=True)
            os.chown(path, 0, group)
            path.chmod(0o2777 if "emptyDir" in volume else 0o2775)
            if "secret" in volume:
                secret = Path(shutil.copy(self.secret, path))
                os.chown(secret, 0, group)
                secret.chmod(volume["secret"]["defaultMode"])
            pod.mount(path, mount["mountPath"])

    def records(self, node: Container) -> Iterator[tuple[str, str]]:
        is_single_stack = self.peers.get("ipFamilyPolicy", "SingleStack") == "SingleStack"
        addresses = node.interface.addresses[:1] if is_single_stack else node.interface.addresses
        return ((name, address) for name in [self.peers_name, f"{node.name}.{self.peers_name}"] for address in addresses)

    def probe(self, pod: Container, kind: str) -> bool:
        """Asks as the kubelet does: at the pod's primary address, and without a token."""
        pod.check_running()
        request = self.container[kind]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        return http_get(pod.interface.addresses[0], port, request["path"], tls=request["scheme"] == "HTTPS") is not None

    def is_ready(self, node: Container) -> bool:
        return self.probe(node, "readinessProbe")
