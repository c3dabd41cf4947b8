#!/usr/bin/env python3
"""Measures how an import of 2 MB spreads from a writer with a slow uplink, beside chitchat.

BENCHMARKING.md describes the method.
"""

import argparse
import statistics
import sys
from functools import partial

from link_bench import spreading
from link_bench.arguments import count, executable
from link_bench.base import BenchmarkError
from link_bench.sandbox import run_isolated


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=executable, help="the gossip executable")
    add("chitchat", type=executable, help="chitchat_node of conformance/benches/peers")
    add("--nodes", type=count, default=21, help="the cluster size (default: 21)")
    add("--runs", type=count, default=3, help="runs per side, for the medians (default: 3)")
    given = parser.parse_args()
    if not 2 <= given.nodes <= spreading.MAX_NODES:
        parser.error(f"use --nodes from 2 to {spreading.MAX_NODES}")
    sides = {
        "gossip": partial(spreading.gossip, given.program, given.nodes),
        "chitchat 0.13": partial(spreading.chitchat, given.chitchat, given.nodes),
    }
    print("| | Until all have it | The writer sends |\n|---|---|---|")
    for name, measure in sides.items():
        runs = [run_isolated(measure) for _ in range(given.runs)]
        seconds = statistics.median(it.seconds for it in runs)
        sent = statistics.median(it.bytes_sent for it in runs)
        print(f"| {name} | {seconds:.1f} s | {sent / 1e6:.1f} MB |", flush=True)


if __name__ == "__main__":
    try:
        main()
    except (BenchmarkError, OSError) as error:
        sys.exit(f"error: {error}")
