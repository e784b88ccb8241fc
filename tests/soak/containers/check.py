"""Checks the container files of tools/package without an engine.

Each node runs as the files say (user, variables, mounts, probes), in a root directory and a network
namespace of its own, with dnsmasq as its name server. In the `api` scenarios a real Kubernetes control
plane decides which pods run. This needs root, and leaves the machine as it was.

Prints one line for each scenario, and the logs of the nodes if it fails.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import commands
import operations
from bridge import IPV4, IPV6, Family, Network
from image import CHECKOUT, Container
from phases import Cluster, check_value, wait_until_healthy, write
from platforms import Compose, Kubernetes, Platform, manifest
from processes import run, run_phases

# In /run, which goes away with the namespace: removing these directories would reach into their bind mounts.
HOME = Path("/run/containers")
BINARY = HOME / "bin/ringdove"
# The first address family is the primary one.
CLUSTERS: dict[str, tuple[type[Platform], list[Family]]] = {
    "compose-ipv4": (Compose, [IPV4]),
    "compose-ipv6": (Compose, [IPV6]),
    "compose-dual": (Compose, [IPV4, IPV6]),
    "kubernetes-ipv4": (Kubernetes, [IPV4]),
    "kubernetes-ipv6": (Kubernetes, [IPV6]),
    "kubernetes-dual-ipv4": (Kubernetes, [IPV4, IPV6]),
    "kubernetes-dual-ipv6": (Kubernetes, [IPV6, IPV4]),
}


def check_build_context() -> None:
    """Cargo finds the whole workspace in what .dockerignore lets through."""
    for name in re.findall(r"^!(.*)", (CHECKOUT / ".dockerignore").read_text(), re.MULTILINE):
        run("cp", "--recursive", CHECKOUT / name, HOME)
    run("cargo", "tree", "--locked", "--offline", "--manifest-path", HOME / "Cargo.toml")


def check_schemas() -> None:
    # Imported here because that is slow, and no other scenario needs it.
    import kubernetes_validate

    for document in manifest():
        kubernetes_validate.validate(document, kubernetes_validate.latest_version(), strict=True)


def check_image() -> None:
    with ExitStack() as cleanup:
        alone = Container(HOME / "alone", BINARY)
        cleanup.callback(alone.close)
        network = Network(HOME, [IPV4], cleanup)
        alone.create(network, "alone", "")
        alone.start()
        wait_until_healthy(alone)
        write(alone, "alone")
        check_value(alone, "alone")
        commands.check_demo(alone)
        alone.stop()
        # The `docker run` of the manual, whose node does not listen on loopback.
        alone.create(network, "alone", "")
        variables = re.findall(r"--env (\w+)=(\S+)", (CHECKOUT / "src/docs/operating.md").read_text())
        alone.env |= {name: value.replace("10.0.0.1", alone.interface.addresses[0]) for name, value in variables}
        # The other seeds of the manual do not exist here.
        del alone.env["RINGDOVE_SEEDS"]
        alone.start()
        wait_until_healthy(alone)
        commands.check_tools(alone, "/tmp")
        alone.stop()


def check_cluster(platform: type[Platform], families: list[Family]) -> None:
    with ExitStack() as cleanup:
        cluster = Cluster(platform(HOME, BINARY, Network(HOME, families, cleanup), cleanup))
        phases = {"founding": cluster.found, "growth": cluster.grow, "move": cluster.move_one, "restart": cluster.restart_all}
        if len(families) > 1:
            phases["one family"] = cluster.lose_family
        run_phases(phases)
        cluster.stop()


def check_compose_commands() -> None:
    with ExitStack() as cleanup:
        commands.check_compose(Compose(HOME, BINARY, Network(HOME, [IPV4], cleanup), cleanup))


def check_with_api(scenario: str, release: str) -> None:
    with ExitStack() as cleanup:
        operator = operations.Operator(Kubernetes(HOME, BINARY, Network(HOME, [IPV4], cleanup), cleanup))
        run_phases(operator.upgrade_phases(release) if scenario == "api-upgrade" else operator.phases())


OTHERS = {
    "build-context": check_build_context,
    "schemas": check_schemas,
    "image": check_image,
    "commands-compose": check_compose_commands,
}
# These need etcd, kube-apiserver, kube-controller-manager and kubectl in PATH.
WITH_API = ["api-operations", "api-upgrade"]


def run_here(scenario: str, binary: Path, release: str) -> None:
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    # The users of the containers must be able to read what this process creates.
    os.umask(0o022)
    BINARY.parent.mkdir(parents=True)
    shutil.copy(binary, BINARY)
    if scenario in CLUSTERS:
        check_cluster(*CLUSTERS[scenario])
    elif scenario in WITH_API:
        check_with_api(scenario, release)
    else:
        OTHERS[scenario]()


def run_unshared(scenario: str, binary: Path, release: str, *, verbose: bool) -> bool:
    """Runs a scenario in namespaces of its own, which take its mounts and devices with them."""
    began = time.monotonic()
    command = ["unshare", "--mount", "--net", sys.executable, "-B", __file__, "--unshared", str(binary), scenario]
    result = subprocess.run([*command, "--release", release], check=False, capture_output=True, text=True)
    passed = result.returncode == 0
    if verbose or not passed:
        print(result.stderr, file=sys.stderr, flush=True)
    phases = ", ".join(result.stdout.splitlines())
    line = f"{scenario:<21} {time.monotonic() - began:4.0f} s  {'ok' if passed else 'FAILED'}  {phases}"
    print(line.rstrip(), flush=True)
    return passed


def main() -> None:
    known = [*OTHERS, *CLUSTERS, *WITH_API]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("scenarios", nargs="*", default=known, help=f"some of {', '.join(known)}; by default all")
    parser.add_argument("--verbose", action="store_true", help="also print the logs of scenarios that pass")
    parser.add_argument("--release", default="HEAD", help="the commit with whose manifest api-upgrade begins")
    parser.add_argument("--without-api", action="store_true", help="leave out the scenarios that need Kubernetes")
    parser.add_argument("--unshared", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if unknown := [name for name in args.scenarios if name not in known]:
        parser.error(f"no scenario is called '{unknown[0]}'; there are: {', '.join(known)}")
    if args.unshared:
        (scenario,) = args.scenarios
        run_here(scenario, args.binary, args.release)
        return
    scenarios = [name for name in args.scenarios if not (args.without_api and name in WITH_API)]
    passed = [run_unshared(scenario, args.binary.resolve(), args.release, verbose=args.verbose) for scenario in scenarios]
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
