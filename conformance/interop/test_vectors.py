"""Checks wire.py against the vectors of the specification.

    python3 -m unittest test_vectors

GOSSIP_VECTORS names their folder, where it is not ../../gossip-core/vectors.
"""

from __future__ import annotations

import json
import os
import struct
import unittest
from pathlib import Path
from typing import Any

import wire
from state import Logs
from wire import ITEM, MESSAGE, ORIGIN, Dropped, Origin

DEFAULT = Path(__file__).resolve().parent / "../../gossip-core/vectors"
VECTORS = Path(os.environ.get("GOSSIP_VECTORS", DEFAULT))
TAG = wire.cluster_tag("test")


def load(name: str) -> Any:
    return json.loads((VECTORS / f"{name}.json").read_text(encoding="utf-8"))


def number(digits: str) -> int:
    return int(digits, 16)


def origin(said: dict) -> Origin:
    return Origin(number(said["id"]), number(said["generation"]))


def says(read: Any, said: Any) -> bool:
    """Whether what node.py has read is what the vectors say.

    They write numbers of fixed length and bytes as hexadecimal digits, and a kind
    with fields of its own beside these fields.
    """
    if isinstance(read, Origin):
        return read == origin(said)
    if isinstance(read, dict):
        return all(says(value, said[name]) for name, value in read.items())
    if isinstance(read, (list, tuple)):
        return len(read) == len(said) and all(map(says, read, said))
    if isinstance(read, bytes):
        return said in (read.hex(), read.decode(errors="replace"))
    if isinstance(read, int) and isinstance(said, str):
        return read == number(said)
    return read == said


def flat(said: dict) -> dict:
    """The fields of a message stand in `message`, and what follows them beside it."""
    message = said.get("message", {"kind": "Answer" if "ticket" in said else "Heartbeat"})
    return {**said, **({"kind": message} if isinstance(message, str) else message)}


class Hashes(unittest.TestCase):
    def setUp(self) -> None:
        self.vectors = load("hashes")

    def test_crc(self) -> None:
        self.assertEqual(wire.crc32c(b"123456789"), 0xE3069283)

    def test_ids(self) -> None:
        for vector in self.vectors["ids"]:
            self.assertEqual(wire.node_id(vector["name"]), number(vector["id"]), vector)

    def test_tags(self) -> None:
        for vector in self.vectors["clusters"]:
            self.assertEqual(wire.cluster_tag(vector["cluster"]).hex(), vector["tag"], vector)

    def test_table_hash(self) -> None:
        for vector in self.vectors["table_hash"]:
            key = wire.table_key(vector["cluster"])
            part = wire.table_part(key, origin(vector), vector["frontier"])
            self.assertEqual(part, number(vector["adds"]), vector)

    def test_checks(self) -> None:
        for vector in self.vectors["checks_and_digests"]:
            if vector["under"] == "hash":
                key = number(vector["hash"])
            else:
                ids = number(vector["pushed_by"]), number(vector["generation_of_a"])
                key = int.from_bytes(struct.pack("<QQ", *ids), "little")
            check = wire.summary_check(key, origin(vector))
            self.assertEqual(check, number(vector["check"]), vector)

    def test_settings(self) -> None:
        for vector in self.vectors["settings"]:
            digest = wire.settings_digest(vector["neighbours"])
            self.assertEqual(digest.hex(), vector["digest"], vector)


class Datagrams(unittest.TestCase):
    def check_datagram(self, datagram: bytes, said: dict) -> None:
        sender, message = wire.open_datagram(TAG, datagram)
        self.assertTrue(says(message, flat(said)), f"{message} is not {said}")
        if sender:
            self.assertEqual(sender, origin(said["sender"]))
            written = wire.seal(TAG, ORIGIN.write(sender) + MESSAGE.write(message))
            self.assertEqual(written.hex(), datagram.hex())

    def test_what_datagrams_say(self) -> None:
        for vector in load("datagrams")["datagrams"]:
            with self.subTest(vector["name"]):
                self.check_datagram(bytes.fromhex(vector["bytes"]), vector["says"])

    def test_a_conversation(self) -> None:
        for step in load("conversation")["steps"]:
            if "says" in step:
                with self.subTest(at=step["at"]):
                    self.check_datagram(bytes.fromhex(step["bytes"]), step["says"])
            elif "bytes" in step:
                wire.open_datagram(TAG, bytes.fromhex(step["bytes"]))

    def test_what_is_dropped(self) -> None:
        for vector in load("datagrams")["dropped"]:
            if vector["why"] == "unrecognised":
                continue  # a heartbeat of a stranger: its bytes are right
            with self.subTest(vector["why"]), self.assertRaises(Dropped):
                wire.open_datagram(TAG, bytes.fromhex(vector["bytes"]))


class Tables(unittest.TestCase):
    def test_logs(self) -> None:
        for case in load("logs")["cases"]:
            logs = Logs()
            for step in case["steps"]:
                delta = ITEM.decode(bytes.fromhex(step["item"]))
                with self.subTest(case["what"]):
                    self.assertTrue(says(delta, step["says"]))
                    self.assertEqual(logs.take(delta) == "gap", step["asks"])
                    self.check_log(logs.known.get(delta["origin"]), step["known"])

    def check_log(self, log: Any, known: Any) -> None:
        if known is None:
            self.assertIsNone(log)
            return
        self.assertEqual(log.generation, number(known["generation"]))
        self.assertEqual(log.frontier, known["frontier"])
        entries = [
            {"deleted": entry["key"].decode()} if entry["value"] is None
            else {"attribute": entry["key"].decode(), "value": entry["value"].decode()}
            for entry in log.entries.values()
        ]
        self.assertEqual(entries, known["entries"])

    def test_table_hash_of_a_conversation(self) -> None:
        """Who has heard everything has the same table as the nodes that said it."""
        logs, last_hash = Logs(), 0
        for step in load("conversation")["steps"]:
            if "bytes" in step:
                _, message = wire.open_datagram(TAG, bytes.fromhex(step["bytes"]))
                last_hash = message.get("hash", last_hash)
                for item in message.get("items", []):
                    if item["kind"] == "Delta":
                        logs.take(item)
        key = wire.table_key("test")
        parts = (
            wire.table_part(key, Origin(id, log.generation), log.frontier)
            for id, log in logs.known.items()
        )
        self.assertEqual(sum(parts) % 2**128, last_hash)


if __name__ == "__main__":
    unittest.main()
