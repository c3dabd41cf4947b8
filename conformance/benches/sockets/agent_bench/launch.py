"""The command line of an agent on a host."""

from pathlib import Path

from .base import GOSSIP_PORT
from .hosts import Host


def control_socket(host: Host) -> str:
    return f"/run/{host.name}.sock"


def agent_command(program: str, host: Host, seed: Host, key: bytes | None) -> list[str]:
    # Unlike flags, variables also suit the last release.
    command = ["env", "GOSSIP_IN_MEMORY=true", "GOSSIP_ALLOW_PLAINTEXT=true"]
    command += [program, "agent", "--name", host.name, "--socket", control_socket(host)]
    command += ["--bind", f"{host.ip}:{GOSSIP_PORT}", "--seed", f"{seed.ip}:{GOSSIP_PORT}"]
    if key:
        path = Path(f"/run/{host.name}.key")
        path.touch(0o600)
        path.write_text(key.hex())
        command += ["--key-file", str(path)]
    return command
