#!/usr/bin/env python3
"""Measures map replication between real agents on shaped links, beside a plain TCP socket.

By default, it prints each requirement with its figure and verdict, and exits with 1 if the program
misses one. BENCHMARKING.md describes the rows.
"""

import argparse
import os
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from link_bench import requirements, speed, table
from link_bench.arguments import count, executable
from link_bench.base import BenchmarkError, Options
from link_bench.sandbox import run_isolated
from link_bench.sharing import BOTTLENECKS

MAX_MEGABYTES = 500


def positive(limit: float) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not 0 < float(text) <= limit:
            raise argparse.ArgumentTypeError(f"use a number above 0 and up to {limit}")
        return float(text)

    return number


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    rows = f"{', '.join(requirements.ROWS)} (the default), or {', '.join(speed.ROWS)}"
    add("program", type=executable, help="the gossip executable")
    add("rows", nargs="*", help=f"any of {rows}")
    add("--baseline", type=executable, action="append", help="an agent to compare; repeatable")
    add("--runs", type=count, default=3, help="runs per requirement (default: 3)")
    jobs = 3 * len(os.sched_getaffinity(0))
    add("--jobs", type=count, default=jobs, help="busy links at a time (default: 3 per core)")
    add("--plaintext", action="store_true", help="do not encrypt")
    add("--transport", choices=["udp", "tcp"], default="udp")
    add("--megabytes", type=positive(MAX_MEGABYTES), help="the map size (default: per row)")
    add("--rtt", type=positive(2000), action="append", help="a catch-up RTT in ms; repeatable")
    links = range(1, len(BOTTLENECKS) + 1)
    add("--link", type=int, choices=links, action="append", help="a shared link; repeatable")
    add("--timeout", type=positive(86_400), help="seconds per transfer (default: per row)")
    add("--congestion", help="the plain socket's congestion control (default: per row)")
    given = parser.parse_intermixed_args()
    if unknown := set(given.rows) - {*requirements.ROWS, *speed.ROWS}:
        parser.error(f"unknown row {unknown.pop()}: use {rows}")
    given.link = given.link or list(links)
    return given


def main() -> int:
    given = parse_arguments()
    options = Options(
        program=given.program,
        transport=given.transport,
        plaintext=given.plaintext,
        megabytes=given.megabytes,
        rtts=given.rtt or [100, 300, 600],
        links=given.link,
        timeout=given.timeout,
        congestion=given.congestion,
    )
    sides = [options, *(replace(options, program=it) for it in given.baseline or [])]
    rows = given.rows or list(requirements.ROWS)
    print(f"{'Plaintext' if options.plaintext else 'Encrypted'} agents over {options.transport}")
    for row in filter(speed.ROWS.__contains__, rows):
        for side in sides:
            for line in run_isolated(partial(speed.measure, row, side)):
                print(f"{table.title(side)}: {row:<12} {line}", flush=True)
    required = {row: list(of(options)) for row, of in requirements.ROWS.items() if row in rows}
    if required and not any(required.values()):
        raise BenchmarkError("these rows do not use these links: leave out --link")
    return 1 if required and not table.report(required, sides, given.runs, given.jobs) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, OSError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        # An orderly exit would wait for the running measurements, which end with this process.
        os._exit(130)
