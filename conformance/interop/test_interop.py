"""Has node.py take part in a cluster of three real agents.

    GOSSIP=path/to/gossip python3 -m unittest -v test_interop

GOSSIP_INTEROP_SECONDS says how long the quiet part lasts (20 by default).
All nodes run on loopback, at ports that the system chooses.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from pathlib import Path
from typing import Any, Callable, Optional

import wire
from node import parse_address

GOSSIP = os.environ.get("GOSSIP", "")
SECONDS = float(os.environ.get("GOSSIP_INTEROP_SECONDS", "20"))
PATIENCE = 30.0  # nothing here takes a tenth of it on an idle machine


def until(what: str, holds: Callable[[], Any], patience: float = PATIENCE) -> Any:
    """Ask again and again until something holds, and give what was answered."""
    deadline = time.monotonic() + patience
    while True:
        answer = holds()
        if answer:
            return answer
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {patience:.0f} s in vain: {what}")
        time.sleep(0.1)


class Process:
    """A program whose lines are read as they come."""

    def __init__(self, name: str, command: list[str]) -> None:
        self.name, self.lines = name, []  # type: str, list[dict]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, encoding="utf-8", bufsize=1,
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self) -> None:
        for line in self.process.stdout:
            try:
                self.lines.append(json.loads(line))
            except ValueError:  # an error message
                self.lines.append({"text": line.rstrip()})

    def said(self, *keys: str) -> Optional[dict]:
        """The last line that has all of these fields."""
        return next((line for line in reversed(self.lines) if all(k in line for k in keys)), None)

    def type(self, line: str) -> None:
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def end(self) -> None:
        """End it, even if it stands still."""
        self.process.kill()
        self.process.wait()
        self.reader.join()
        self.process.stdin.close()
        self.process.stdout.close()


class Agent(Process):
    """A real node, which is asked through its control socket."""

    def __init__(self, folder: Path, name: str, seed: Optional[str]) -> None:
        self.socket = folder / f"{name}.sock"
        command = [GOSSIP, "agent", "--dev", "--json", "--name", name, "--bind", "127.0.0.1:0"]
        command += ["--socket", str(self.socket)] + (["--seed", seed] if seed else [])
        super().__init__(name, command)
        self.address = until(f"{name} starts", self.started)["address"]

    def started(self) -> Optional[dict]:
        return next((line for line in self.lines if line.get("event") == "started"), None)

    def ask(self, *command: str) -> str:
        answer = subprocess.run(
            [GOSSIP, *command, "--socket", str(self.socket)],
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, timeout=PATIENCE,
        )
        return answer.stdout.strip()

    def member(self, name: str) -> dict:
        """What this agent knows of a member."""
        members = json.loads(self.ask("members", "--json") or "[]")
        return next((member for member in members if member["name"] == name), {})


class PythonNode(Process):
    def __init__(self, name: str, seed: str, *attributes: str) -> None:
        program = Path(__file__).resolve().parent / "node.py"
        command = [sys.executable, str(program), "--name", name, "--seed", seed]
        for attribute in attributes:
            command += ["--set", attribute]
        super().__init__(name, command)

    def ask(self, command: str, field: str) -> Any:
        """Type a command, and wait for the line with its answer."""
        before = len(self.lines)
        self.type(command)
        return until(command, lambda: [x for x in self.lines[before:] if field in x])[0][field]


@unittest.skipUnless(GOSSIP, "GOSSIP does not say where the agent is")
class Interoperation(unittest.TestCase):
    """One cluster for all tests. Each test begins with a node that is up, and leaves it so."""

    processes: list[Process]

    @classmethod
    def setUpClass(cls) -> None:
        cls.processes = []
        cls.addClassCleanup(cls.end_all)
        folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(folder.cleanup)
        cls.agents = []
        for name in ("a", "b", "c"):
            seed = cls.agents[0].address if cls.agents else None
            cls.agents.append(Agent(Path(folder.name), name, seed))
            cls.processes.append(cls.agents[-1])
        cls.node = cls.start("py", "role=teacher")

    @classmethod
    def start(cls, name: str, *attributes: str) -> PythonNode:
        started = PythonNode(name, cls.agents[0].address, *attributes)
        cls.processes.append(started)
        return started

    @classmethod
    def end_all(cls) -> None:
        for process in cls.processes:
            process.end()

    def run(self, result: Optional[unittest.TestResult] = None) -> Optional[unittest.TestResult]:
        """Run a test. If it fails, print what everybody said last."""
        before = len(result.failures) + len(result.errors) if result else 0
        outcome = super().run(result)
        if result and len(result.failures) + len(result.errors) > before:
            print(f"\n{self.id()} has failed. What the processes said last:", file=sys.stderr)
            for process in self.processes:
                for line in process.lines[-8:]:
                    print(f"  {process.name}: {json.dumps(line)}", file=sys.stderr)
        return outcome

    def all_show(self, name: str, **expected: Any) -> None:
        """Wait until all agents show a member so."""
        for agent in self.agents:
            def holds() -> bool:
                member = agent.member(name)
                return bool(member) and all(member[key] == value for key, value in expected.items())

            until(f"{agent.name} shows {name} as {expected}", holds)

    def setUp(self) -> None:
        self.all_show("py", status="up")

    def test_attributes(self) -> None:
        self.all_show("py", attributes={"role": "teacher"})
        self.node.type("set mood=good")
        self.all_show("py", attributes={"role": "teacher", "mood": "good"})
        self.node.type("unset mood")
        self.all_show("py", attributes={"role": "teacher"})
        self.agents[1].ask("set", "role=db")
        until("py knows the role of b", lambda: self.members()["b"].get("role") == "db")
        self.assertEqual(set(self.members()), {"a", "b", "c", "py"})

    def test_long_log(self) -> None:
        """It takes several datagrams, and so does what changes later."""
        attributes = {f"long-{number}": str(number) * 900 for number in range(5)}
        talker = self.start("talker", *(f"{key}={value}" for key, value in attributes.items()))
        self.all_show("talker", status="up", attributes=attributes)
        attributes["long-1"] = "x" * 1000
        talker.type(f"set long-1={attributes['long-1']}")
        self.all_show("talker", attributes=attributes)
        talker.type("leave")
        self.all_show("talker", status="left")

    def members(self) -> dict:
        return self.node.ask("members", "members")

    def test_answers_pings(self) -> None:
        """Agents ping whom they do not hear. Here somebody does so for no reason."""
        tag, stranger = wire.cluster_tag(""), wire.Origin(1, 2)
        ping = wire.MESSAGE.write({"kind": "Ping", "token": 7})
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asker:
            asker.settimeout(PATIENCE)
            address = parse_address(self.agents[0].member("py")["address"])
            asker.sendto(wire.seal(tag, wire.ORIGIN.write(stranger) + ping), address)
            sender, message = wire.open_datagram(tag, asker.recv(2000))
        self.assertEqual(message, {"kind": "Pong", "token": 7})
        self.assertEqual(sender.id, wire.node_id("py"))

    def test_declares_that_it_has_no_map(self) -> None:
        """The agents use all of their map beside it."""
        for agent in self.agents:
            self.assertNotIn("large_writes", agent.member("py")["lacks"])
        large = "x" * 2000
        self.agents[1].ask("put", f"large={large}")
        for agent in self.agents:
            until(f"{agent.name} reads what b writes", lambda: agent.ask("get", "large") == large)

    def test_refutes_votes(self) -> None:
        """It stands still until it is held down, and answers the votes by one more entry."""
        frontier = self.agents[0].member("py")["frontier"]
        self.node.process.send_signal(signal.SIGSTOP)
        try:
            self.all_show("py", status="down")
        finally:
            self.node.process.send_signal(signal.SIGCONT)
        self.all_show("py", status="up", votes=0)
        self.assertTrue(self.node.said("refuted"))
        until("a knows the entry", lambda: self.agents[0].member("py")["frontier"] > frontier)

    def test_restarts_after_a_crash(self) -> None:
        """The same name at another port is the same member, once its old address is silent."""
        first = self.start("phoenix", "life=1")
        self.all_show("phoenix", status="up", attributes={"life": "1"})
        first.end()
        second = self.start("phoenix", "life=2")
        self.all_show("phoenix", status="up", attributes={"life": "2"})
        second.type("leave")
        self.all_show("phoenix", status="left")

    def test_ends_if_its_name_is_taken(self) -> None:
        twin = self.start("b")
        until("the twin sees it", lambda: twin.said("twin"))
        self.assertEqual(twin.process.wait(PATIENCE), 0)
        self.all_show("b", status="up", address=self.agents[1].address)

    def test_stays_up(self) -> None:
        """Nobody suspects it, and its tables are the same as those of others."""
        before = {agent.name: len(agent.lines) for agent in self.agents}
        heartbeat = self.agents[0].member("py")["heartbeat"]
        deadline = time.monotonic() + SECONDS
        while time.monotonic() < deadline:
            for agent in self.agents:
                self.assertEqual(agent.member("py")["status"], "up")
            time.sleep(min(1.0, SECONDS))
        for agent in self.agents:
            for event in agent.lines[before[agent.name] :]:
                told = event.get("event"), event.get("name")
                self.assertNotIn(told, [("member_suspected", "py"), ("member_down", "py")])
        self.assertGreater(self.agents[0].member("py")["heartbeat"], heartbeat)

    def test_leaves(self) -> None:
        """On SIGTERM as on the command, and no agent ever takes it for dead."""
        guest = self.start("guest")
        self.all_show("guest", status="up")
        guest.process.terminate()
        self.all_show("guest", status="left")
        self.assertEqual(guest.process.wait(PATIENCE), 0)
        for agent in self.agents:
            told = [event["event"] for event in agent.lines if event.get("name") == "guest"]
            self.assertIn("member_left", told)
            self.assertNotIn("member_down", told)


if __name__ == "__main__":
    unittest.main()
