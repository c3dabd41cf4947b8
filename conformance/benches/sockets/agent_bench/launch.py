"""The command line of an agent, of the working tree or of the last release."""

from pathlib import Path


def agent_command(
    program: str, *, name: str, bind: str, socket: str, seed: str | None, key: bytes | None = None
) -> list[str]:
    """A key is written to a file beside the control socket."""
    # Unlike flags, variables also suit the last release.
    command = ["env", "GOSSIP_IN_MEMORY=true", "GOSSIP_ALLOW_PLAINTEXT=true"]
    command += [program, "agent", "--name", name, "--socket", socket, "--bind", bind]
    if seed:
        command += ["--seed", seed]
    if key:
        path = Path(socket).with_suffix(".key")
        path.touch(0o600)
        path.write_text(key.hex())
        command += ["--key-file", str(path)]
    return command
