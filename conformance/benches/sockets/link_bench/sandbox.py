"""Runs a measurement in a process with its own namespaces."""

import os
import pickle
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryFile
from typing import TypeVar, cast

from .base import BenchmarkError, run

T = TypeVar("T")


def run_isolated(measure: Callable[[], T]) -> T:
    # When the first process of these namespaces exits, the kernel removes all that it created.
    flags = ["--map-root-user", "--mount", "--net", "--pid", "--fork", "--kill-child"]
    with (
        TemporaryFile("w+") as errors,
        subprocess.Popen(
            ["unshare", *flags, sys.executable, "-m", __name__],
            cwd=Path(__file__).parent.parent,
            env={**os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"},
            # Linux may divide CPU time by session, and measurements must not starve each other.
            start_new_session=True,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
        ) as child,
    ):
        assert child.stdin and child.stdout
        pickle.dump(measure, child.stdin)
        if result := child.stdout.read():
            return cast(T, pickle.loads(result))
        errors.seek(0)
        raise BenchmarkError(errors.read().strip())


def exit_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main() -> None:
    if os.getpid() != 1:
        raise BenchmarkError("this module is internal: run links.py")
    measure = pickle.load(sys.stdin.buffer)
    threading.Thread(target=exit_with_parent, daemon=True).start()
    run("mount -t tmpfs tmpfs /run")
    pickle.dump(measure(), sys.stdout.buffer)


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(str(error))
