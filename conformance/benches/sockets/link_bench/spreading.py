"""An import behind a slow uplink, on agents and on chitchat nodes."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from .base import GOSSIP_PORT, BenchmarkError, Options, now, require, run, wait_until
from .hosts import Host, switched_hosts
from .network import Network

KEYS = 4000
VALUE_BYTES = 500
UPLINK_BITS_PER_SECOND = 8e6
DOWNLINK_BITS_PER_SECOND = 1e9
# chitchat sends datagrams of 64 kB, and the queue must hold several.
QUEUE_SECONDS = 0.3
SETTLE_SECONDS = 5
TIMEOUT_SECONDS = 120
# All namespaces share one ARP table, which holds 1,024 entries by default.
MAX_NODES = 30


class Spread(NamedTuple):
    seconds: float
    # By the writer, with headers, and without the packets that its queue drops.
    bytes_sent: int


class Chitchat:
    """A running `chitchat_node`. It ends with the sandbox."""

    def __init__(self, program: str, host: Host, seed: Host) -> None:
        command = ["nsenter", f"--net={host.namespace}", program]
        command += [f"{it.ip}:{GOSSIP_PORT}" for it in (host, seed)]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)

    def send(self, lines: str) -> None:
        print(lines, file=self.process.stdin, flush=True)

    def status(self) -> list[int]:
        """The numbers of live members and of keys."""
        assert self.process.stdout
        self.send("status")
        if line := self.process.stdout.readline():
            return [int(it) for it in line.split()]
        raise BenchmarkError("a chitchat node has exited")

    def keys(self) -> int:
        return self.status()[1]


def entries() -> list[tuple[str, str]]:
    # The values of chitchat must be text.
    return [(f"config/{it}", os.urandom(VALUE_BYTES // 2).hex()) for it in range(KEYS)]


def bytes_sent(host: Host) -> int:
    [link] = json.loads(run(f"ip -n {host.name} -json -stats link show eth0"))
    return int(link["stats64"]["tx"]["bytes"])


def measure(writer: Host, write: Callable[[], object], counts: list[Callable[[], float]]) -> Spread:
    """Times a write, until each of `counts` returns the number of keys."""
    shape = f"rate {UPLINK_BITS_PER_SECOND:.0f} burst 16k latency {QUEUE_SECONDS}s"
    run(f"tc -n {writer.name} qdisc add dev eth0 root tbf {shape}")
    time.sleep(SETTLE_SECONDS)
    before, began = bytes_sent(writer), now()
    write()
    if not wait_until(lambda: all(it() == KEYS for it in counts), TIMEOUT_SECONDS, step=0.1):
        raise BenchmarkError(f"the import has not reached all nodes in {TIMEOUT_SECONDS} s")
    return Spread(now() - began, bytes_sent(writer) - before)


def gossip(program: str, size: int) -> Spread:
    hosts = switched_hosts(QUEUE_SECONDS, *[DOWNLINK_BITS_PER_SECOND] * size)
    options = Options(
        program,
        "udp",
        plaintext=True,
        megabytes=None,
        rtts=[],
        links=[],
        timeout=None,
        congestion=None,
    )
    with Network(options) as network:
        writer, *readers = network.start_cluster(hosts)
        lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries())
        command = [program, "import", "--socket", writer.path, "-"]
        write = partial(subprocess.check_output, command, input=lines.encode())
        return measure(hosts[0], write, [partial(it.metric, "map_keys") for it in readers])


def chitchat(program: str, size: int) -> Spread:
    hosts = switched_hosts(QUEUE_SECONDS, *[DOWNLINK_BITS_PER_SECOND] * size)
    nodes = [Chitchat(program, host, seed=hosts[0]) for host in hosts]
    require(lambda: all(it.status()[0] == size for it in nodes), "all members are up")
    writer, *readers = nodes
    lines = "\n".join(f"{key}={value}" for key, value in entries())
    return measure(hosts[0], partial(writer.send, lines), [it.keys for it in readers])
