"""Samples of what the nodes use, the check that it levels off, and the plot."""

import os
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from launcher import Node

MIB = 1 << 20
# For each resource, the growth that is noise: a buffer, a segment of each shard, a few connections.
SLACK = {"memory, MiB": 16, "disk, MiB": 128, "open files": 16}
GROWTH_MAX = 1.15
WIDTH, PANEL, MARGIN = 720, 150, 50


@dataclass
class Sample:
    minute: float
    node: str
    used: dict[str, float]


def sample(member: Node, minute: float) -> list[Sample]:
    """Returns nothing for a node that is down, or whose files change under the count."""
    process = member.process
    if process is None:
        return []
    with suppress(OSError):
        pages = int(Path(f"/proc/{process.pid}/statm").read_text().split()[1])
        blocks = sum(file.stat().st_blocks for file in member.data.rglob("*"))
        files = len(os.listdir(f"/proc/{process.pid}/fd"))
        used = (pages * os.sysconf("SC_PAGE_SIZE") / MIB, blocks * 512 / MIB, files)
        return [Sample(minute, member.name, dict(zip(SLACK, used, strict=True)))]
    return []


def check_levelled_off(samples: list[Sample]) -> None:
    """The first third of the run fills the caches and the logs. The last may use little more than the second."""
    third = samples[-1].minute / 3
    grown = []
    for resource, slack in SLACK.items():
        middle = max(it.used[resource] for it in samples if third <= it.minute < 2 * third)
        last = max(it.used[resource] for it in samples if 2 * third <= it.minute)
        print(f"{resource}: at most {middle:.0f} in the second third, and {last:.0f} in the last")
        if last > middle * GROWTH_MAX + slack:
            grown.append(resource)
    assert not grown, f"this has not levelled off: {grown}"


def plot(samples: list[Sample]) -> str:
    """An SVG with a panel for each resource. The first node, which is never restarted, is blue."""
    height = len(SLACK) * (PANEL + MARGIN) + MARGIN // 2
    minutes = samples[-1].minute
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH + 2 * MARGIN} {height}" font-family="sans-serif"',
        ' font-size="12"><rect width="100%" height="100%" fill="white"/>',
    ]
    for index, resource in enumerate(SLACK):
        bottom = (index + 1) * (PANEL + MARGIN) - MARGIN // 2
        top = bottom - PANEL
        highest = max(it.used[resource] for it in samples)
        lines = defaultdict(list)
        for it in samples:
            x = MARGIN + WIDTH * it.minute / minutes
            lines[it.node].append(f"{x:.0f},{bottom - PANEL * it.used[resource] / highest:.0f}")
        for node, points in reversed(lines.items()):
            colour = "#0b5cad" if node == samples[0].node else "#b0b0b0"
            parts.append(f'<polyline fill="none" stroke="{colour}" points="{" ".join(points)}"/>')
        parts += [
            f'<path fill="none" stroke="black" d="M{MARGIN},{top}V{bottom}h{WIDTH}"/>',
            f'<text x="{MARGIN}" y="{top - 8}" font-weight="bold">{resource}</text>',
            f'<text x="{MARGIN - 6}" y="{top + 8}" text-anchor="end">{highest:.0f}</text>',
            f'<text x="{MARGIN - 6}" y="{bottom}" text-anchor="end">0</text>',
            f'<text x="{MARGIN + WIDTH}" y="{bottom + 16}" text-anchor="end">{minutes:.0f} minutes</text>',
        ]
    return "\n".join([*parts, "</svg>\n"])
