"""Runs the measurements of some requirements concurrently, and prints their verdicts."""

import math
import os
import statistics
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial

from .base import BenchmarkError, Options
from .requirements import Measurement, Requirement
from .sandbox import run_isolated
from .sharing import Contest
from .workload import Figures

# A writer below this share of its rate lacked CPU time, and did not offer the intended load.
MIN_PACE = 0.9

# The runs of each measurement by program. A run that failed has no figures.
Results = dict[tuple[Measurement, str], list[Figures]]
# A text, and whether the requirement is met.
Cell = tuple[str, bool]


def title(side: Options) -> str:
    return min(side.program, os.path.relpath(side.program), key=len)


def measure(required: list[Requirement], sides: list[Options], runs: int, jobs: int) -> Results:
    tasks: dict[tuple[Measurement, str], Options] = {}
    for it in required:
        tasks |= {(it.measurement, side.program): side for side in sides}
        if it.control:
            tasks[it.control, ""] = sides[0]
    results: Results = defaultdict(list)
    # Only contests fill a fast link. The others mostly wait, so they run beside them.
    busy, waiting = ThreadPoolExecutor(jobs), ThreadPoolExecutor(2 * jobs)
    try:
        futures = {}
        for key, side in list(tasks.items()) * runs:
            pool = busy if isinstance(key[0], Contest) else waiting
            futures[pool.submit(run_isolated, partial(key[0], side))] = key
        for done, future in enumerate(as_completed(futures), 1):
            try:
                results[futures[future]].append(future.result())
            except BenchmarkError as error:
                results[futures[future]].append({})
                print(f"error: {error}, in {futures[future]}", file=sys.stderr)
            if sys.stderr.isatty():
                print(f"{done} of {len(futures)} measurements", end="\r", file=sys.stderr)
    finally:
        for pool in (busy, waiting):
            pool.shutdown(wait=False, cancel_futures=True)
    return results


def median(runs: list[Figures], figure: str) -> float:
    return statistics.median(run[figure] for run in runs)


def judge(it: Requirement, results: Results, program: str) -> Cell:
    runs = results[it.measurement, program]
    controls = results[it.control, ""] if it.control else []
    if not all(runs + controls):
        return "not measured", False
    value, detail = median(runs, it.figure), ""
    if controls:
        fair = min(median(controls, it.figure), it.demand)
        value, detail = value / max(fair, 1e-3), f" ({value:.0%} / {fair:.0%})"
    if it.out_of:
        detail = f" of {median(runs, it.out_of):g}"
    if "pace" in runs[0] and (pace := median(runs, "pace")) < MIN_PACE:
        detail += f", at {pace:.0%} of the load"
    for figure in ("down", "torn"):
        if total := sum(run[figure] for run in runs):
            detail += f", {total} {figure}"
    text = it.template.format(value) if math.isfinite(value) else "timed out"
    return text + detail, it.at_least <= value <= it.at_most


def judge_safety(figure: str, results: Results, program: str) -> Cell:
    """Sums a figure over all runs, because a median would hide a single violation."""
    runs = [run for key, runs in results.items() if key[1] == program for run in runs if run]
    total = sum(run[figure] for run in runs)
    return f"{total} in {len(runs)} runs", bool(runs) and total == 0


def report(rows: dict[str, list[Requirement]], sides: list[Options], runs: int, jobs: int) -> bool:
    """Returns whether the first side meets every requirement."""
    results = measure([it for row in rows.values() for it in row], sides, runs, jobs)
    lines = [
        (["all", label, "0"], [judge_safety(figure, results, side.program) for side in sides])
        for figure, label in [("down", "Members marked down"), ("torn", "Torn batches")]
    ]
    for row, required in rows.items():
        for it in required:
            sign, bound = (">=", it.at_least) if it.at_least else ("<=", it.at_most)
            cells = [judge(it, results, side.program) for side in sides]
            lines.append(([row, it.label, f"{sign} {it.template.format(bound)}"], cells))
    table = [["Row", f"Figure (median of {runs})", "Required", *map(title, sides)]]
    for head, cells in lines:
        table.append(head + [f"{'ok  ' if is_met else 'FAIL'} {text}" for text, is_met in cells])
    widths = [max(map(len, column)) for column in zip(*table)]
    table.insert(1, ["-" * width for width in widths])
    for line in table:
        print(f"| {' | '.join(map(str.ljust, line, widths))} |")
    return all(cells[0][1] for _, cells in lines)
