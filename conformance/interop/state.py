"""What a node knows: a log for each member.

The names I1 to I25 are rules of gossip-core/docs/MINIMAL.md. Nothing here sends or waits.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Iterator, Optional

from wire import SAFE_BYTES, Codec, Fields, text

INTERVAL = 1.0  # seconds between two rounds: the same on all members
STATUS = ["joining", "up", "leaving", "left"]


def cut(values: list[Fields], codec: Codec) -> Iterator[list[Fields]]:
    """Cut a list into lists that fit a datagram each."""
    some: list[Fields] = []
    size = 0
    for value in values:
        length = len(codec.write(value)) + 2
        if some and size + length > SAFE_BYTES - 100:
            yield some
            some, size = [], 0
        some.append(value)
        size += length
    if some:
        yield some


# ---------------------------------------------------------------- logs (I1, I2, I11)


@dataclass
class Log:
    """What a node says about itself: the latest entry of each key, in the order of versions."""

    generation: int = 0
    frontier: int = 0
    entries: dict[bytes, Fields] = field(default_factory=dict)

    def add(self, entry: Fields) -> None:
        """An entry replaces the older one of its key."""
        self.entries.pop(entry["key"], None)
        self.entries[entry["key"]] = entry
        self.frontier = entry["version"]

    def value(self, key: bytes) -> Optional[bytes]:
        return self.entries[key]["value"] if key in self.entries else None

    def status(self) -> str:
        """The status that the node gives itself. A greater number counts as up (X17)."""
        if b"\x07" in self.entries:
            return "removed"
        number = (self.value(b"\x02") or b"\0")[0]
        return STATUS[number] if number < len(STATUS) else "up"

    def attributes(self) -> dict[str, str]:
        """I19: what the application says. Keys below 20 belong to the protocol."""
        return {
            text(key): text(entry["value"])
            for key, entry in self.entries.items()
            if key[0] >= 0x20 and entry["value"] is not None
        }


class Logs:
    """The logs of all nodes, by their ids."""

    def __init__(self) -> None:
        self.known: dict[int, Log] = {}
        self.beginnings: dict[int, Log] = {}  # their rest is still to come

    def take(self, delta: Fields) -> str:
        """I11: take a delta. Says whether it was `news`, `old`, or leaves a `gap`."""
        origin, generation = delta["origin"], delta["generation"]
        known = self.known.get(origin, Log())
        if (generation, delta["frontier"]) <= (known.generation, known.frontier):
            return "old"
        base = self._base(delta, known)
        if base is None:
            return "gap"
        log = Log(generation, base.frontier, dict(base.entries))
        for entry in delta["entries"]:
            if entry["version"] > base.frontier:
                log.add(entry)
        log.frontier = delta["upto"]
        if delta["upto"] < delta["frontier"]:
            self.beginnings[origin] = log
            return "gap"
        self.known[origin] = log
        self.beginnings.pop(origin, None)
        return "news"

    def _base(self, delta: Fields, known: Log) -> Optional[Log]:
        """The log to which the entries of a delta are added, if there is one."""
        if delta["after"] == 0:
            return Log()
        beginning = self.beginnings.get(delta["origin"], Log())
        if (beginning.generation, beginning.frontier) == (delta["generation"], delta["after"]):
            return beginning
        fits = max(delta["after"], delta["floor"]) <= known.frontier
        return known if known.generation == delta["generation"] and fits else None
