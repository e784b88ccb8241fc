"""A real Kubernetes control plane on the loopback interface of the scenario's network namespace."""

import http.client
import json
import secrets
import ssl
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from bridge import GATEWAY, IPV4
from processes import eventually, run

PORT = 6443
ETCD = "http://127.0.0.1:2379"
CONTROLLERS = "statefulset,disruption,serviceaccount,pvc-protection,garbagecollector"


class ControlPlane:
    def __init__(self, home: Path, cleanup: ExitStack) -> None:
        self._home = home / "control-plane"
        self._home.mkdir()
        self._cleanup = cleanup
        self._token = secrets.token_hex()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        key, tokens, authority = self._home / "key", self._home / "tokens", self._home / "apiserver.crt"
        run("openssl", "genrsa", "-out", key, "2048")
        tokens.write_text(f"{self._token},admin,1,system:masters\n")
        self._start("etcd", f"--data-dir={self._home}/etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}")
        self._start(
            "kube-apiserver",
            f"--etcd-servers={ETCD}",
            f"--cert-dir={self._home}",
            "--bind-address=127.0.0.1",
            f"--secure-port={PORT}",
            f"--advertise-address={IPV4.address(GATEWAY)}",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.78.0.0/24",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=soak",
            f"--token-auth-file={tokens}",
        )
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False
        self._tls.verify_mode = ssl.CERT_NONE
        eventually("the API server is ready", lambda: self._has("/readyz"))
        config = {
            "current-context": "soak",
            "contexts": [{"name": "soak", "context": {"cluster": "soak", "user": "admin"}}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "clusters": [{"name": "soak", "cluster": {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(authority)}}],
        }
        (home / "kubeconfig").write_text(json.dumps(config))
        options = [f"--kubeconfig={home}/kubeconfig", "--leader-elect=false", "--secure-port=0", f"--controllers={CONTROLLERS}"]
        self._start("kube-controller-manager", *options)
        eventually("the controllers run", lambda: self._has("/api/v1/namespaces/default/serviceaccounts/default"))

    def _start(self, program: str, *options: str) -> None:
        with (self._home / f"{program}.log").open("w") as log:
            process = self._cleanup.enter_context(subprocess.Popen([program, *options], stdout=log, stderr=log))
        self._cleanup.callback(process.kill)
        self._processes[program] = process

    def _has(self, path: str) -> bool:
        for program, process in self._processes.items():
            if process.poll() is not None:
                sys.exit(f"{program} has ended:\n{(self._home / f'{program}.log').read_text()}")
        try:
            return self._send("GET", path, None)[0] == 200
        except OSError:
            return False

    def _send(self, method: str, path: str, body: Any) -> tuple[int, bytes]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, timeout=30, context=self._tls)
        try:
            headers = {"authorization": f"Bearer {self._token}", "content-type": kind}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """The response, or None if the object is gone or has been replaced, which the controllers may do at any time."""
        status, text = self._send(method, path, body)
        if status in (404, 409):
            return None
        assert status < 300, f"{method} {path}: {status} {text.decode()}"
        return json.loads(text)
