"""Failure detection in a cluster of agents whose hosts or network are in trouble."""

import base64
import json
import os
import random
import signal
import subprocess
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass
from math import inf

from .base import GOSSIP_PORT, BenchmarkError, now, run, wait_until
from .hosts import Host, switched_hosts

# Serf repairs a missed join only with its state exchange, every 30 s.
FORMATION_TIMEOUT_SECONDS = 100
WARM_UP_SECONDS = 20
# How long the pauses or the loss have lasted when the victims fail.
LEAD_SECONDS = 15
DETECTION_TIMEOUT_SECONDS = 60
RECOVERY_SECONDS = 20
FLAP_PAUSED_SECONDS = 9
FLAP_RUNNING_SECONDS = 5


@dataclass(frozen=True)
class Gossip:
    program: str
    key: bytes | None = None
    # The default of an embedded node.
    trusts_refusals: bool = False

    def command(self, host: Host, seed: Host) -> list[str]:
        variables = ["GOSSIP_PROTOCOL_TRUST_REFUSALS=true"] if self.trusts_refusals else []
        return ["env", *variables, *host.agent_command(self.program, seed, self.key), "--json"]

    def parse(self, line: str) -> tuple[str, bool] | None:
        """Returns the member that a log line reports, and whether it is up."""
        event = json.loads(line)
        is_up = {"member_up": True, "member_down": False}.get(event.get("event"))
        return None if is_up is None else (event["name"], is_up)


@dataclass(frozen=True)
class Serf:
    key: bytes | None = None

    def command(self, host: Host, seed: Host) -> list[str]:
        command = ["serf", "agent", "-node", host.name, "-bind", f"{host.ip}:{GOSSIP_PORT}"]
        if self.key:
            command += ["-encrypt", base64.b64encode(self.key).decode()]
        return [*command, "-retry-join", f"{seed.ip}:{GOSSIP_PORT}", "-retry-interval", "1s"]

    def parse(self, line: str) -> tuple[str, bool] | None:
        kind, _, member = line.partition("serf: EventMember")[2].partition(": ")
        is_up = {"Join": True, "Failed": False}.get(kind)
        return None if is_up is None else (member.split()[0], is_up)


class Member:
    """An agent, and the view that its log gives. It ends with the sandbox."""

    def __init__(self, product: Gossip | Serf, host: Host, seed: Host) -> None:
        self.host = host
        self.up = {host.name}
        self.down_reports: list[str] = []
        self.process = subprocess.Popen(
            ["nsenter", f"--net={host.namespace}", *product.command(host, seed)],
            env={"PATH": os.environ["PATH"]},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
        )
        threading.Thread(target=self.follow_log, args=[product], daemon=True).start()

    def follow_log(self, product: Gossip | Serf) -> None:
        assert self.process.stdout
        for name, is_up in filter(None, map(product.parse, self.process.stdout)):
            if is_up:
                self.up.add(name)
            else:
                self.up.discard(name)
                self.down_reports.append(name)

    def pause(self, paused: float, running: float) -> None:
        self.process.send_signal(signal.SIGSTOP)
        time.sleep(paused)
        self.process.send_signal(signal.SIGCONT)
        time.sleep(running)

    def pause_forever(self, paused: float, running: float) -> None:
        time.sleep(random.uniform(0, paused + running))
        while True:
            self.pause(paused, running)


@dataclass(frozen=True)
class Situation:
    title: str
    members: int = 10
    victims: int = 1
    # The victims keep running, and lose the packets of which they are the "saddr" or "daddr".
    blocked: str | None = None
    flaps: int = 0
    # The seconds paused and running of every member but the victims and two others.
    duty_cycle: tuple[float, float] | None = None
    loss_percent: int = 0
    stall_seconds: float = 0
    # Only the link between the two halves of the cluster stalls.
    has_racks: bool = False
    # One member pauses once.
    pause_seconds: float = 0
    # The hosts of the victims stay connected, and refuse traffic.
    host_lives: bool = False


SITUATIONS = {
    "kill": Situation("A process is killed", host_lives=True),
    "crash": Situation("A host crashes"),
    "mass-crash": Situation("Seven of ten crash", victims=7),
    "loss": Situation("A crash at 20 % loss", loss_percent=20),
    "pausing": Situation("A crash; seven others pause for 2 s in every 3.5 s", duty_cycle=(2, 1.5)),
    "throttled": Situation("A crash; seven others run for 0.1 s per second", duty_cycle=(0.9, 0.1)),
    "no-receive": Situation("A member cannot receive", blocked="daddr"),
    "no-receive-3": Situation("One of three members cannot receive", members=3, blocked="daddr"),
    "no-send": Situation("A member cannot send", blocked="saddr"),
    "flapping": Situation("A crash after three pauses of 9 s", flaps=3),
    "pause-4": Situation("A member pauses for 4 s", victims=0, pause_seconds=4),
    "racks-4": Situation("Two racks are cut for 4 s", victims=0, stall_seconds=4, has_racks=True),
    "stall-2": Situation("The switch stalls for 2 s", victims=0, stall_seconds=2),
    "stall-4": Situation("The switch stalls for 4 s", victims=0, stall_seconds=4),
    "stall-6": Situation("The switch stalls for 6 s", victims=0, stall_seconds=6),
}


