"""The network of a scenario: a bridge with a name server, and a network namespace for each container."""

import itertools
import signal
import socket
import subprocess
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from processes import eventually, ip, run


@dataclass(frozen=True)
class Family:
    prefix: str
    length: int
    # For `ip address add`.
    flags: str = ""

    def address(self, host: int) -> str:
        return f"{self.prefix}{host}"

    def assign(self, host: int, device: str) -> str:
        return f"address add {self.address(host)}/{self.length} dev {device} {self.flags}"


# These addresses exist only in the namespaces that the check makes.
IPV4 = Family("10.77.0.", 24)
# Without `nodad`, a new address is unusable until duplicate address detection has ended.
IPV6 = Family("fd77::", 64, "nodad")
GATEWAY = 1


@dataclass(frozen=True)
class Interface:
    namespace: str
    # One for each family of the network, the primary family first.
    addresses: list[str]

    def remove(self) -> None:
        ip(f"link delete {self.namespace}")
        ip(f"netns delete {self.namespace}")


class Network:
    """The bridge is in the namespace of the check, which has no route to anywhere else."""

    def __init__(self, home: Path, families: list[Family], cleanup: ExitStack) -> None:
        self.families = families
        self.name_server = families[0].address(GATEWAY)
        self._hosts = itertools.count(10)
        self._records = home / "records"
        ip("link set lo up")
        # Without a MAC address of its own, a bridge would change it whenever the port with the lowest one goes.
        ip("link add name bridge address 02:77:00:00:00:01 up type bridge mcast_snooping 0")
        for family in families:
            ip(family.assign(GATEWAY, "bridge"))
        self._records.touch()
        process = ["--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--user=root", "--log-facility=-"]
        # No upstream server: a name without a record gets NXDOMAIN.
        names = ["--no-resolv", "--no-hosts", "--address=/#/", f"--addn-hosts={self._records}"]
        listen = ["--bind-interfaces", f"--listen-address={self.name_server}"]
        self._dnsmasq = cleanup.enter_context(subprocess.Popen(["dnsmasq", *process, *names, *listen]))
        cleanup.callback(self._dnsmasq.terminate)
        eventually("dnsmasq listens", self._name_server_listens)

    def _name_server_listens(self) -> bool:
        assert self._dnsmasq.poll() is None, "dnsmasq has ended"
        try:
            socket.create_connection((self.name_server, 53), timeout=5).close()
        except OSError:
            return False
        return True

    def connect(self) -> Interface:
        """Makes a network namespace on the bridge, with addresses that were never used before."""
        host = next(self._hosts)
        namespace = f"host{host}"
        ip(f"netns add {namespace}")
        ip(f"link add {namespace} master bridge up type veth peer name eth0 netns {namespace}")
        if IPV6 not in self.families:
            disable = "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6"
            run("nsenter", f"--net=/run/netns/{namespace}", "sh", "-c", disable)
        ip(f"-n {namespace} link set lo up")
        ip(f"-n {namespace} link set eth0 up")
        for family in self.families:
            ip(f"-n {namespace} {family.assign(host, 'eth0')}")
            ip(f"-n {namespace} route add default via {family.address(GATEWAY)}")
        return Interface(namespace, [family.address(host) for family in self.families])

    def publish(self, records: Iterable[tuple[str, str]]) -> None:
        """Replaces all A and AAAA records with these pairs of a name and an address."""
        draft = self._records.with_suffix(".new")
        draft.write_text("".join(f"{address} {name}\n" for name, address in records))
        # dnsmasq may still be reading the previous records.
        draft.replace(self._records)
        self._dnsmasq.send_signal(signal.SIGHUP)
