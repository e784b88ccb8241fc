"""The operator's shell, which runs the commands of tools/package/README.md as they are written."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from image import PACKAGE
from processes import PATIENCE

STAND_INS = Path(__file__).resolve().parent / "stand-ins"


def readme(heading: str, number: int = 0) -> str:
    """A block of commands in the section with this heading."""
    sections = re.split(r"^#+ (.*)\n", (PACKAGE / "README.md").read_text(), flags=re.MULTILINE)
    blocks: list[str] = re.findall(r"^```sh\n(.*?)^```", sections[sections.index(heading) + 1], re.MULTILINE | re.DOTALL)
    return blocks[number]


class Terminal:
    def __init__(self, home: Path, binary: Path) -> None:
        self.directory = home / "operator"
        # A copy, because the operator edits the manifest.
        shutil.copytree(PACKAGE, self.directory / "tools/package")
        self._env = {
            "PATH": f"{STAND_INS}:{binary.parent}:{os.environ['PATH']}",
            "HOME": str(self.directory),
            "CONTAINERS": str(home),
            "KUBECONFIG": str(home / "kubeconfig"),
            "REAL_KUBECTL": shutil.which("kubectl") or "false",
        }

    @contextmanager
    def _start(self, script: str) -> Iterator[subprocess.Popen[str]]:
        print(f"$ {script.strip()}", file=sys.stderr, flush=True)
        with subprocess.Popen(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            cwd=self.directory,
            env=self._env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as shell:
            try:
                yield shell
            finally:
                if shell.returncode is None:
                    os.killpg(shell.pid, signal.SIGKILL)
                    print(shell.communicate()[0], file=sys.stderr, flush=True)

    def _attempt(self, script: str) -> tuple[int, str]:
        with self._start(script) as shell:
            # `replace-pods` waits for three pods in turn.
            printed = shell.communicate(timeout=3 * PATIENCE)[0]
        print(printed, file=sys.stderr, flush=True)
        return shell.returncode, printed

    def run(self, script: str) -> str:
        status, printed = self._attempt(script)
        assert status == 0, f"exit code {status} of: {script}"
        return printed

    def refused(self, script: str, reason: str) -> None:
        status, printed = self._attempt(script)
        assert status != 0 and reason in printed, f"not refused with {reason!r}: {script}"
