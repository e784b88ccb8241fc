"""What an operator does to the manifest in a real control plane, while a client needs the quorum."""

import base64
import json
import random
import re
import subprocess
import time
from collections.abc import Callable

from commands import KEYS, check_tools, fill, stored_keys
from control_plane import ControlPlane
from image import CHECKOUT, Container, http_request
from kubelet import MISSING_TAG, NAMESPACE, Kubelet, Loop, Pod
from phases import wait_until_healthy
from platforms import PORT, Kubernetes
from processes import eventually, run
from terminal import Terminal, readme

APPLY = "kubectl apply --filename tools/package/kubernetes.yaml"
# In seconds: how long a command that must wait is given to do harm instead.
RESTRAINT = 10
Phases = dict[str, Callable[[], None]]


class Client:
    """Writes new keys and reads earlier ones at a strict quorum, through any ready pod. No request is repeated."""

    def __init__(self, platform: Kubernetes, kubelet: Kubelet) -> None:
        self._platform = platform
        self._kubelet = kubelet
        self._random = random.Random(1)
        # When each write was acknowledged.
        self.times: list[float] = []
        # A node that has left refuses requests at once, which its probe shows only later. So the client avoids these.
        self.leaving: set[str] = set()
        self.loop = Loop(self._step, 0.1, platform.cleanup)

    def _request(self, path: str, put: str | None = None) -> str:
        with self._kubelet.lock:
            ready = [pod.container for pod in self._kubelet.pods().values() if pod.is_ready]
            assert len(ready) >= 2, f"only {len(ready)} pods are ready"
            node = self._random.choice([node for node in ready if node.name not in self.leaving])
            token = self._platform.token
            status, body = http_request(node.interface.addresses[0], PORT, f"/v1/kv/default/{path}", tls=True, token=token, put=put)
        assert 200 <= status < 300, f"{time.strftime('%X')} {'PUT' if put else 'GET'} {path} at {node.name}: {status} {body}"
        return body

    def _step(self) -> None:
        number = len(self.times)
        self._request(f"written-{number}?w=quorum&strict=true", put=str(number))
        self.times.append(time.monotonic())
        number = self._random.randint(0, number)
        assert self._request(f"written-{number}?r=quorum") == str(number)


