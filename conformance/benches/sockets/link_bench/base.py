"""The options and helpers that all measurements use."""

import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

GOSSIP_PORT = 7946
SETUP_TIMEOUT_SECONDS = 30

now = time.monotonic


class BenchmarkError(Exception):
    """A measurement could not be set up."""


@dataclass(frozen=True)
class Options:
    program: str
    transport: str
    plaintext: bool
    megabytes: float | None
    rtts: list[float]
    links: list[int]
    timeout: float | None
    congestion: str | None


def run(command: str) -> str:
    return subprocess.check_output(command.split(), text=True)


def wait_until(condition: Callable[[], bool], timeout: float, step: float = 0.05) -> bool:
    deadline = now() + timeout
    while not condition():
        if now() > deadline:
            return False
        time.sleep(step)
    return True


def require(condition: Callable[[], bool], what: str) -> None:
    if not wait_until(condition, SETUP_TIMEOUT_SECONDS):
        raise BenchmarkError(f"timed out waiting until {what}")
