#!/usr/bin/env python3
"""Measures what a durable put of 100 bytes costs, beside Redis with `appendfsync always`.

Each side has one writer and two replicas on loopback. Needs Linux, strace and redis-server.
The stores are in TMPDIR, which must be on a real disk.
"""

import argparse
import random
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from agent_bench.agent import TIMEOUT_S, Agent, Client
from agent_bench.disk_trace import PAGE_BYTES, traced
from agent_bench.workloads import SETTLE_S, Figures, fill, key, replicate, start, value
from link_bench.arguments import count, executable

VALUE_BYTES = 100
PUTS_PER_SECOND = 200
LEASE_NODES, LEASE_PERIOD_S, LEASE_ROUNDS = 10, 5, 24


@dataclass
class Side:
    put: Callable[[str, str], object]
    # The process id and the data directory of the writer, and then of each replica.
    nodes: list[tuple[int, Path]]


def node_of(agent: Agent) -> tuple[int, Path]:
    return agent.pid, Path(agent.socket).with_name("state")


@contextmanager
def agents(binary: str, size: int) -> Iterator[list[Agent]]:
    with ExitStack() as stack:
        seed = stack.enter_context(start(binary, stored=True))
        yield [seed, *(stack.enter_context(start(binary, seed, True)) for _ in range(size - 1))]


@contextmanager
def gossip(binary: str, keys: int) -> Iterator[Side]:
    with agents(binary, 3) as cluster, closing(Client(cluster[0])) as client:
        fill(client, keys, VALUE_BYTES)
        replicate(client)
        nodes = [node_of(agent) for agent in cluster]
        yield Side(lambda name, text: client.post("/v1/put", {"key": name, "value": text}), nodes)


@contextmanager
def redis_server(*options: str) -> Iterator[tuple[int, Path, int]]:
    with tempfile.TemporaryDirectory() as folder:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", folder]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        command += ["--repl-diskless-sync-delay", "0", *options]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            try:
                if not any("Ready to accept" in line for line in server.stdout or ()):
                    raise SystemExit("error: redis-server did not start")
                yield server.pid, Path(folder), port
            finally:
                server.kill()


@contextmanager
def redis(keys: int) -> Iterator[Side]:
    with ExitStack() as stack:
        servers = [stack.enter_context(redis_server())]
        port = servers[0][2]
        for _ in range(2):
            servers.append(stack.enter_context(redis_server("--replicaof", "127.0.0.1", str(port))))
        client = stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT_S))
        replies = stack.enter_context(client.makefile("rb"))

        def ask(*words: str) -> None:
            parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            client.sendall(f"*{len(words)}\r\n{parts}".encode())
            if (reply := replies.readline())[:1] not in (b"+", b":"):
                raise SystemExit(f"error: Redis answered {reply!r}")

        for first in range(0, keys, 500):
            numbers = range(first, min(first + 500, keys))
            ask("MSET", *(word for n in numbers for word in (key(n), value(VALUE_BYTES))))
        ask("WAIT", "2", "0")
        yield Side(lambda name, text: ask("SET", name, text), [it[:2] for it in servers])


def put_steadily(side: Side, keys: int, puts: int) -> float:
    """Returns the mean time of a put, in seconds."""
    started, busy = time.monotonic(), 0.0
    for number in range(puts):
        time.sleep(max(0, started + number / PUTS_PER_SECOND - time.monotonic()))
        name, text, began = key(random.randrange(keys)), value(VALUE_BYTES), time.monotonic()
        side.put(name, text)
        busy += time.monotonic() - began
    return busy / puts


def measure(side: Side, keys: int, puts: int) -> Figures:
    def cpu_s() -> float:
        return sum(Agent(pid, "").cpu_s() for pid, _ in side.nodes)

    time.sleep(SETTLE_S)
    # Tracing slows a process down, so the times are taken without it.
    before = cpu_s()
    latency = put_steadily(side, keys, puts)
    cpu = (cpu_s() - before) / puts
    with traced(*side.nodes[0]) as writer, traced(*side.nodes[1]) as replica:
        put_steadily(side, keys, puts)
    return {
        "Writer: kB": writer.pages * PAGE_BYTES / puts / 1e3,
        "Writer: syncs": writer.syncs / puts,
        "Replica: kB": replica.pages * PAGE_BYTES / puts / 1e3,
        "Replica: syncs": replica.syncs / puts,
        "Mean time (ms)": latency * 1e3,
        "CPU time of three nodes (µs)": cpu * 1e6,
    }


def renew_leases(binary: str) -> float:
    """Each node renews one TTL key. Returns the gigabytes that one of them writes in a day."""
    with agents(binary, LEASE_NODES) as cluster, ExitStack() as stack:
        clients = [stack.enter_context(closing(Client(agent))) for agent in cluster]
        with traced(*node_of(cluster[0])) as cost:
            for number in range(LEASE_ROUNDS * LEASE_NODES):
                lease = {"key": key(number % LEASE_NODES), "value": value(VALUE_BYTES)}
                clients[number % LEASE_NODES].post("/v1/put", {**lease, "lifetime_s": 15})
                time.sleep(LEASE_PERIOD_S / LEASE_NODES)
    return cost.pages * PAGE_BYTES / (LEASE_ROUNDS * LEASE_PERIOD_S) * 86_400 / 1e9


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=executable, help="the gossip executable")
    parser.add_argument(
        "--baseline", type=executable, nargs="+", default=[], help="agents to compare it with"
    )
    parser.add_argument(
        "--keys", type=count, nargs="+", default=[5000, 100_000], help="default: 5000 100000"
    )
    parser.add_argument("--puts", type=count, default=6000, help="default: 6000")
    options = parser.parse_args()
    for tool in ("strace", "redis-server"):
        if not shutil.which(tool):
            parser.error(f"{tool} not found: install it")
    binaries = [options.binary, *options.baseline]
    print(f"| Keys | Per put | {' | '.join(binaries)} | Redis |")
    print("|---" * (3 + len(binaries)) + "|")
    for keys in options.keys:
        results = []
        for context in [*(gossip(binary, keys) for binary in binaries), redis(keys)]:
            with context as side:
                results.append(measure(side, keys, options.puts))
        for row in results[0]:
            cells = " | ".join(f"{figures[row]:.3f}" for figures in results)
            print(f"| {keys} | {row} | {cells} |", flush=True)
    cells = " | ".join(f"{renew_leases(binary):.2f}" for binary in binaries)
    print(f"| {LEASE_NODES} | Leases: GB a day on each node | {cells} | |")


if __name__ == "__main__":
    main()
