#!/usr/bin/env python3
"""Measures failure detection between real agents under partial failures, beside Serf.

It prints a table of medians, and the single runs on standard error.
BENCHMARKING.md describes the method.
"""

import argparse
import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from math import isinf
from statistics import median

from link_bench import detection
from link_bench.arguments import count, executable
from link_bench.base import BenchmarkError
from link_bench.detection import SITUATIONS, Gossip, Outcome, Serf, Situation
from link_bench.sandbox import run_isolated

SIDES = ["default", "embedded", "serf"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    rows = ", ".join(SITUATIONS)
    add("program", type=executable, help="the gossip executable")
    add("rows", nargs="*", help=f"any of {rows} (default: all)")
    add("--baseline", type=executable, help="an agent to compare, with default settings")
    add("--side", choices=SIDES, action="append", help="a column; repeatable (default: all)")
    add("--runs", type=count, default=3, help="runs per cell (default: 3)")
    add("--members", type=count, help="the size of every cluster, from 2 to 100")
    add("--encrypt", action="store_true", help="give all agents a key")
    jobs = 4 * len(os.sched_getaffinity(0))
    add("--jobs", type=count, default=jobs, help="clusters at a time (default: 4 per core)")
    given = parser.parse_intermixed_args()
    if unknown := set(given.rows) - set(SITUATIONS):
        parser.error(f"unknown row {unknown.pop()}: use {rows}")
    victims = max(SITUATIONS[row].victims for row in given.rows or SITUATIONS)
    if given.members and not max(victims, 1) < given.members <= 100:
        parser.error(f"these rows need --members from {max(victims, 1) + 1} to 100")
    given.side = given.side or SIDES
    if "serf" in given.side and not shutil.which("serf"):
        parser.error("serf is not in PATH: install it")
    return given


def describe(situation: Situation, outcomes: list[Outcome]) -> str:
    seconds = median(it.seconds for it in outcomes)
    false_reports = median(it.false_reports for it in outcomes)
    parts = []
    if isinf(seconds):
        parts.append(f"over {detection.DETECTION_TIMEOUT_SECONDS} s")
    elif situation.victims:
        parts.append(f"{seconds:.1f} s")
    if false_reports or not situation.victims:
        parts.append(f"{false_reports:g} false")
    return ", ".join(parts)


def main() -> None:
    given = parse_arguments()
    key = os.urandom(32) if given.encrypt else None
    columns: dict[str, tuple[str, Gossip | Serf]] = {
        "default": ("Agent", Gossip(given.program, key=key)),
        "embedded": ("Embedded", Gossip(given.program, key=key, trusts_refusals=True)),
        "serf": ("Serf", Serf(key)),
    }
    sides = dict(columns[side] for side in given.side)
    if given.baseline:
        sides["Baseline"] = Gossip(given.baseline, key=key)
    situations = [SITUATIONS[row] for row in given.rows or SITUATIONS]
    situations = [replace(it, members=given.members or it.members) for it in situations]

    def measure(situation: Situation, side: str) -> Outcome:
        outcome = run_isolated(partial(detection.measure, situation, sides[side]))
        sys.stderr.write(f"{situation.title}: {side}: {describe(situation, [outcome])}\n")
        return outcome

    pool = ThreadPoolExecutor(given.jobs)
    runs = {
        (situation, side): [pool.submit(measure, situation, side) for _ in range(given.runs)]
        for situation in situations
        for side in sides
    }
    lines = [f"| Situation | {' | '.join(sides)} |", "|---" * (len(sides) + 1) + "|"]
    for it in situations:
        cells = [describe(it, [run.result() for run in runs[it, side]]) for side in sides]
        lines.append(f"| {it.title} | {' | '.join(cells)} |")
    print("\n".join(lines))


if __name__ == "__main__":
    # An orderly exit would wait for the other measurements, which end with this process.
    try:
        main()
    except (BenchmarkError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        os._exit(1)
    except KeyboardInterrupt:
        os._exit(130)