class Operator:
    kubelet: Kubelet
    client: Client
    # The machine that `drain` leaves cordoned.
    drained: str

    def __init__(self, platform: Kubernetes) -> None:
        self.platform = platform
        self.api = ControlPlane(platform.home, platform.cleanup)
        self.terminal = Terminal(platform.home, platform.binary)
        self.manifest = self.terminal.directory / "tools/package/kubernetes.yaml"
        # The pods that have stored all keys.
        self.filled: set[str] = set()
        # The volume claims with which a pod has been ready.
        self.claims: set[str] = set()

    def phases(self) -> Phases:
        return {
            "installation": self.install,
            "commands": self.use_commands,
            "drain": self.drain,
            "rollout": self.roll_out_while_down,
            "lost volume": self.lose_volume,
            "new volumes": self.renew_volumes,
            "scaling": self.scale,
        }

    def upgrade_phases(self, release: str) -> Phases:
        current = self.manifest.read_text()
        self.manifest.write_text(run("git", "-C", CHECKOUT, "show", f"{release}:tools/package/kubernetes.yaml"))
        return {"installation": self.install, "new manifest": lambda: self.adopt(current), "wrong image": self.correct_image}

    def install(self) -> None:
        # The pods need the Secret, so the kubelet starts after the command that creates it.
        before, after = readme("Kubernetes").split(APPLY)
        self.terminal.run(before)
        secret = self.api.request("GET", f"{NAMESPACE}/secrets/ringdove")["data"]["cluster.secret"]
        self.platform.use_secret(base64.b64decode(secret).decode())
        self.kubelet = Kubelet(self.api, self.platform, self.check_refilled)
        for number in range(3):
            self.kubelet.add_machine(f"machine-{number}")
        self.terminal.run(APPLY + after)
        wait_until_healthy(self.node(0))
        fill(self.node(0))
        self.filled = set(self.kubelet.pods())
        self.client = Client(self.platform, self.kubelet)
        self.settle(3)

    def use_commands(self) -> None:
        check_tools(self.node(0), "/data")
        self.terminal.run(readme("Backups"))
        run(*self.node(0).command("ringdove", "delete", "filled-7", "--write-level", "all"))
        self.terminal.run(readme("Backups", 1))
        self.settle(3)

    def drain(self) -> None:
        """Leaves ringdove-0 pending. The next machine must not be drained then."""
        self.drained = self.kubelet.pods()["ringdove-0"].machine
        self.terminal.run(self.drain_command("ringdove-0"))
        self.check_not_drained("ringdove-2")
        assert self.kubelet.stopped == ["ringdove-0"]

    def roll_out_while_down(self) -> None:
        self.set_tag("next")
        self.terminal.run(APPLY)
        self.terminal.refused(f"tools/package/replace-pods --wait {RESTRAINT}", "ringdove-0 is not ready")
        assert self.kubelet.stopped == ["ringdove-0"], "a second pod was stopped"
        self.terminal.run(f"kubectl uncordon {self.drained}")
        self.roll_out("next")
        assert self.kubelet.stopped == ["ringdove-0", "ringdove-2", "ringdove-1"]

    def lose_volume(self) -> None:
        claim = self.kubelet.pods()["ringdove-1"].claim
        self.kubelet.crash("ringdove-1")
        self.terminal.run(readme("A lost volume"))
        eventually("ringdove-1 runs again", lambda: "ringdove-1" in self.kubelet.pods())
        assert self.kubelet.pods()["ringdove-1"].claim != claim
        self.check_not_drained("ringdove-0")
        # As soon as the probes allow it, the next pod goes.
        eventually("ringdove-1 is ready", lambda: self.kubelet.pods()["ringdove-1"].is_ready)
        machine = self.kubelet.pods()["ringdove-0"].machine
        self.terminal.run(self.drain_command("ringdove-0"))
        self.check_keys(self.node(1), "quorum")
        self.terminal.run(f"kubectl uncordon {machine}")
        self.settle(3)

    def renew_volumes(self) -> None:
        before = {pod.claim for pod in self.kubelet.pods().values()}
        self.edit("storage: 10Gi", "storage: 20Gi")
        self.terminal.run(readme("New volumes"))
        assert before.isdisjoint(pod.claim for pod in self.kubelet.pods().values())
        claims = self.api.request("GET", f"{NAMESPACE}/persistentvolumeclaims")["items"]
        assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["20Gi"] * 3
        self.settle(3)

    def scale(self) -> None:
        stopped = list(self.kubelet.stopped)
        for number in (3, 4):
            self.kubelet.add_machine(f"machine-{number}")
        self.terminal.run("kubectl scale statefulset/ringdove --replicas 5")
        self.settle(5)
        self.terminal.refused(APPLY, "set `replicas: 5`")
        self.terminal.refused(f"{APPLY} --server-side --force-conflicts", "set `replicas: 5`")
        self.edit("replicas: 3", "replicas: 5")
        self.terminal.run(APPLY)
        self.settle(5)
        assert self.kubelet.stopped == stopped
        for number in (4, 3):
            self.client.leaving.add(f"ringdove-{number}")
            self.terminal.run(readme("Scaling").replace("3", str(number)))
            self.settle(number)

    def adopt(self, manifest: str) -> None:
        self.manifest.write_text(manifest)
        self.set_tag("next")
        self.terminal.run(APPLY)
        time.sleep(RESTRAINT)
        assert not self.kubelet.stopped, "the new manifest has stopped a pod"
        self.roll_out("next")
        assert self.kubelet.stopped == ["ringdove-2", "ringdove-1", "ringdove-0"]

    def correct_image(self) -> None:
        self.kubelet.stopped.clear()
        self.set_tag(MISSING_TAG)
        self.terminal.run(APPLY)
        self.terminal.refused(f"tools/package/replace-pods --wait {RESTRAINT}", "ringdove-2 is not ready")
        assert self.kubelet.stopped == ["ringdove-2"]
        self.set_tag("corrected")
        self.roll_out("corrected")

    def node(self, number: int) -> Container:
        return self.kubelet.pods()[f"ringdove-{number}"].container

    def edit(self, pattern: str, text: str) -> None:
        edited, count = re.subn(pattern, text, self.manifest.read_text())
        assert count == 1, f"the manifest has {pattern!r} {count} times"
        self.manifest.write_text(edited)

    def set_tag(self, tag: str) -> None:
        self.edit(r"image: localhost/ringdove:\w+", f"image: localhost/ringdove:{tag}")

    def roll_out(self, tag: str) -> None:
        self.terminal.run(readme("Upgrades and restarts"))
        assert [pod.image for pod in self.kubelet.pods().values()] == [f"localhost/ringdove:{tag}"] * 3
        self.settle(3)

    def drain_command(self, name: str) -> str:
        return f"kubectl drain {self.kubelet.pods()[name].machine} --ignore-daemonsets --delete-emptydir-data"

    def check_not_drained(self, name: str) -> None:
        machine = self.kubelet.pods()[name].machine
        self.terminal.refused(f"{self.drain_command(name)} --timeout {RESTRAINT}s", "disruption budget")
        self.terminal.run(f"kubectl uncordon {machine}")

    def check_refilled(self, pod: Pod) -> None:
        """When a pod with a new volume becomes ready, it has the keys, and its predecessor has left the ring."""
        if pod.claim not in self.claims and pod.container.name in self.filled:
            stored = stored_keys(self.platform, pod.container)
            earlier = KEYS + sum(moment < pod.started for moment in self.client.times)
            assert stored >= earlier, f"{pod.container.name} is ready with {stored} of {earlier} keys"
            assert self.status(pod.container)["members"] == 3, f"{pod.container.name} is ready beside its predecessor"
        self.claims.add(pod.claim)

    def status(self, node: Container) -> dict[str, object]:
        return dict(json.loads(node.attempt("ringdove", "status", "--output", "json") or "{}"))

    def settle(self, count: int) -> None:
        """Waits until the cluster is healthy with exactly these pods as its members, and checks every key."""

        def is_settled() -> bool:
            self.client.loop.check()
            pods = self.kubelet.pods().values()
            if [pod.is_ready for pod in pods] != [True] * count:
                return False
            states = (self.status(pod.container) for pod in pods)
            return all((it.get("health"), it.get("members")) == ("healthy", count) and not it["moves"] for it in states)

        eventually(f"{count} pods are ready and form a healthy cluster", is_settled)
        self.check_keys(self.node(0), "all")

    def check_keys(self, node: Container, level: str) -> None:
        wanted = {f"filled-{number}": f"{number:01000}" for number in range(KEYS)}
        wanted |= {f"written-{number}": str(number) for number in range(len(self.client.times))}
        get = node.command("ringdove", "get", "--lines", "-", "--read-level", level)
        printed = subprocess.run(get, check=True, input="\n".join(wanted), stdout=subprocess.PIPE, text=True).stdout
        found = dict(line.split("\t") for line in printed.splitlines())
        wrong = [key for key, value in wanted.items() if found.get(key) != value]
        assert not wrong, f"{len(wrong)} of {len(wanted)} keys are missing or wrong, such as {wrong[0]}"
        self.client.loop.check()
