#!/usr/bin/env python3
"""A minimal gossip node in Python, written from the specification alone.

It follows gossip-core/docs/MINIMAL.md, whose rules are named here as I1 to I25. It needs
nothing but Python 3.9.

    python3 node.py --name py --seed 127.0.0.1:7946 --set role=teacher

The node joins a cluster through the seed, stays up, refutes votes against itself,
tells its attributes, and leaves on Ctrl-C.
Commands on its standard input are:

    members          set KEY=VALUE      unset KEY        leave

Read `Node` first: it is the protocol. state.py has what a node knows, and wire.py the
bytes in which it says that. README.md lists what the node leaves out.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import selectors
import signal
import socket
import sys
import time
from typing import Optional

from state import INTERVAL, Log, Logs, cut
from wire import (
    ENTRY, HEARTBEAT, MESSAGE, ORIGIN, Address, Dropped, Fields, Origin, cluster_tag, many,
    new_stamp, node_id, open_datagram, pack_address, read_votes, seal, settings_digest,
    summary_check, table_key, table_part, text, unpack_address, wall_clock,
)

ALL_IDS = {"first": 0, "last": 2**64 - 1}
MOST_STATE = 10_240  # bytes of all entries of a log


class Node:
    """One member of a cluster."""

    def __init__(self, name: str, seed: Address, bind: Address, cluster: str) -> None:
        self.name, self.id, self.seed = name, node_id(name), seed
        self.tag, self.hash_key = cluster_tag(cluster), table_key(cluster)
        family = socket.AF_INET6 if ":" in bind[0] else socket.AF_INET
        self.socket = socket.socket(family, socket.SOCK_DGRAM)
        self.socket.bind(bind)
        self.address: Address = self.socket.getsockname()[:2]
        self.joined: Optional[float] = None  # when
        self.ended = False
        self.counter = 0  # of heartbeats
        self.turn = 0  # whom a round meets
        self.heard: dict[Address, float] = {}  # when something has come, pings aside
        self.asked: set[Address] = set()  # a SYN went there, and nothing has come since
        self.token = random.getrandbits(32)  # for a node of the same name
        self.logs = Logs()
        self.own = self.logs.known[self.id] = Log(new_stamp())
        self.write(b"\x00", pack_address(self.address))
        self.write(b"\x01", name.encode())
        self.write(b"\x09", b"\0" + settings_digest(neighbours=0))  # I20a: it does not vote
        self.write(b"\x0b", b"\x20\x00\x01")  # I1: it has no shared map
        self.write(b"\x02", b"\0")

    # Its own log

    def write(self, key: bytes, value: Optional[bytes]) -> None:
        """I1: a write takes the next version, and the older entry of the key goes."""
        age = max(0, wall_clock() - (self.own.generation >> 16))
        self.own.add({"version": self.own.frontier + 1, "age": age, "key": key, "value": value})

    def own_deltas(self) -> list[Fields]:
        """The whole log of this node. There are several deltas if it is a long one (I9a)."""
        deltas: list[Fields] = []
        for entries in cut(list(self.own.entries.values()), ENTRY):
            deltas.append({
                "kind": "Delta", "origin": self.id, "generation": self.own.generation,
                "after": deltas[-1]["upto"] if deltas else 0, "upto": entries[-1]["version"],
                "frontier": self.own.frontier, "floor": 0, "entries": entries,
            })
        return deltas

    def say_up(self) -> None:
        """I12: the status `up` has the time since when."""
        self.write(b"\x02", b"\1" + wall_clock().to_bytes(6, "little"))
        self.tell()

    def set(self, key: str, value: Optional[str]) -> None:
        """I19: set an attribute, or delete it with None."""
        if not is_legal(key, value):
            return
        others = [entry for entry in self.own.entries.values() if entry["key"] != key.encode()]
        if len(many(ENTRY).write(others)) + len((key + (value or "")).encode()) + 20 > MOST_STATE:
            say({"refused": key, "reason": f"all attributes have at most {MOST_STATE} bytes"})
            return
        self.write(key.encode(), None if value is None else value.encode())
        self.tell()

    def begin_again(self, beyond: int) -> None:
        """I23: others know this node from a later life. Begin one that is later still."""
        entries = list(self.own.entries.values())
        self.own = self.logs.known[self.id] = Log(max(new_stamp(), beyond + 1))
        for entry in entries:
            self.write(entry["key"], entry["value"])
        self.tell()

    # What it sends

    def send(self, to: Address, message: Fields) -> None:
        sender = Origin(self.id, self.own.generation)
        self.send_body(to, ORIGIN.write(sender) + MESSAGE.write(message))

    def send_body(self, to: Address, body: bytes) -> None:
        try:
            self.socket.sendto(seal(self.tag, body), to)
        except OSError:
            pass  # as good as lost: others may tell of addresses that cannot be reached

    def table_hash(self) -> int:
        """I3: two nodes that know the same have the same hash."""
        return sum(
            table_part(self.hash_key, Origin(id, log.generation), log.frontier)
            for id, log in self.logs.known.items()
        ) % 2**128

    def exchange(
        self, to: Address, leg: int, items: list[Fields], mode: str = "PushPull",
        extent: str = "Whole",
    ) -> None:
        self.send(to, {
            "kind": "Exchange", "leg": leg, "mode": mode, "extent": extent,
            "hash": self.table_hash(), "prune_time": 0, "items": items,
        })

    def send_syn(self, to: Address, proof: Optional[list[Fields]] = None) -> None:
        """I7: tell how far each log is known here. Who knows more, or less, answers."""
        if proof is None:
            self.asked.add(to)
        table_hash = self.table_hash()
        items = list(proof or [])
        for id, log in self.logs.known.items():
            check = summary_check(table_hash, Origin(id, log.generation))
            items.append(
                {"kind": "Summary", "prefix": id >> 32, "check": check, "frontier": log.frontier}
            )
        items.append({"kind": "Complete", "prefix": 0, "bits": 0})
        self.exchange(to, 1, items)

    def send_log(self, to: Address, leg: int, mode: str) -> None:
        """I17: somebody asks for the log of this node."""
        log = self.own_deltas()
        for delta in log:
            extent = "Whole" if len(log) == 1 else "Last" if delta is log[-1] else "Part"
            self.exchange(to, leg, [delta], mode, extent)

    def push(self, to: Address, tree: int, segment: Fields, items: list[Fields]) -> None:
        self.send(to, {"kind": "Push", "tree": tree, "segment": segment, "items": items})

    def tell(self) -> None:
        """I12: have two members tell all others what is new in the own log."""
        to = self.listeners()
        for tree in range(2 if to else 0):
            self.push(to[tree % len(to)], tree, ALL_IDS, self.own_deltas()[-1:])

    def listeners(self) -> list[Address]:
        """Two members that know this node. Those that were heard last come first."""
        heard = [address for address in self.members().values() if address in self.heard]
        return sorted(heard, key=lambda address: -self.heard[address])[:2]

    def members(self) -> dict[int, Address]:
        """The addresses of all others that have not gone."""
        return {
            id: unpack_address(log.value(b"\x00"))
            for id, log in self.logs.known.items()
            if id != self.id and log.status() not in ("left", "removed")
            and len(log.value(b"\x00") or b"") in (6, 18)
        }

    # What it does once in each interval

    def round(self) -> None:
        members = list(self.members().values())
        if self.joined is None:
            self.send_syn(self.seed)
        elif members:
            self.turn += 1
            self.send_syn(members[self.turn % len(members)])
            self.send_heartbeats(members)

    def send_heartbeats(self, members: list[Address]) -> None:
        """I14: who hears these takes the node for alive."""
        self.counter += 1
        beat = {
            "id": self.id >> 48, "generation": self.own.generation & 0xFFFFFFFF,
            "counter": self.counter,
        }
        for to in members:
            if time.monotonic() - self.heard.get(to, self.joined) > 10 * INTERVAL:
                self.send(to, {"kind": "Ping", "token": 2 * random.randrange(1, 2**31)})
            else:
                self.send_body(to, HEARTBEAT.write(beat))

    # What it does with what comes

    def receive(self) -> None:
        datagram, sender = self.socket.recvfrom(65536)
        try:
            self.hear(sender[:2], *open_datagram(self.tag, datagram))
        except Dropped:
            pass

    def hear(self, address: Address, origin: Optional[Origin], message: Fields) -> None:
        """Take a message, and answer it if it asks for that."""
        first_sign = address in self.asked
        self.asked.discard(address)
        if message["kind"] == "Ping" and first_sign:
            # I9: it wants to know whether the SYN really came from here.
            log = self.own_deltas()
            proof = {"kind": "Echo", "value": message["token"]}
            self.send_syn(address, [proof, *(log if len(log) == 1 else [])])
            return
        if message["kind"] != "Ping":
            self.heard[address] = time.monotonic()
        take = getattr(self, "on_" + message["kind"].lower(), None)
        if take:
            take(address, origin, message)

    def on_ping(self, address: Address, _: Origin, message: Fields) -> None:
        """I15: I live."""
        self.send(address, {"kind": "Pong", "token": message["token"]})

    on_probe = on_ping

    def on_exchange(self, address: Address, _: Origin, message: Fields) -> None:
        """I10, I12, I17: an answer to a SYN, or to what came after it."""
        if message["leg"] == 1:
            return
        for item in message["items"]:
            if item["kind"] == "Delta":
                self.take(item)
            elif item["kind"] in ("Want", "Resume") and message["leg"] < 8:
                if item.get("told", item)["prefix"] == self.id >> 32:
                    self.send_log(address, message["leg"] + 1, message["mode"])
            elif item["kind"] == "Removed" and item["value"] >= self.own.generation:
                self.begin_again(item["value"])
        if message["extent"] == "Truncated":
            self.send_syn(address)
        elif message["extent"] != "Part" and self.joined is None:
            self.joined = time.monotonic()
            self.say_up()
            say({"joined": self.name, "members": len(self.members())})

    def on_push(self, _: Address, __: Origin, message: Fields) -> None:
        """I18: news. What was not known here is passed on."""
        news = []
        for item in message["items"]:
            if item["kind"] == "Delta" and self.take(item):
                news.append((item["origin"], item))
        segment = message["segment"]
        for id, to in self.members().items():
            items = [item for origin, item in news if origin != id]
            if items and segment["first"] <= id <= segment["last"]:
                self.push(to, message["tree"], {"first": id, "last": id}, items)

    def take(self, delta: Fields) -> bool:
        """Take a delta, and look whether it is about this node. Says whether it was news."""
        if delta["origin"] == self.id:
            self.meet_itself(delta)
            return False
        if self.logs.take(delta) != "news":
            return False
        for entry in delta["entries"]:
            if entry["key"] == b"\x04" and entry["value"]:
                for vote in read_votes(entry["value"]):
                    self.refute(vote)
        return True

    def refute(self, vote: Fields) -> None:
        """I20: somebody does not hear this node. A later entry of its log says that it lives."""
        if (vote["subject"], vote["generation"]) != (self.id, self.own.generation):
            return
        if vote["frontier"] > self.own.frontier:
            self.begin_again(self.own.generation)
        elif vote["frontier"] == self.own.frontier:
            self.write(b"\x02", self.own.value(b"\x02"))
            self.tell()
            say({"refuted": True})

    def meet_itself(self, delta: Fields) -> None:
        """I23, I24: somebody remembers a log under the name of this node."""
        own_address = pack_address(self.address)
        for entry in delta["entries"]:
            value = entry["value"] or b""
            if entry["key"] == b"\0" and len(value) in (6, 18) and value != own_address:
                # Its own earlier life, or another node of this name? That one would answer.
                self.send(unpack_address(value), {"kind": "Ping", "token": self.token})
        if (delta["generation"], delta["frontier"]) > (self.own.generation, self.own.frontier):
            self.begin_again(delta["generation"])

    def on_pong(self, address: Address, origin: Origin, message: Fields) -> None:
        if (origin.id, message["token"]) == (self.id, self.token):
            say({"twin": "%s:%d" % address})
            self.ended = True

    # Its life

    def run(self) -> None:
        """Take part until `leave` or the end of the process."""
        selector = selectors.DefaultSelector()
        selector.register(self.socket, selectors.EVENT_READ, self.receive)
        commands = Commands(self)
        try:
            selector.register(sys.stdin, selectors.EVENT_READ, lambda: commands.read(selector))
        except (ValueError, OSError):
            pass  # there is no standard input, or it is a file
        next_round = time.monotonic()
        while not self.ended:
            for key, _ in selector.select(max(0.0, next_round - time.monotonic())):
                key.data()
            if not self.ended and time.monotonic() >= next_round:
                next_round = max(next_round + INTERVAL, time.monotonic())
                self.round()

    def leave(self) -> None:
        """I25: say so, and then be silent."""
        self.write(b"\x02", b"\2")
        self.tell()
        time.sleep(INTERVAL / 4)
        self.write(b"\x02", b"\3")
        for _ in range(3):
            self.tell()
            time.sleep(INTERVAL / 4)
        self.ended = True
        say({"left": self.name})


class Commands:
    """What is typed while the node runs. Each answer is a line of JSON."""

    def __init__(self, node: Node) -> None:
        self.node, self.begun = node, b""

    def read(self, selector: selectors.BaseSelector) -> None:
        data = os.read(sys.stdin.fileno(), 65536)
        if not data:
            selector.unregister(sys.stdin)
        *lines, self.begun = (self.begun + data).split(b"\n")
        for line in lines:
            command, _, rest = line.decode().strip().partition(" ")
            self.obey(command, *rest.partition("=")[::2])

    def obey(self, command: str, key: str, value: str) -> None:
        node = self.node
        if command == "members":
            say({"members": {
                text(log.value(b"\x01") or b"?"): {"status": log.status(), **log.attributes()}
                for log in node.logs.known.values()
            }})
        elif command in ("set", "unset"):
            node.set(key, value if command == "set" else None)
        elif command == "leave":
            node.leave()
        elif command:
            say({"unknown": command})


def is_legal(key: str, value: Optional[str]) -> bool:
    """X21: others drop a datagram with anything longer. Complains if something is."""
    length = len(key.encode())
    if 1 <= length <= 64 and key.isprintable() and len((value or "").encode()) <= 1024:
        return True
    say({"refused": key, "reason": "a key has 1 to 64 bytes, a value 1024 at most"})
    return False


def say(what: Fields) -> None:
    print(json.dumps(what, ensure_ascii=False), flush=True)


def parse_address(given: str) -> Address:
    host, _, port = given.rpartition(":")
    return host.strip("[]"), int(port)


def main() -> None:
    about, _, _ = (__doc__ or "").partition("\n")
    options = argparse.ArgumentParser(description=about)
    options.add_argument("--name", required=True, help="unique in the cluster")
    options.add_argument("--seed", required=True, type=parse_address, metavar="IP:PORT")
    options.add_argument("--bind", default="127.0.0.1:0", type=parse_address, metavar="IP:PORT",
                         help="where others reach this node")
    options.add_argument("--cluster", default="", metavar="NAME")
    options.add_argument("--set", action="append", default=[], metavar="KEY=VALUE",
                         help="something that this node says about itself")
    given = options.parse_args()
    node = Node(given.name, given.seed, given.bind, given.cluster)
    for attribute in given.set:
        node.set(*attribute.partition("=")[::2])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        node.run()
    except KeyboardInterrupt:
        node.leave()


if __name__ == "__main__":
    main()
