#!/usr/bin/env python3
"""Compares the working tree with a release, on ordinary situations that are drawn from seeds.

Exits with 1 if a kind of situation has become worse, if too few situations of a family are within
their bound, or if a backlog takes over twice its estimate. See README.md.
"""

import argparse
import hashlib
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
WORK = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "compare"
TREE = "tree"
FAMILIES = ["link", "fleet", "replicas", "loops", "stalls", "backlog", "lossy-backlog", "latency"]
MIN_PERCENT_IN_BOUND = 95
# No backlog without loss may take longer than this multiple of its estimate.
MAX_SHARE_OF_BOUND = 2
COUNTS = ["false_verdicts", "among_healthy", "by_degraded"]
# A figure is worse if it has grown both by this factor and by this amount.
TOLERANCES = {
    "staleness": (1.5, 1.0),
    "spread_time": (1.3, 1.0),
    "during_ms": (2.0, 20.0),
    "after_ms": (2.0, 20.0),
    "copies": (1.3, 0.3),
    "detection": (1.3, 1.0),
    "isolation": (1.0, 0.5),
    "advice": (1.0, 0.5),
    **dict.fromkeys(COUNTS, (1.5, 0.0)),
}

Report = dict[str, Any]
Pair = tuple[Report, Report]


def releases() -> dict[str, str]:
    lines = (ROOT / ".ci/releases").read_text().splitlines()
    return dict(line.split() for line in lines if line[:1].isdigit())


def build(version: str) -> Path:
    """Builds the program against a release or the working tree."""
    package, work = HERE, WORK / version
    if version != TREE:
        source = work / "source"
        package = source / HERE.relative_to(ROOT)
        if not package.exists():
            source.mkdir(parents=True, exist_ok=True)
            archive = subprocess.check_output(["git", "archive", releases()[version]], cwd=ROOT)
            subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
        shutil.copytree(HERE, package, dirs_exist_ok=True, ignore=shutil.ignore_patterns("target"))
    command = ["cargo", "build", "--quiet", "--release", "--target-dir", str(work)]
    subprocess.run(command, cwd=package, check=True)
    return work / "release/gossip-compare"


def measure(version: str, names: list[str], jobs: int) -> list[Report]:
    """Runs situations. They are deterministic, so each build runs each of them only once."""
    program = build(version)
    cache = WORK / version / "reports" / hashlib.sha256(program.read_bytes()).hexdigest()
    cache.mkdir(parents=True, exist_ok=True)

    def run(name: str) -> Report:
        path = cache / name
        if not path.exists():
            path.write_bytes(subprocess.check_output([program, *name.split()], timeout=600))
        return {"name": name, **json.loads(path.read_text())}

    with ThreadPoolExecutor(jobs) as pool:
        return list(pool.map(run, names))


def is_worse(metric: str, old: Report, new: Report) -> bool:
    before, after = old["outcome"][metric], new["outcome"][metric]
    factor, amount = TOLERANCES[metric]
    # A version that delivers less also sends less.
    if before is None or (metric == "copies" and is_worse("staleness", new, old)):
        return False
    return bool(after > max(before * factor, before + amount))


def is_in_bound(report: Report) -> bool:
    return bool((report["outcome"]["share_of_bound"] or 0) <= 1)


def summary(metric: str, reports: list[Report]) -> str:
    values = [it["outcome"][metric] for it in reports if it["outcome"][metric] is not None]
    if metric in COUNTS:
        return str(sum(values))
    return f"{statistics.median(values):.1f}" if values else "-"


def describe_backlog(situation: dict[str, Any]) -> str:
    backlog, data, holder = situation["backlog"], situation["streams"][0], situation["slow"][0]
    near, far = situation["near"], situation["nodes"] - situation["near"]
    parts = [
        backlog["cause"],
        f"{near}+{far} members" if far else f"{near} members",
        f"holders {backlog['holders']}",
        f"writers {situation['writers']}",
        f"{data['preloaded']} x {data['batch']} x {data['value']} B",
        "member state" if situation["is_member_state"] else "map",
        f"{holder['uplink'] / 1e3:.0f} kB/s {backlog['links']}",
        f"queue {holder['queue']:.2f} s",
        f"WAN {situation['rate'] / 1e3:.0f} kB/s" if far else "",
        f"load {situation['load']:.0%}" if situation["load"] else "",
        f"loss {holder['loss']:.1%}" if holder["loss"] else "",
        "encrypted" if situation["is_encrypted"] else "",
        f"T {backlog['copy_time']:.2f} s",
        f"bound {situation['bound']:.1f} s",
    ]
    return ", ".join(filter(None, parts))


def describe_spread(report: Report) -> str:
    outcome, spread = report["outcome"], report["outcome"]["spread"]
    worst = spread["worst_node"]
    time, bound = spread["times"][worst], report["situation"]["slow"][worst]["bound"]
    parts = [
        f"{outcome['spread_time']:.1f} s",
        f"{outcome['share_of_bound']:.2f} of bound (n{worst}: {time:.1f} of {bound:.1f} s)",
        f"{outcome['copies']:.1f} copies (n{spread['busiest_node']})",
        f"{spread['offered_copies']:.1f} offered",
        "" if outcome["staleness"] is None else f"staleness {outcome['staleness']:.1f} s",
        f"{spread['unfinished']} unfinished" if spread["unfinished"] else "",
        "" if is_in_bound(report) else "MISSED",
    ]
    return ", ".join(filter(None, parts))


