#!/usr/bin/env python3
"""Measures how an agent's memory, CPU time and disk writes grow with the work on its map.

Agents run on loopback, in plaintext and without map events. Needs Linux.
"""

import argparse
import random

from agent_bench.workloads import ROWS, UNSCALED
from link_bench.arguments import count, executable


def parse_options() -> argparse.Namespace:
    rows = "\n".join(f"  {name:10}{row.__doc__}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"rows, at scale 1:\n{rows}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("binary", type=executable, help="the gossip executable")
    parser.add_argument(
        "--baseline", type=executable, nargs="+", default=[], help="agents to compare it with"
    )
    parser.add_argument("--only", choices=ROWS, nargs="+", default=list(ROWS), metavar="ROW")
    parser.add_argument("--scale", type=count, nargs="+", default=[1, 10], help="default: 1 10")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    binaries = [options.binary, *options.baseline]
    print(f"| Row | Scale | Measure | {' | '.join(binaries)} |")
    print("|---" * (3 + len(binaries)) + "|")
    for name in options.only:
        for scale in [1] if name in UNSCALED else options.scale:
            results = []
            for binary in binaries:
                random.seed(0)
                results.append(ROWS[name](binary, scale))
            for measure in results[0]:
                cells = " | ".join(f"{figures[measure]:.2f}" for figures in results)
                print(f"| {name} | {scale} | {measure} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
