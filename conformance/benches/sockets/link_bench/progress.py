"""Whether replicas keep advancing on lossy and slow links, and after a path's MTU shrinks."""

import bisect
import math
import time
from collections.abc import Callable
from dataclasses import dataclass

from .base import Options, now, wait_until
from .hosts import FAST_BITS_PER_SECOND
from .network import Agent, Network, has_map_of
from .workload import Figures, Load, Safety, Writer, fill

WRITE_SECONDS = 80
# `gossip check` warns of a lag of 5 s, counted from when the replica learns of the write.
OVERDUE_SECONDS = 15
CHECK_PERIOD_SECONDS = 4
RESUME_TIMEOUT_SECONDS = 75


class Observer:
    """Samples the progress of one replica."""

    def __init__(self, writer: Writer, replica: Agent) -> None:
        self.writer, self.replica = writer, replica
        self.hash = replica.metric("map_hash")
        self.advanced = self.checked = now()
        self.standstill = 0.0
        # Whether `gossip check` reported a lag, for each time that a write was overdue.
        self.reports: list[bool] = []

    def sample(self) -> None:
        self.standstill = max(self.standstill, now() - self.advanced)
        if (current := self.replica.metric("map_hash")) != self.hash:
            self.hash, self.advanced = current, now()
        overdue = bisect.bisect(self.writer.times, now() - OVERDUE_SECONDS) - 1
        if overdue >= 0 and now() - self.checked >= CHECK_PERIOD_SECONDS:
            self.checked, reported = now(), self.replica.reports_lag()
            if not self.writer.has_reached(self.replica, overdue):
                self.reports.append(reported)


@dataclass(frozen=True)
class SteadyWrites:
    load: Load
    agents: int
    bits_per_second: float = FAST_BITS_PER_SECOND
    rtt: float = 0
    loss: float = 0

    def __call__(self, options: Options) -> Figures:
        with Network(options) as network:
            hosts = network.route(self.rtt, *[self.bits_per_second] * self.agents)
            source, *replicas = network.start_cluster(hosts)
            for host in hosts:
                host.loss = self.loss
            safety, writer = Safety(network), Writer(network, source, self.load)
            for replica in replicas:
                safety.watch(replica, self.load)
            observers = [Observer(writer, replica) for replica in replicas]
            end = now() + (options.timeout or WRITE_SECONDS)
            while now() < end:
                time.sleep(1)
                for observer in observers:
                    observer.sample()
            reports = [report for it in observers for report in it.reports]
            keys = min(replica.metric("map_keys") for replica in replicas)
            return {
                "standstill": max(it.standstill for it in observers),
                "overdue": len(reports),
                "unreported": reports.count(False),
                "delivered": keys / source.metric("map_keys"),
                "pace": writer.pace(),
                **safety.figures(),
            }


def time_to_resume(options: Options, has_resumed: Callable[[], bool]) -> float:
    began, timeout = now(), options.timeout or RESUME_TIMEOUT_SECONDS
    return now() - began if wait_until(has_resumed, timeout, step=0.5) else math.inf


@dataclass(frozen=True)
class NarrowedWrites:
    load: Load
    path_mtu: int
    # Loss makes the writer measure the path while it is still wide.
    earlier_loss: float = 0

    def __call__(self, options: Options) -> Figures:
        with Network(options) as network:
            hosts = network.route(0.002, *[FAST_BITS_PER_SECOND] * 2)
            source, replica = network.start_cluster(hosts)
            safety, writer = Safety(network), Writer(network, source, self.load)
            safety.watch(replica, self.load)
            for host in hosts:
                host.loss = self.earlier_loss
            time.sleep(35)
            for host in hosts:
                host.loss, host.path_mtu = 0, self.path_mtu
            number = len(writer.times) + math.ceil(self.load.per_second)
            resumed = time_to_resume(options, lambda: writer.has_reached(replica, number))
            return {"resumed": resumed, **safety.figures()}


@dataclass(frozen=True)
class NarrowedCatchUp:
    path_mtu: int

    def __call__(self, options: Options) -> Figures:
        with Network(options) as network:
            source, target = hosts = network.route(0.002, 1e6, 1e6)
            holder = network.start(source)
            fill(holder, 30 * source.bytes_per_second)
            safety, newcomer = Safety(network), network.start(target)
            safety.watch(newcomer)
            time.sleep(20)
            # The new path is fast, so that the rest of the transfer adds little to the figure.
            for host in hosts:
                host.bytes_per_second, host.path_mtu = FAST_BITS_PER_SECOND / 8, self.path_mtu
            resumed = time_to_resume(options, has_map_of(holder, newcomer))
            return {"resumed": resumed, **safety.figures()}
