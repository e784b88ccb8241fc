"""Stands in for the scheduler, the kubelets and the volume provisioner: runs the API server's pods as real nodes."""

import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any

from control_plane import ControlPlane
from image import Container
from platforms import Kubernetes

NAMESPACE = f"/api/v1/namespaces/{Kubernetes.NAMESPACE}"
# A pod with this tag never starts.
MISSING_TAG = "missing"


class Loop:
    """Repeats a step in a thread, until the scenario ends or the step fails."""

    def __init__(self, step: Callable[[], None], pause: float, cleanup: ExitStack) -> None:
        self._ended = threading.Event()
        self._failure = ""
        self._thread = threading.Thread(target=self._repeat, args=(step, pause))
        self._thread.start()
        cleanup.callback(self.end)

    def _repeat(self, step: Callable[[], None], pause: float) -> None:
        try:
            while not self._ended.wait(pause):
                step()
        except Exception:  # noqa: BLE001 - `check` reports it
            self._failure = traceback.format_exc()
            print(self._failure, file=sys.stderr, flush=True)

    def check(self) -> None:
        assert not self._failure, self._failure

    def end(self) -> None:
        self._ended.set()
        self._thread.join()


@dataclass
class Pod:
    uid: str
    container: Container
    machine: str
    image: str
    # The UID of its volume claim.
    claim: str
    started: float = field(default_factory=time.monotonic)
    is_ready: bool = False
    has_crashed: bool = False


class Kubelet:
    """Each machine takes one pod, so a drained pod stays pending while no machine is free."""

    def __init__(self, api: ControlPlane, platform: Kubernetes, on_ready: Callable[[Pod], None]) -> None:
        self._api = api
        self._platform = platform
        self._on_ready = on_ready
        # Added before the loop starts, so that the cleanup ends the loop first.
        self._containers = {name: platform.add(name) for name in platform.names() + platform.further_names()}
        self._pods: dict[str, Pod] = {}
        # Held while a pod starts or stops. A client holds it during a request, as if the Service drained its connections.
        self.lock = threading.RLock()
        # The names of the pods that were stopped, in order.
        self.stopped: list[str] = []
        self.loop = Loop(self._step, 0.5, platform.cleanup)

    def add_machine(self, name: str) -> None:
        self._api.request("POST", "/api/v1/nodes", {"metadata": {"name": name}})

    def pods(self) -> dict[str, Pod]:
        """The pods whose nodes run."""
        self.loop.check()
        with self.lock:
            return {name: pod for name, pod in sorted(self._pods.items()) if not pod.has_crashed}

    def crash(self, name: str) -> None:
        """Kills the node, which does not start again in this pod."""
        with self.lock:
            self._pods[name].has_crashed = True
            self._pods[name].container.kill()

    def _step(self) -> None:
        pods = self._api.request("GET", f"{NAMESPACE}/pods")["items"]
        running = {pod.uid for pod in self._pods.values()}
        assert running <= {pod["metadata"]["uid"] for pod in pods}, "a pod was deleted without a grace period"
        for pod in pods:
            name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
            if "deletionTimestamp" in pod["metadata"]:
                if uid in running:
                    self._stop(name)
                self._api.request("DELETE", f"{NAMESPACE}/pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
            elif "nodeName" not in pod["spec"]:
                self._schedule(name, uid)
            elif uid in running:
                self._probe(name)
            else:
                self._start(name, uid, pod["spec"])

    def _schedule(self, name: str, uid: str) -> None:
        claim = self._api.request("GET", f"{NAMESPACE}/persistentvolumeclaims/data-{name}")
        if not claim or "deletionTimestamp" in claim["metadata"]:
            return
        taken = {pod["spec"].get("nodeName") for pod in self._api.request("GET", f"{NAMESPACE}/pods")["items"]}
        for machine in self._api.request("GET", "/api/v1/nodes")["items"]:
            if machine["metadata"]["name"] not in taken and not machine["spec"].get("unschedulable"):
                binding = {"metadata": {"name": name, "uid": uid}, "target": {"kind": "Node", "name": machine["metadata"]["name"]}}
                self._api.request("POST", f"{NAMESPACE}/pods/{name}/binding", binding)
                return

    def _start(self, name: str, uid: str, spec: Any) -> None:
        image = spec["containers"][0]["image"]
        if image.endswith(f":{MISSING_TAG}"):
            return
        claim = self._api.request("GET", f"{NAMESPACE}/persistentvolumeclaims/data-{name}")["metadata"]["uid"]
        with self.lock:
            self._platform.start_pod(self._containers[name], spec, self._platform.volume(claim))
            self._pods[name] = Pod(uid, self._containers[name], spec["nodeName"], image, claim)
            self._platform.publish([pod.container for pod in self._pods.values()])
        self._report(name)

    def _stop(self, name: str) -> None:
        with self.lock:
            pod = self._pods.pop(name)
            self.stopped.append(name)
        if not pod.has_crashed:
            pod.container.stop()

    def _probe(self, name: str) -> None:
        pod = self._pods[name]
        with self.lock:
            is_ready = not pod.has_crashed and self._platform.is_ready(pod.container)
        if is_ready != pod.is_ready:
            if is_ready:
                self._on_ready(pod)
            pod.is_ready = is_ready
            self._report(name)

    def _report(self, name: str) -> None:
        pod = self._pods[name]
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(pod.is_ready)}]}
        self._api.request("PATCH", f"{NAMESPACE}/pods/{name}/status", {"status": status})
