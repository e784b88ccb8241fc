"""Two sites in network namespaces, and the slow link between them.

    site a ── TUN ── this process delays, counts or drops each packet ── TUN ── site b
       └──── veth ──── the clients, in the namespace of the script ──── veth ────┘

The delay is made in user space, because not every kernel has netem.
"""

import ctypes
import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections import deque

SITES = ("a", "b")
# In seconds.
ROUND_TRIP = 0.040
# Large packets keep the link's process from becoming the bottleneck.
MTU = 65_000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def subnet(site: str) -> str:
    """These addresses exist only in the namespaces that the script makes."""
    return f"10.77.{SITES.index(site) + 1}"


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def make_site(site: str, other: str) -> int:
    """Makes the namespace of a site. Returns the descriptor of its end of the link."""
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
    ip(f"netns add {site}")
    ip(f"link set wan netns {site}")
    ip(f"link add to-{site} up type veth peer name lan netns {site}")
    ip(f"address add {subnet(site)}.254/24 dev to-{site}")
    for host in (1, 2, 3):
        ip(f"-n {site} address add {subnet(site)}.{host}/24 dev lan")
    ip(f"-n {site} link set lo up")
    ip(f"-n {site} link set lan up")
    ip(f"-n {site} link set wan mtu {MTU} txqueuelen 10000 up")
    ip(f"-n {site} route add {subnet(other)}.0/24 dev wan")
    return tun


class Link:
    """The link. It has a process of its own, so that busy clients do not add to its delay."""

    def __init__(self) -> None:
        self._is_cut = multiprocessing.RawValue(ctypes.c_bool, False)
        self._bytes = multiprocessing.RawValue(ctypes.c_uint64, 0)
        ends = make_site(*SITES), make_site(*reversed(SITES))
        context = multiprocessing.get_context("fork")
        context.Process(target=self._carry, args=(ends, os.getpid()), daemon=True).start()

    def cut(self) -> None:
        """Drops all packets silently, also those in transit."""
        self._is_cut.value = True

    def heal(self) -> None:
        self._is_cut.value = False

    def crossed(self) -> int:
        """The bytes of all packets that have crossed in either direction, with their headers."""
        return int(self._bytes.value)

    def _carry(self, ends: tuple[int, int], parent: int) -> None:
        in_transit: deque[tuple[float, int, bytes]] = deque()
        while os.getppid() == parent:
            wait = max(0.0, in_transit[0][0] - time.monotonic()) if in_transit else 1.0
            for end in select.select(ends, [], [], wait)[0]:
                other = ends[1 - ends.index(end)]
                in_transit.append((time.monotonic() + ROUND_TRIP / 2, other, os.read(end, MTU)))
            while in_transit and in_transit[0][0] <= time.monotonic():
                _, end, packet = in_transit.popleft()
                if not self._is_cut.value:
                    self._bytes.value += os.write(end, packet)
