"""What is required of replication on each link, and the measurements that decide it."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from .base import Options
from .progress import NarrowedCatchUp, NarrowedWrites, SteadyWrites
from .sharing import BOTTLENECKS, WRITE_RATES, Contest, Cubic, Rival
from .workload import Figures, Load

# Equal measurements run once, however many requirements use them.
Measurement = Callable[[Options], Figures]


@dataclass(frozen=True)
class Requirement:
    label: str
    measurement: Measurement
    figure: str
    template: str
    at_least: float = 0
    at_most: float = math.inf
    # If set, the figure is divided by that of this measurement, which has no agents.
    control: Measurement | None = None
    # Caps that divisor, because writes need no more of a link than their own rate.
    demand: float = math.inf
    # A figure to show as the total that the first one is a part of.
    out_of: str | None = None


NEW_KEYS = Load(per_second=50, value_bytes=900)
OVERWRITES = replace(NEW_KEYS, keys=1000)
LOSSY_PUTS = SteadyWrites(replace(NEW_KEYS, batch_every=50), agents=4, loss=0.3)
# The share of these 4,000 writes that must arrive.
MIN_DELIVERED = 3700 / 4000

# By the number of the link.
FORWARD = {**dict.fromkeys(range(1, 6), Cubic.FIRST), 6: Cubic.LATER}
REVERSED = dict.fromkeys([*range(1, 6), 7], Cubic.LATER_REVERSED)


def progress(_: Options) -> Iterator[Requirement]:
    slow = partial(SteadyWrites, agents=2, bits_per_second=200e3, rtt=0.04)
    for name, it in {
        "30% loss, LAN, new keys": LOSSY_PUTS,
        "30% loss, 20 ms RTT, overwrites": SteadyWrites(OVERWRITES, 2, rtt=0.02, loss=0.3),
        "200 kbit/s, new keys": slow(NEW_KEYS),
        "200 kbit/s, overwrites": slow(OVERWRITES),
    }.items():
        # Under overwrites, the age of the data matters, which the release comparison measures.
        if it.load != OVERWRITES:
            label = f"{name}: longest standstill"
            yield Requirement(label, it, "standstill", "{:.0f} s", at_most=25)
        label = f"{name}: checks that miss a lag"
        yield Requirement(label, it, "unreported", "{:g}", at_most=0, out_of="overdue")


def shares(rival: Rival, links: dict[int, Cubic], options: Options) -> Iterator[Requirement]:
    for number in filter(links.__contains__, options.links):
        contest = Contest(BOTTLENECKS[number - 1], links[number], rival)
        control, name = replace(contest, rival=Rival.CONNECTION), f"{number}. {contest.link}"
        ratio = partial(Requirement, measurement=contest, template="{:.2f}x", control=control)
        if contest.cubic is Cubic.FIRST:
            yield ratio(f"{name}: CUBIC keeps", figure="cubic", at_least=0.6)
        demand = WRITE_RATES.get(rival, math.inf)
        yield ratio(f"{name}: agent gets", figure="rival", at_least=0.4, demand=demand)


def mtu(_: Options) -> Iterator[Requirement]:
    measurements: dict[str, Measurement] = {
        "to 1,100 B after loss, 3 kB writes": NarrowedWrites(Load(5, 3000, keys=50), 1100, 0.1),
        "to 576 B, 900 B writes": NarrowedWrites(Load(10, 900), 576),
        "to 900 B during a catch-up": NarrowedCatchUp(900),
    }
    for name, it in measurements.items():
        yield Requirement(f"{name}: resumes after", it, "resumed", "{:.0f} s", at_most=60)


def delivered(_: Options) -> Iterator[Requirement]:
    label = "30% loss, LAN, new keys: on the worst replica"
    yield Requirement(label, LOSSY_PUTS, "delivered", "{:.1%}", at_least=MIN_DELIVERED)


ROWS: dict[str, Callable[[Options], Iterator[Requirement]]] = {
    "progress": progress,
    "share": partial(shares, Rival.CATCH_UP, FORWARD),
    "pushes": partial(shares, Rival.PUSHES, FORWARD),
    "overload": partial(shares, Rival.OVERLOAD, FORWARD),
    "reverse": partial(shares, Rival.CATCH_UP, REVERSED),
    "reverse-writes": partial(shares, Rival.OVERLOAD, REVERSED),
    "mtu": mtu,
    "delivered": delivered,
}