def print_kind(kind: str, metrics: list[str], pairs: list[Pair]) -> list[str]:
    """Prints a row of the table. Returns what has become worse."""
    sides = [old for old, _ in pairs], [new for _, new in pairs]
    fresh = [sum(map(is_in_bound, side)) for side in sides]
    row, found = f"{kind:28}{len(pairs):5}{f'{fresh[0]} > {fresh[1]}':>12}", []
    for metric in metrics:
        worse = sum(is_worse(metric, old, new) for old, new in pairs)
        better = sum(is_worse(metric, new, old) for old, new in pairs)
        figures = " > ".join(summary(metric, side) for side in sides)
        row += f"{figures:>14} {f'+{better} -{worse}':8}"
        # Any change moves single runs both ways. The excess must exceed one standard deviation.
        if worse - better > math.sqrt(worse + better):
            found.append(f"{kind}: {metric}")
    print(row.rstrip())
    return found


def judge_backlogs(pairs: list[Pair]) -> list[str]:
    """Returns the findings about backlogs without loss, whose bound is only an estimate."""
    found = []
    late = sum(new["outcome"]["share_of_bound"] > MAX_SHARE_OF_BOUND for _, new in pairs)
    if late:
        found.append(f"backlog: {late} above {MAX_SHARE_OF_BOUND} times the estimate")
    lost = sum(is_in_bound(old) and not is_in_bound(new) for old, new in pairs)
    gained = sum(is_in_bound(new) and not is_in_bound(old) for old, new in pairs)
    # Runs near the estimate cross it by chance. The excess must exceed two standard deviations.
    if lost - gained > 2 * math.sqrt(lost + gained):
        found.append(f"backlog: {lost} no longer meet the estimate, and {gained} newly do")
    return found


def print_family(family: str, pairs: list[Pair]) -> list[str]:
    """Prints the share of a family that is in bound. Returns the findings about its bounds."""
    before = 100 * sum(is_in_bound(old) for old, _ in pairs) / len(pairs)
    after = 100 * sum(is_in_bound(new) for _, new in pairs) / len(pairs)
    print(f"{family}: {before:.1f} % > {after:.1f} % in bound")
    if family == "backlog":
        return judge_backlogs(pairs)
    # The estimate for a backlog does not apply under loss.
    if after < MIN_PERCENT_IN_BOUND and family != "lossy-backlog":
        return [f"{family}: fewer than {MIN_PERCENT_IN_BOUND} % in bound"]
    return []


def main() -> int:
    # The program uses the API of 0.12.0.
    versions = list(releases())
    versions = versions[versions.index("0.12.0") :]
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("release", nargs="?", choices=versions, default=versions[-1], help="default: the latest")
    add("--candidate", choices=[TREE, *versions], default=TREE, help="default: the working tree")
    add("--seed", type=int, default=int(time.time()), help="the first seed; default: the time")
    add("--seeds", type=int, default=200, help="the number of seeds; default: 200")
    add("--family", choices=FAMILIES, help="default: all")
    add("--jobs", type=int, default=os.cpu_count() or 1, help="runs at a time; default: the cores")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("use --jobs of 1 or more")
    if not (0 <= options.seed < 2**63 and 1 <= options.seeds <= 100_000):
        parser.error("use a --seed from 0 to 2^63 - 1, and --seeds from 1 to 100000")
    families = [options.family] if options.family else FAMILIES
    names = [f"{it} {options.seed + at}" for it in families for at in range(options.seeds)]
    print(f"{options.release} > {options.candidate}: --seed {options.seed} --seeds {options.seeds}")
    sides = [measure(it, names, options.jobs) for it in (options.release, options.candidate)]
    pairs = list(zip(*sides))

    for old, new in pairs:
        if new["situation"]["backlog"]:
            print(f"{new['name']}: {describe_backlog(new['situation'])}")
            print(f"  {options.release:6} {describe_spread(old)}")
            print(f"  {options.candidate:6} {describe_spread(new)}")
            continue
        for metric in TOLERANCES:
            if is_worse(metric, old, new):
                change = f"{summary(metric, [old])} > {summary(metric, [new])}"
                print(f"{new['name']}: {metric} {change} ({'; '.join(reversed(new['kinds']))})")
        if not is_in_bound(new):
            share = new["outcome"]["share_of_bound"]
            print(
                f"{new['name']}: {share:.1f} times its bound ({'; '.join(reversed(new['kinds']))})"
            )
    print("\nMedians, or the sum of false verdicts; then the runs that are +better and -worse")
    worse = []
    for family in families:
        runs = [pair for pair in pairs if pair[0]["name"].startswith(family)]
        print()
        worse += print_family(family, runs)
        metrics = [it for it in TOLERANCES if any(r["outcome"][it] is not None for r, _ in runs)]
        print(f"{'':28} runs    in bound" + "".join(f"{it:>14}{'':9}" for it in metrics).rstrip())
        for kind in sorted({kind for old, _ in runs for kind in old["kinds"]}):
            found = print_kind(kind, metrics, [pair for pair in runs if kind in pair[0]["kinds"]])
            worse += [f"{family}, {it}" for it in found]
    print("\n  ".join(["\nFailed:", *worse]) if worse else "\nNo kind of situation is worse.")
    return 1 if worse else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, subprocess.SubprocessError) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)
