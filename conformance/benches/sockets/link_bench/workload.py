"""Numbered writes, and the check that replicas show batches whole."""

import base64
import json
import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from .base import now
from .network import BATCH_RETENTION_SECONDS, Agent, Network

NUMBER_DIGITS = 8
MARKERS_PER_PAGE = 200
FILL_VALUE_BYTES = 100_000
# A fast writer sleeps at least this long, and then makes all writes that are due.
MIN_SLEEP_SECONDS = 0.002

Figures = dict[str, float]


@dataclass(frozen=True)
class Load:
    per_second: float
    value_bytes: int
    # Writes cycle through this many keys.
    keys: int = 10**NUMBER_DIGITS
    # Every nth write is a batch.
    batch_every: int = 1


def numbered_value(number: int, size: int) -> str:
    return f"{number:0{NUMBER_DIGITS}}{base64.b64encode(random.randbytes(size)).decode()}"[:size]


def read_number(agent: Agent, key: str) -> int:
    status, body = agent.request(f"/v1/raw/{key}")
    return int(body[:NUMBER_DIGITS]) if status == 200 else -1


def key_of(slot: int) -> str:
    return f"k{slot:0{NUMBER_DIGITS}}"


def write_batch(agent: Agent, key: str, value: str) -> None:
    """Writes a value between two markers, which both hold its number."""
    number = value[:NUMBER_DIGITS]
    writes = {f"m/{key}/a": number, key: value, f"m/{key}/z": number}
    operations = [{"operation": "put", "key": k, "value": v} for k, v in writes.items()]
    agent.post("/v1/batch", json.dumps({"operations": operations}).encode())


def fill(agent: Agent, size: float) -> None:
    """Writes a map for a catch-up."""
    for number in range(max(1, round(size / FILL_VALUE_BYTES))):
        if number % 10:
            agent.put(key_of(number), FILL_VALUE_BYTES)
        else:
            write_batch(agent, key_of(number), numbered_value(number, FILL_VALUE_BYTES))
    time.sleep(BATCH_RETENTION_SECONDS)


def in_background(network: Network, task: Callable[[threading.Event], None]) -> None:
    """Runs a task until the network closes, which raises the task's error."""
    stop = threading.Event()
    network.callback(network.enter_context(ThreadPoolExecutor(1)).submit(task, stop).result)
    network.callback(stop.set)


class Writer:
    """Writes at a fixed rate, without a pause."""

    def __init__(self, network: Network, agent: Agent, load: Load) -> None:
        self.agent, self.load = agent, load
        # When each write was made.
        self.times: list[float] = []
        in_background(network, self.write)

    def write(self, stop: threading.Event) -> None:
        began, load = now(), self.load
        while not stop.is_set():
            number = len(self.times)
            if (wait := began + number / load.per_second - now()) > 0:
                time.sleep(max(wait, MIN_SLEEP_SECONDS))
            key, value = key_of(number % load.keys), numbered_value(number, load.value_bytes)
            if number % load.batch_every:
                self.agent.put_unconfirmed(key, value)
            else:
                write_batch(self.agent, key, value)
            self.times.append(now())

    def has_reached(self, replica: Agent, number: int) -> bool:
        return read_number(replica, key_of(number % self.load.keys)) >= number

    def pace(self) -> float:
        """The rate achieved, relative to that of the load."""
        return len(self.times) / (now() - self.times[0]) / self.load.per_second


class Safety:
    """Counts torn batches and down verdicts."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.torn: set[str] = set()

    def watch(self, replica: Agent, load: Load | None = None) -> None:
        """Reads a page of markers a second. It follows new keys, and cycles through overwrites."""
        wraps = load is not None and load.keys < Load.keys

        def read(stop: threading.Event) -> None:
            after = ""
            while not stop.wait(1):
                path = f"/v1/map?prefix=m/&limit={MARKERS_PER_PAGE}&after={after}"
                status, body = replica.request(path)
                page = {it["key"]: it["value"] for it in json.loads(body)} if status == 200 else {}
                for key in {marker.split("/")[1] for marker in page}:
                    if page.get(f"m/{key}/a") != page.get(f"m/{key}/z"):
                        self.inspect(replica, key)
                if page:
                    after = max(page)
                    self.inspect(replica, after.split("/")[1])
                if wraps and len(page) < MARKERS_PER_PAGE:
                    after = ""

        in_background(self.network, read)

    def inspect(self, replica: Agent, key: str) -> None:
        # A batch may arrive between two reads, but then every later read must show it.
        numbers = [read_number(replica, it) for it in [f"m/{key}/a", key, f"m/{key}/z"] * 2]
        if numbers != sorted(numbers):
            self.torn.add(key)

    def figures(self) -> Figures:
        return {"down": self.network.total("verdicts_total"), "torn": len(self.torn)}
