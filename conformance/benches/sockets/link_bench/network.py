"""The agents and plain TCP connections that run on the hosts."""

import http.client
import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from .base import SETUP_TIMEOUT_SECONDS, BenchmarkError, Options, now, require
from .hosts import Host, RoutedHost, routed_hosts

VALUE_BYTES = 1000
# After this, a newcomer gets the map as a delta instead of as recent write batches.
BATCH_RETENTION_SECONDS = 7
KEY = os.urandom(32)


class Agent:
    """A running agent, and a client of its HTTP API."""

    def __init__(self, options: Options, host: Host, seed: Host) -> None:
        self.program = options.program
        self.path = host.control_socket
        log = Path(f"/run/{host.name}.log")
        command = ["nsenter", f"--net={host.namespace}"]
        command += host.agent_command(options.program, seed, None if options.plaintext else KEY)
        command += ["--transport", options.transport, "--watch-map", "unused/", "--stdin"]
        environment = {**os.environ, "GOSSIP_PROTOCOL_MAX_MAP": "1GiB"}
        with log.open("w") as output:
            self.process = subprocess.Popen(
                command, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output
            )
        require(lambda: self.process.poll() is not None or self.has("/livez"), "the agent starts")
        if self.process.poll() is not None:
            raise BenchmarkError(f"the agent has exited: {log.read_text()}")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def request(self, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(SETUP_TIMEOUT_SECONDS)
            connection.sock.connect(self.path)
            connection.request("GET" if body is None else "POST", path, body)
            response = connection.getresponse()
            return response.status, response.read()

    def has(self, path: str) -> bool:
        try:
            return self.request(path)[0] == 200
        except (FileNotFoundError, ConnectionRefusedError):
            return False

    def post(self, path: str, body: bytes) -> None:
        status, response = self.request(path, body)
        if status != 200:
            raise BenchmarkError(f"a write failed: {response.decode()}")

    def put(self, key: str, size: int) -> None:
        self.post(f"/v1/raw/{key}", os.urandom(size))

    def put_unconfirmed(self, key: str, value: str) -> None:
        """Writes through standard input, which takes less CPU time than a request."""
        assert self.process.stdin
        os.write(self.process.stdin.fileno(), f"put {key}={value}\n".encode())

    def reports_lag(self) -> bool:
        command = [self.program, "check", "--socket", self.path]
        return b" s behind" in subprocess.run(command, capture_output=True, check=False).stdout

    def metric(self, name: str) -> float:
        samples = json.loads(self.request("/v1/metrics")[1])
        return float(next(it["value"] for it in samples if it["name"] == f"gossip_{name}"))

    def members_up(self) -> int:
        return int(json.loads(self.request("/v1/status")[1])["members"]["up"])

    def fill(self, megabytes: float, size: int = VALUE_BYTES) -> int:
        """Writes a map, and returns the size of its keys and values."""
        keys = [f"k{n:06}" for n in range(max(1, round(megabytes * 1e6 / size)))]
        for key in keys:
            self.put(key, size - len(key))
        time.sleep(BATCH_RETENTION_SECONDS)
        return len(keys) * size


class Network(ExitStack):
    """Owns the agents and connections of a measurement."""

    def __init__(self, options: Options) -> None:
        super().__init__()
        self.options = options
        self.agents: list[Agent] = []
        self.seed: Host | None = None

    def route(self, rtt: float, *rates: float) -> list[RoutedHost]:
        return self.enter_context(routed_hosts(rtt, *rates))

    def start(self, host: Host) -> Agent:
        self.seed = self.seed or host
        self.agents.append(self.enter_context(closing(Agent(self.options, host, self.seed))))
        return self.agents[-1]

    def start_cluster(self, hosts: Sequence[Host]) -> list[Agent]:
        agents = [self.start(host) for host in hosts]
        require(lambda: all(it.members_up() == len(agents) for it in agents), "all members are up")
        require(lambda: all(it.has("/readyz") for it in agents), "all members are ready")
        return agents

    def total(self, metric: str) -> int:
        return round(sum(agent.metric(metric) for agent in self.agents))

    def failures(self) -> str:
        return f"suspected {self.total('suspicions_total')}, down {self.total('verdicts_total')}"


class Flow:
    """A plain TCP connection whose receiver counts the bytes."""

    def __init__(self, network: Network, source: Host, target: Host, congestion: str = "") -> None:
        self.received = 0
        self.sender = network.enter_context(source.tcp_socket())
        self.sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if name := network.options.congestion or congestion:
            self.sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, name.encode())
        with target.tcp_socket() as listener:
            listener.bind((target.ip, 0))
            listener.listen()
            self.began = self.last_received = now()
            self.sender.connect(listener.getsockname())
            self.receiver = network.enter_context(listener.accept()[0])
        for end in (self.sender, self.receiver):
            network.callback(self.shut_down, end)
        threading.Thread(target=self.receive, daemon=True).start()

    @staticmethod
    def shut_down(end: socket.socket) -> None:
        with suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)

    def receive(self) -> None:
        with suppress(OSError):
            while chunk := self.receiver.recv(1 << 18):
                self.last_received = now()
                self.received += len(chunk)

    def send(self, size: int) -> None:
        """Sends in the background."""

        def write() -> None:
            with suppress(OSError):
                for offset in range(0, size, 1 << 18):
                    self.sender.sendall(bytes(min(1 << 18, size - offset)))

        threading.Thread(target=write, daemon=True).start()

    def latency(self, size: int) -> float:
        began, expected = now(), self.received + size
        self.send(size)
        require(lambda: self.received >= expected, "the TCP transfer ends")
        return self.last_received - began


def has_map_of(holder: Agent, newcomer: Agent) -> Callable[[], bool]:
    expected = holder.metric("map_hash")
    return lambda: newcomer.metric("map_hash") == expected
