"""How a CUBIC connection and a rival share a link."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import partial

from .base import Options, now, require
from .hosts import Host, switched_hosts
from .network import VALUE_BYTES, Flow, Network
from .workload import Figures, Load, Safety, Writer, fill

SLOW_START_SECONDS = 2
MEASURED_SECONDS = 15
ENDLESS_BYTES = 1 << 40


@dataclass(frozen=True)
class Bottleneck:
    bits_per_second: float
    rtt: float
    # For a policer, this is the burst that it allows.
    queue_seconds: float
    is_policer: bool = False

    def __str__(self) -> str:
        kind = "policer" if self.is_policer else f"{self.queue_seconds * 1e3:g} ms queue"
        path = f"{self.rtt * 1e3:g} ms RTT" if self.rtt else "LAN"
        return f"{self.bits_per_second / 1e6:g} Mbit/s, {kind}, {path}"

    def connect(self, network: Network) -> Sequence[Host]:
        """Returns two hosts, with this bottleneck in each direction."""
        rates = [self.bits_per_second] * 2
        if not (self.rtt or self.is_policer):
            return switched_hosts(self.queue_seconds, *rates)
        hosts = network.route(self.rtt, *rates)
        for host in hosts:
            host.queue_seconds, host.is_policer = self.queue_seconds, self.is_policer
        return hosts


BOTTLENECKS = [
    Bottleneck(20e6, 0, 0.004),
    Bottleneck(10e6, 0, 1, is_policer=True),
    Bottleneck(5e6, 0.02, 0.1, is_policer=True),
    Bottleneck(5e6, 0.06, 0.01),
    Bottleneck(20e6, 0, 0.05),
    Bottleneck(10e6, 0, 0.1),
    Bottleneck(10e6, 0, 0.05),
]


class Rival(Enum):
    CONNECTION = "a second connection"
    CATCH_UP = "a catch-up"
    PUSHES = "writes at half the link's rate"
    OVERLOAD = "writes above the link's rate"


# Write rates, as multiples of the rate of the link.
WRITE_RATES = {Rival.PUSHES: 0.5, Rival.OVERLOAD: 1.1}


class Cubic(Enum):
    """When the connection starts, and in which direction it sends."""

    FIRST = "first"
    LATER = "later"
    LATER_REVERSED = "later, reversed"


@dataclass(frozen=True)
class Contest:
    link: Bottleneck
    cubic: Cubic
    rival: Rival

    def __call__(self, options: Options) -> Figures:
        seconds, rate = options.timeout or MEASURED_SECONDS, self.link.bits_per_second / 8
        with Network(options) as network:
            source, target = self.link.connect(network)
            safety = Safety(network)
            writers: list[Writer] = []
            if self.rival is Rival.CATCH_UP:
                size = rate * (seconds + 3 * SLOW_START_SECONDS)
                fill(network.start(source), options.megabytes * 1e6 if options.megabytes else size)
            elif self.rival in WRITE_RATES:
                network.start_cluster([source, target])

            # Each of these starts some traffic, and returns its counter of received bytes.
            def connect(sender: Host, receiver: Host) -> Callable[[], int]:
                flow = Flow(network, sender, receiver, "cubic")
                flow.send(ENDLESS_BYTES)
                return lambda: flow.received

            def start_rival() -> Callable[[], int]:
                if self.rival is Rival.CONNECTION:
                    return connect(source, target)
                if self.rival is Rival.CATCH_UP:
                    safety.watch(network.start(target))
                    require(partial(target.has_received, 20_000), "the transfer begins")
                else:
                    per_second = WRITE_RATES[self.rival] * rate / VALUE_BYTES
                    load = Load(per_second, VALUE_BYTES, keys=1000, batch_every=200)
                    writers.append(Writer(network, network.agents[0], load))
                    safety.watch(network.agents[1], load)
                return target.gossip_bytes_received

            ends = (target, source) if self.cubic is Cubic.LATER_REVERSED else (source, target)
            counters = {}
            for name in ("cubic", "rival") if self.cubic is Cubic.FIRST else ("rival", "cubic"):
                counters[name] = connect(*ends) if name == "cubic" else start_rival()
                time.sleep(SLOW_START_SECONDS)
            before = {name: (count(), now()) for name, count in counters.items()}
            time.sleep(seconds)
            figures = {
                name: (counters[name]() - received) / (now() - began) / rate
                for name, (received, began) in before.items()
            }
            if writers:
                figures["pace"] = writers[0].pace()
            return figures | safety.figures()
