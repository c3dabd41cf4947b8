#!/usr/bin/env python3
"""Prints the heap that one board needs on a Cortex-M3 in QEMU. See src/sizing.rs for the method."""

import argparse
import math
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

# As in memory/mps2.x.
RAM_ORIGIN = 0x21000000
TIMEOUT_S = 1800


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    if not shutil.which("qemu-system-arm"):
        sys.exit("error: install qemu-system-arm")
    os.chdir(Path(__file__).parent)
    build = "cargo build --quiet --release --locked --target-dir target --features sizing"
    subprocess.run(build.split(), check=True)
    with tempfile.NamedTemporaryFile() as ram:
        command = [
            *("timeout", "--foreground", str(TIMEOUT_S), "qemu-system-arm", "-nographic"),
            *("-object", f"memory-backend-file,id=ram,size=16M,share=on,mem-path={ram.name}"),
            *("-machine", "mps2-an385,memory-backend=ram"),
            *("-semihosting-config", "enable=on,target=native"),
            *("-kernel", "target/thumbv7m-none-eabi/release/gossip-firmware"),
        ]
        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
        ) as qemu:
            for line in qemu.stdout or ():
                if not line[0].isdigit():
                    sys.exit(f"error: the firmware printed: {line.strip()}")
                start, length, members, label = line.strip().split(maxsplit=3)
                region = os.pread(ram.fileno(), int(length), int(start) - RAM_ORIGIN)
                used = len(region.rstrip(b"\0"))
                # An allocation that does not fit into the region goes elsewhere.
                bound = "at least " if used > 0.9 * len(region) else ""
                kib = math.ceil(used / 1024)
                print(f"{label}, {members} members: {bound}{kib} KiB", flush=True)
    sys.exit(qemu.returncode)


if __name__ == "__main__":
    main()
