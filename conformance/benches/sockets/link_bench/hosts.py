"""Hosts in network namespaces, and the two ways to shape the links between them."""

import ctypes
import fcntl
import heapq
import itertools
import os
import random
import re
import select
import socket
import struct
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from agent_bench.launch import agent_command

from .base import GOSSIP_PORT, now, run

MTU = 1500
FAST_BITS_PER_SECOND = 50e6

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
CLONE_NEWNET = 0x40000000


class Host:
    """A network namespace."""

    numbers = itertools.count(1)

    def __init__(self) -> None:
        number = next(self.numbers)
        self.name = f"h{number}"
        self.namespace = f"/run/netns/{self.name}"
        self.ip = f"10.0.0.{number}"
        self.control_socket = f"/run/{self.name}.sock"
        run(f"ip netns add {self.name}")
        run(f"ip -n {self.name} link set lo up")
        rules = "".join(f"th {end} {GOSSIP_PORT} counter accept; " for end in ("sport", "dport"))
        self.nft(f"table ip t {{ chain c {{ type filter hook input priority 0; {rules}}}; }}")

    def attach(self, settings: str) -> None:
        """Moves the device eth0 into the namespace."""
        run(f"ip link set eth0 netns {self.name}")
        run(f"ip -n {self.name} address add {self.ip}/24 dev eth0")
        run(f"ip -n {self.name} link set eth0 mtu {MTU} {settings} up")

    def agent_command(self, program: str, seed: "Host", key: bytes | None) -> list[str]:
        return agent_command(
            program,
            name=self.name,
            bind=f"{self.ip}:{GOSSIP_PORT}",
            socket=self.control_socket,
            seed=f"{seed.ip}:{GOSSIP_PORT}",
            key=key,
        )

    def nft(self, command: str) -> str:
        return run(f"nsenter --net={self.namespace} nft {command}")

    def gossip_bytes_received(self) -> int:
        """Includes the IP headers."""
        return sum(map(int, re.findall(r"bytes (\d+)", self.nft("list ruleset"))))

    def has_received(self, gossip_bytes: int) -> bool:
        return self.gossip_bytes_received() > gossip_bytes

    def tcp_socket(self) -> socket.socket:
        def create() -> socket.socket:
            with open(self.namespace) as namespace:
                if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
                    raise OSError(ctypes.get_errno(), "setns failed")
            return socket.socket()

        # Entering a namespace affects only the calling thread.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(create).result()


def switched_hosts(queue_seconds: float, *rates: float) -> list[Host]:
    """Hosts with these downlink rates, on a bridge. The kernel shapes them, but adds no delay."""
    run("ip link add switch up type bridge")
    hosts = [Host() for _ in rates]
    for host, rate in zip(hosts, rates):
        run(f"ip link add {host.name} up master switch type veth peer name eth0")
        # Packets cross one at a time, as on a wire.
        host.attach("gso_max_segs 1")
        limit = rate / 8 * queue_seconds
        run(f"tc qdisc add dev {host.name} root tbf rate {rate:.0f} burst 4k limit {limit:.0f}")
    return hosts


class RoutedHost(Host):
    """A host behind an uplink with a tail-drop queue, whose packets this process forwards."""

    def __init__(self, bits_per_second: float, rtt: float) -> None:
        super().__init__()
        self.bytes_per_second = bits_per_second / 8
        self.delay = rtt / 2
        self.queue_seconds = max(rtt, 0.1, 10 * MTU / self.bytes_per_second)
        self.busy_until = 0.0
        # A policer drops what a queue of that length would drop, but delays nothing.
        self.is_policer = False
        self.loss = 0.0
        # Larger packets are dropped without an ICMP message.
        self.path_mtu = MTU
        # IP bytes, including those that the queue drops.
        self.bytes_sent = 0
        self.tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.tun, TUNSETIFF, struct.pack("16sH22x", b"eth0", IFF_TUN_NO_PI))
        # The device's own queue must not drop a burst before the router has read it.
        self.attach("txqueuelen 10000")

    def enqueue(self, packet: bytes) -> float | None:
        """Returns when an outgoing packet arrives, or None if it is dropped."""
        self.bytes_sent += len(packet)
        if len(packet) > self.path_mtu:
            return None
        start = max(self.busy_until, now())
        if start - now() > self.queue_seconds or random.random() < self.loss:
            return None
        self.busy_until = start + len(packet) / self.bytes_per_second
        return (now() if self.is_policer else self.busy_until) + self.delay


def route(hosts: list[RoutedHost], stop: threading.Event) -> None:
    senders = {host.tun: host for host in hosts}
    receivers = {socket.inet_aton(host.ip): host.tun for host in hosts}
    in_flight: list[tuple[float, bytes]] = []
    while not stop.is_set():
        wait = max(0.0, in_flight[0][0] - now()) if in_flight else 0.1
        for tun in select.select(list(senders), [], [], wait)[0]:
            packet = os.read(tun, MTU)
            is_routable = packet[0] >> 4 == 4 and packet[16:20] in receivers
            if is_routable and (arrival := senders[tun].enqueue(packet)):
                heapq.heappush(in_flight, (arrival, packet))
        while in_flight and in_flight[0][0] <= now():
            packet = heapq.heappop(in_flight)[1]
            os.write(receivers[packet[16:20]], packet)


@contextmanager
def routed_hosts(rtt: float, *rates: float) -> Iterator[list[RoutedHost]]:
    """Hosts with these uplink rates, and the router between them."""
    hosts = [RoutedHost(rate, rtt) for rate in rates]
    stop = threading.Event()
    router = threading.Thread(target=route, args=[hosts, stop], daemon=True)
    router.start()
    try:
        yield hosts
    finally:
        stop.set()
        router.join()
        for host in hosts:
            os.close(host.tun)
