"""Counts the pages that a process writes to the files of a directory, and its syncs."""

import re
import signal
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

PAGE_BYTES = 4096
CALL = re.compile(r"(\w+)\(\d+<([^>]*)>(?:, \"\"(?:\.\.\.)?, (\d+)(?:, (\d+))?)?")


@dataclass
class Cost:
    pages: int = 0
    syncs: int = 0


def add_trace(cost: Cost, trace: str, folder: Path) -> None:
    """A page counts once for each sync that writes it. Metadata of the file system does not."""
    dirty: dict[str, set[int]] = defaultdict(set)
    ends: dict[str, int] = defaultdict(int)
    for call, file, size, offset in CALL.findall(trace):
        if not Path(file).is_relative_to(folder):
            continue
        if call.endswith("sync"):
            cost.pages += len(dirty.pop(file, ()))
            cost.syncs += 1
        elif size:
            start = int(offset) if offset else ends[file]
            ends[file] = start + int(size)
            dirty[file].update(range(start // PAGE_BYTES, (ends[file] - 1) // PAGE_BYTES + 1))
    cost.pages += sum(map(len, dirty.values()))


@contextmanager
def traced(pid: int, folder: Path) -> Iterator[Cost]:
    """The cost is known once the context has ended."""
    cost = Cost()
    with tempfile.NamedTemporaryFile("r") as log:
        calls = "trace=write,pwrite64,fsync,fdatasync"
        command = ["strace", "-f", "-y", "-s0", "-e", calls, "-o", log.name, "-p", str(pid)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            greeting = tracer.stderr.readline() if tracer.stderr else ""
            if "attached" not in greeting:
                raise SystemExit(f"error: strace cannot attach, so run this as root: {greeting}")
            try:
                yield cost
            finally:
                tracer.send_signal(signal.SIGINT)
                tracer.communicate()
        add_trace(cost, log.read(), folder.resolve())
