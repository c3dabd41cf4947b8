"""The speed and overhead of transfers beside those of TCP. These rows have no required value."""

import os
import re
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial

from .base import Options, now, require, run, wait_until
from .hosts import FAST_BITS_PER_SECOND, switched_hosts
from .network import Agent, Flow, Network, has_map_of


def catch_up(options: Options) -> Iterator[str]:
    timeout = options.timeout or 120
    for rtt in options.rtts:
        with Network(options) as network:
            hosts = network.route(rtt / 1000, FAST_BITS_PER_SECOND, FAST_BITS_PER_SECOND)
            source, target = hosts
            holder = network.start(source)
            size = holder.fill(options.megabytes or 5)
            flow = Flow(network, source, target)
            flow.latency(size)
            tcp = flow.last_received - flow.began
            began = now()
            is_done = wait_until(has_map_of(holder, network.start(target)), timeout)
            took = now() - began
            bound = "" if is_done else "unfinished, under "
            yield (
                f"{size / 1e6:g} MB at {rtt:g} ms: {bound}{tcp / took:.2f}x the throughput of TCP "
                f"(agent {took:.1f} s, TCP {tcp:.1f} s); {network.failures()}"
            )


def bytes_sent(options: Options) -> Iterator[str]:
    rate = 200e3
    with Network(options) as network:
        hosts = network.route(0.04, rate, rate, rate, rate)
        source, target, tcp_source, tcp_target = hosts
        holder = network.start(source)
        size = holder.fill(options.megabytes or 9)
        timeout = options.timeout or 30 + 2 * size * 8 / rate
        # TCP runs at the same time, on an identical link.
        flow = Flow(network, tcp_source, tcp_target)
        flow.send(size)
        began = now()
        is_done = wait_until(has_map_of(holder, network.start(target)), timeout, step=0.25)
        took, sent, failures = now() - began, source.bytes_sent, network.failures()
        wait_until(lambda: flow.received == size, timeout - took)
        bound = "" if is_done else "unfinished, over "
        yield (
            f"{size / 1e6:g} MB at 200 kbit/s: {bound}{sent / size:.2f}x the bytes needed, in "
            f"{took:.0f} s (TCP {tcp_source.bytes_sent / max(1, flow.received):.2f}x, in "
            f"{flow.last_received - flow.began:.0f} s); {failures}"
        )


def long_queue(options: Options) -> Iterator[str]:
    rate = 1e6
    with Network(options) as network:
        source, target = switched_hosts(0.4, rate, rate)
        holder = network.start(source)
        size = holder.fill(options.megabytes or 20)
        timeout = options.timeout or 30 + 2 * size * 8 / rate
        began = now()
        is_done = wait_until(has_map_of(holder, network.start(target)), timeout, step=0.25)
        took = now() - began
        queue = run(f"tc -s qdisc show dev {target.name}")
        sent, dropped = map(int, re.findall(r"(\d+) pkt \(dropped (\d+)", queue)[0])
        bound = "" if is_done else "unfinished, under "
        yield (
            f"{size / 1e6:g} MB at 1 Mbit/s: {bound}{size * 8 / rate / took:.1%} of the link, in "
            f"{took:.0f} s; {dropped / (sent + dropped):.2%} of packets lost; {network.failures()}"
        )


def time_writes(writer: Agent, reader: Agent, sizes: list[int], deadline: float) -> list[float]:
    """Writes one value of each size, and returns their latencies. The deadline cuts them short."""
    pending = {}
    for size in sizes:
        key = f"small/{os.urandom(8).hex()}"
        pending[size] = (key, now())
        writer.put(key, size)
    latencies = {}
    while pending:
        for size, (key, began) in list(pending.items()):
            if reader.has(f"/v1/map/{key}") or now() > deadline:
                latencies[size] = now() - began
                del pending[size]
        time.sleep(0.001)
    # Separate the trials, so that the writes of two are not batched.
    time.sleep(0.3)
    return [latencies[size] for size in sizes]


def small_write(options: Options) -> Iterator[str]:
    # The second write depends on the first, which exceeds a datagram.
    sizes = [4000, 1]
    with Network(options) as network:
        hosts = network.route(0.01, *[FAST_BITS_PER_SECOND] * 3, 512e3)
        agents = network.start_cluster(hosts)
        writer, reader, _, slow = agents
        usual = [time_writes(writer, reader, sizes, now() + 10) for _ in range(15)]
        flow = Flow(network, hosts[0], hosts[1])
        tcp = [statistics.median(flow.latency(size) for _ in range(5)) for size in sizes]

        def has_arrived() -> bool:
            return all(agent.metric("map_bytes") > 1e6 for agent in agents)

        slow.put("large", 1_000_000)
        began = now()
        deadline = began + (options.timeout or 120)
        # Let the transfer begin.
        time.sleep(1)
        loaded = [time_writes(writer, reader, sizes, deadline)]
        while now() < deadline and not has_arrived():
            loaded.append(time_writes(writer, reader, sizes, deadline))
        state = "arrived" if has_arrived() else "unfinished"
        for index, size in enumerate(sizes):
            before = statistics.median(trial[index] for trial in usual)
            during = [trial[index] for trial in loaded]
            median, worst = statistics.median(during), max(during)
            yield (
                f"{size}-byte write: median {median / before:.1f}x the usual {before * 1e3:.0f} ms, "
                f"worst of {len(during)} {worst / before:.1f}x (TCP {tcp[index] * 1e3:.0f} ms)"
            )
        yield f"1 MB at 512 kbit/s: {state} after {now() - began:.0f} s; {network.failures()}"


def lossy(options: Options) -> Iterator[str]:
    seconds = options.timeout or 15
    for loss in (0.02, 0.1, 0.3):
        with Network(options) as network:
            hosts = network.route(0.02, *[FAST_BITS_PER_SECOND] * 4)
            source, target, tcp_source, tcp_target = hosts
            network.start(source).fill(options.megabytes or 20, 100_000)
            # TCP runs at the same time, on an identical link.
            flow = Flow(network, tcp_source, tcp_target, "cubic")
            for host in hosts:
                host.loss = loss
            network.start(target)
            require(partial(target.has_received, 50_000), "the transfer begins")
            gossip = target.gossip_bytes_received()
            flow.send(1 << 40)
            time.sleep(seconds)
            ours = (target.gossip_bytes_received() - gossip) / seconds
            yield (
                f"{loss:.0%} loss each way at 20 ms: agent {ours / 1e3:.0f} kB/s, "
                f"TCP {flow.received / seconds / 1e3:.0f} kB/s; {network.failures()}"
            )


ROWS: dict[str, Callable[[Options], Iterator[str]]] = {
    "catch-up": catch_up,
    "bytes": bytes_sent,
    "long-queue": long_queue,
    "small-write": small_write,
    "loss": lossy,
}


def measure(row: str, options: Options) -> list[str]:
    return list(ROWS[row](options))