@dataclass(frozen=True)
class Outcome:
    # Until every undisturbed member has marked all victims down. Infinite after a timeout.
    seconds: float
    # The down reports of undisturbed members about others than the victims.
    false_reports: int


def pin_neighbours(hosts: list[Host]) -> None:
    """All namespaces share one limit on learned ARP entries, which a dozen clusters exceed."""
    macs = {host.ip: f"02:00:00:00:00:{number:02x}" for number, host in enumerate(hosts, 1)}
    entries = [f"neigh add {ip} lladdr {mac} dev eth0 nud permanent\n" for ip, mac in macs.items()]
    for host in hosts:
        script = f"link set eth0 address {macs[host.ip]}\n{''.join(entries)}"
        subprocess.run(["ip", "-n", host.name, "-batch", "-"], input=script, text=True, check=True)


def drop_incoming(members: Iterable[Member], match: str) -> None:
    for member in members:
        member.host.nft(f"insert rule ip t c iif eth0 {match} drop")


def require_running(members: Iterable[Member]) -> None:
    if any(it.process.poll() is not None for it in members):
        raise BenchmarkError("an agent has exited: see its output above")


def form_cluster(product: Gossip | Serf, size: int) -> list[Member]:
    hosts = switched_hosts(0.1, *[1e9] * size)
    pin_neighbours(hosts)
    members = [Member(product, host, hosts[0]) for host in hosts]

    def has_formed() -> bool:
        require_running(members)
        return all(len(it.up) == size for it in members)

    if not wait_until(has_formed, FORMATION_TIMEOUT_SECONDS):
        raise BenchmarkError("the cluster has not formed: lower --jobs")
    # The random part varies the time between the last heartbeat and the failure.
    time.sleep(WARM_UP_SECONDS + random.random())
    return members


def measure(situation: Situation, product: Gossip | Serf) -> Outcome:
    members = form_cluster(product, situation.members)
    random.shuffle(members)
    victims, survivors = members[: situation.victims], members[situation.victims :]
    judges = survivors
    if cycle := situation.duty_cycle:
        judges = survivors[:2]
        for member in survivors[2:]:
            threading.Thread(target=member.pause_forever, args=cycle, daemon=True).start()
        time.sleep(LEAD_SECONDS)
    if situation.loss_percent:
        drop_incoming(members, f"numgen random mod 100 lt {situation.loss_percent}")
        time.sleep(LEAD_SECONDS)
    if situation.pause_seconds:
        members[0].pause(situation.pause_seconds, RECOVERY_SECONDS)
    if situation.has_racks:
        run("ip link add rack up type bridge")
        rack = members[: len(members) // 2]
        for bridge, seconds in ("rack", situation.stall_seconds), ("switch", RECOVERY_SECONDS):
            script = "".join(f"link set {it.host.name} master {bridge}\n" for it in rack)
            subprocess.run(["ip", "-batch", "-"], input=script, text=True, check=True)
            time.sleep(seconds)
    elif situation.stall_seconds:
        run("ip link set switch down")
        time.sleep(situation.stall_seconds)
        run("ip link set switch up")
        time.sleep(RECOVERY_SECONDS)
    for victim in victims * situation.flaps:
        victim.pause(FLAP_PAUSED_SECONDS, FLAP_RUNNING_SECONDS)

    began = now()
    for victim in victims:
        if situation.blocked:
            drop_incoming(members, f"ip {situation.blocked} {victim.host.ip}")
        elif situation.host_lives:
            victim.process.kill()
        else:
            # A host without power sends neither ICMP errors nor TCP resets.
            run(f"ip link set {victim.host.name} nomaster")
            victim.process.kill()
    names = {it.host.name for it in victims}
    is_known = wait_until(
        lambda: all(names.isdisjoint(it.up) for it in judges), DETECTION_TIMEOUT_SECONDS
    )
    require_running(survivors)
    false_reports = sum(name not in names for it in judges for name in it.down_reports)
    return Outcome(now() - began if is_known else inf, false_reports)
