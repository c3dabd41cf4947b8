"""An agent process and a persistent connection to it."""

import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path

from .launch import agent_command

TIMEOUT_S = 300


class UnavailableError(HTTPException):
    """Status 503: the request may succeed later."""


@dataclass
class Agent:
    pid: int
    socket: str

    def address(self) -> str:
        with closing(Client(self)) as client:
            return str(json.load(client.get("/v1/status"))["address"])

    def memory_mib(self, field: str) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) / 1024

    def written_bytes(self) -> int:
        """The bytes passed to write calls, which leaves out sockets."""
        return int(Path(f"/proc/{self.pid}/io").read_text().split("wchar:")[1].split()[0])

    def store_mib(self) -> float:
        """The disk space of the store. Its reserve has no name, so this reads the descriptors."""
        state, blocks = Path(self.socket).resolve().with_name("state"), {}
        for descriptor in Path(f"/proc/{self.pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                if descriptor.readlink().is_relative_to(state):
                    file = descriptor.stat()
                    blocks[file.st_ino] = file.st_blocks
        return sum(blocks.values()) * 512 / 2**20

    def cpu_s(self) -> float:
        # The id that clock_getcpuclockid returns on Linux.
        return time.clock_gettime(~self.pid << 3 | 2)


class Client(HTTPConnection):
    def __init__(self, agent: Agent) -> None:
        super().__init__("localhost")
        self.agent = agent

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(self.agent.socket)
        self.sock.settimeout(TIMEOUT_S)

    def get(self, target: str) -> HTTPResponse:
        self.request("GET", target)
        return self.getresponse()

    def post(self, target: str, body: object) -> None:
        self.request("POST", target, json.dumps(body))
        response = self.getresponse()
        text = response.read()
        if response.status == 503:
            raise UnavailableError(text)
        if response.status != 200:
            raise HTTPException(text)


@contextmanager
def running(
    binary: str, *flags: str, seed: Agent | None = None, stored: bool = False
) -> Iterator[Agent]:
    """An agent that is ready."""
    with tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/a.sock"
        start = agent_command(
            binary,
            name=Path(folder).name,
            bind="127.0.0.1:0",
            socket=path,
            seed=seed.address() if seed else None,
        )
        start += [f"--cluster=bench-{os.getpid()}", *flags]
        if stored:
            start.append(f"--state={folder}/state")
        wait = [binary, "wait", "--ready", f"--timeout={TIMEOUT_S}s", f"--socket={path}"]
        with subprocess.Popen(start, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as agent:
            try:
                subprocess.run(wait, check=True, capture_output=True)
                yield Agent(agent.pid, path)
            finally:
                agent.kill()
