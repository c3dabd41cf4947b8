#!/usr/bin/env python3
"""Runs the simulations that the manual and the README cite, and writes their figures in place.

It replaces only numbers and plots, so review the diff for conclusions that no longer hold.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import mean, median
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "conformance/compare"))

import compare

BENCHMARKS = "docs/benchmarks.md"
METHODS = "BENCHMARKING.md"

CARGO_RUN = "cargo run --quiet --release -p gossip-conformance --features encryption --bin"
PEERS = "conformance/benches/peers/Cargo.toml"
# The option `--NAME` replaces a command with a built executable.
PROGRAMS = {
    "simulate": f"{CARGO_RUN} simulate --".split(),
    "attack": f"{CARGO_RUN} attack --".split(),
    "it": ["cargo", "test", "--quiet", "--workspace", "--all-features", "--test", "it", "--"],
    "peers": f"cargo run --quiet --release --manifest-path {PEERS}".split(),
}


class FigureError(Exception):
    """A figure has no value, or no place in its page."""


def run(program: str, arguments: str = "") -> str:
    return subprocess.check_output([*PROGRAMS[program], *arguments.split()], text=True)


def simulate(arguments: str) -> list[dict[str, Any]]:
    """Returns the report of each run. It lacks the results whose condition was never reached."""
    reports = map(json.loads, run("simulate", f"{arguments} --json").splitlines())
    return [{key: value for key, value in it.items() if value is not None} for it in reports]


def fill(page: str, template: str, *values: object) -> None:
    """Rewrites the one passage that equals a format string, apart from the numbers in its fields."""
    passage = template.format(*values)
    pattern = r"\d+(?:[.,]\d+)*".join(map(re.escape, re.split(r"\{[^}]*\}", template)))
    text, count = re.subn(pattern, lambda _: passage, Path(page).read_text("utf-8"))
    if count != 1:
        raise FigureError(f"{page} has {count} passages like this one: {passage}")
    Path(page).write_text(text, "utf-8")


def rows(text: str) -> list[list[str]]:
    """The cells of all Markdown tables."""
    return [row.split(" | ") for row in re.findall(r"\| (.*) \|$", text, re.MULTILINE)]


def book(part: str) -> list[list[str]]:
    """Draws the plots of a part, and returns the rows of its table, without the header."""
    return rows(run("simulate", f"book --only {part}"))[1:]


def fill_table(table: list[list[str]]) -> None:
    """Rewrites a table of the benchmarks whose first two columns identify its rows."""
    lines = [f"| {row[0]} | {row[1]} |" + " {} |" * len(row[2:]) for row in table]
    fill(BENCHMARKS, "\n".join(lines), *(cell for row in table for cell in row[2:]))


def spread() -> None:
    table = book("spread")
    fill_table(table)
    rounds = {row[0]: float(row[2]) for row in table if row[1] == "push-pull"}
    fill("docs/concepts.md", "{:.0f} for 10 nodes and {:.1f} for", rounds["10"], rounds["1000"])


def sizing() -> None:
    fill_table(book("sizing"))


def large_cluster() -> None:
    [it] = simulate("lifecycle --nodes 1000 --warm-up 20 --replace 50")
    row = partial(fill, BENCHMARKS)
    row("(sent per node) | {:.1f} s ({:.0f} kB)", it["agreed_s"], it["join_bytes_per_node"] / 1e3)
    row("| A crash is known to all | {:.1f} s", it["detect_last_s"])
    row("sent per node | {:.1f} kB/s", it["replace_bytes_per_node_per_s"] / 1e3)
    row("the last replacement | {:.1f} s", it["replace_agreed_s"])
    row("without attributes | {:.0f} bytes", it["heap_bytes_per_member"])
    row("| False down events | {} |", it["wrong_down"])


def detection() -> None:
    for command in [
        "crash --nodes 10 --runs 300",
        "crash --runs 30",
        "crash --kill-fraction 0.1 --runs 30",
        "crash --kill-fraction 0.5 --runs 10",
    ]:
        worst = max(it["detect_last_s"] for it in simulate(command))
        fill(BENCHMARKS, "| {:.1f} s | " + f"`{command}`", worst)
    for flags in ["--split 1 --runs 5", "--runs 3 --seconds 60"]:
        runs = simulate(f"partition {flags}")
        times = [max(it[key] for it in runs) for key in ("settled_s", "heal_s")]
        fill(BENCHMARKS, "| {:.1f} s | {:.1f} s | " + f"`{flags}`", *times)
    runs = simulate("loss --sick 1 --loss 0.9 --seconds 40 --runs 10")
    downs = [it["down_by_sick"] for it in runs]
    fill(BENCHMARKS, "emits {:.0f} about them per run, and {} at worst", mean(downs), max(downs))
    fill(BENCHMARKS, "Recovery takes up to {:.1f} s", max(it["all_up_after_s"] for it in runs))
    if any(it["down_among_healthy"] for it in runs):
        raise FigureError(f"healthy members marked each other down, which {BENCHMARKS} denies")


def replication() -> None:
    def fill_rows(command: str, losses: list[int], cells: str, scales: dict[str, float]) -> None:
        lines = [f"| 0 | {cells} | `{command}` |", *(f"| | {it} % | {cells} | |" for it in losses)]
        runs = [simulate(f"{command} --loss {it / 100}")[0] for it in [0, *losses]]
        values = [it[key] * scale for it in runs for key, scale in scales.items()]
        fill(BENCHMARKS, "\n".join(lines), *values)

    cells = "{:.0f} ms | {:.0f} ms | {:.1f}"
    scales = {"late_p50_s": 1e3, "late_p99_s": 1e3, "bytes_per_written_byte_and_node": 1}
    fill_rows("load --nodes 50 --rate 100", [10, 30], cells, scales)
    scales = {"large_p50_s": 1, "sent_mean": 1}
    fill_rows("large-value --nodes 50 --warm-up 8", [10], "{:.1f} s | | {:.1f}", scales)
    # A broadcast has 100 bytes.
    scales = {"all_p50_s": 1e3, "all_p99_s": 1e3, "bytes_per_delivery": 1 / 100}
    fill_rows("broadcasts --nodes 30 --seconds 5", [10], cells, scales)


def backlog() -> None:
    for cause in ["import", "outage", "newcomers"]:
        [it] = simulate(f"backlog --nodes 21 --cause {cause}")
        fill(BENCHMARKS, f"| `{cause}` " + "| {:.1f} s | {:.1f}", it["all_s"], it["copies_holder"])


def datacenters() -> None:
    [it] = simulate("datacenters --nodes 100")
    fill(BENCHMARKS, "exchange {:.1f} times less", it["rest_ratio"])
    fill(BENCHMARKS, "and {:.0f} times less for writes", it["write_ratio"])


def coordinates() -> None:
    [it] = simulate("coordinates --seconds 300")
    errors = [100 * it[f"error_{key}"] for key in ("p50", "p90", "within_p50", "across_p50")]
    fill(METHODS, "is {:.1f} % (p90: {:.0f} %): {:.0f} % within a datacenter, and {:.1f}", *errors)
    fill(METHODS, "at most 15 % after {:.0f} s", it["converged_s"])
    fill(METHODS, "cost each node {:.0f} kB", it["startup_extra_bytes_per_node"] / 1e3)
    fill(METHODS, "and then {:.0f} B/s", it["extra_bytes_per_node_per_s"])


def draw(family: str) -> list[compare.Report]:
    """Runs the situations of a family whose seeds the benchmarks name."""
    command = rf"--family {family} --seed (\d+) --seeds (\d+)"
    if not (found := re.search(command, Path(BENCHMARKS).read_text("utf-8"))):
        raise FigureError(f"{BENCHMARKS} has no command like {command}")
    names = [f"{family} {int(found[1]) + at}" for at in range(int(found[2]))]
    return compare.measure(compare.TREE, names, os.cpu_count() or 1)


def drawn_backlogs() -> None:
    fill(BENCHMARKS, ", {} met that bound", sum(map(compare.is_in_bound, draw("backlog"))))


def staleness() -> None:
    reports = draw("link")
    for label, is_overload in [("times the link's rate", False), ("transfers to the bound", True)]:
        runs = [it for it in reports if (it["situation"]["load"] > 1) == is_overload]
        in_bound = sum(map(compare.is_in_bound, runs))
        copies = median(it["outcome"]["copies"] for it in runs)
        fill(BENCHMARKS, label + " | {} of {} | {:.1f}", in_bound, len(runs), copies)


def presets() -> None:
    table = rows(run("it", "pause_tolerance --ignored --nocapture"))
    if not table:
        raise FigureError("the test pause_tolerance has printed no table")
    for title, *cells in table:
        times = re.findall(r"[\d.]+", " ".join(cells))
        fill("docs/operations/tuning.md", f"| {title} " + "| {} s | {}–{} s | {} s", *times)


def peers() -> None:
    table = {label: cells for label, *cells in rows(run("peers"))}
    join = table["joining: kB that a node sends"]
    packets = table["idle: datagrams sent per node per second"]
    write = table["a write: seconds until all nodes have it"]
    crash = table["a crash: seconds until all nodes know"]
    for label, cells in {
        "sees all (s)": table["joining: seconds until each sees all"],
        "sent per node (kB)": join,
        "headers (B/s)": table["idle: bytes sent per node per second"],
        "datagrams per node and second": packets,
        "(µs/s, measured)": table["idle: µs of CPU time per node per second"],
        "reach all nodes (s)": write,
        "all nodes know (s)": crash,
        "Largest datagram (bytes)": table["the longest datagram, in bytes"],
        "Heap per node (kB)": table["memory of a node, in kB"],
    }.items():
        fill(BENCHMARKS, label + " | {}" * 3, *cells)
    downs = [table[f"{it} % loss for a minute: verdicts against live nodes"] for it in (10, 30)]
    writes = [table[f"{it} % loss: of 10 writes, at all nodes within 6 s"] for it in (10, 30)]
    for label, by_loss in [("in a minute", downs), ("within 6 s", writes)]:
        cells = [cell for pair in zip(*by_loss) for cell in pair]
        fill(BENCHMARKS, f"{label} at 10 % / 30 % loss" + " | {} / {}" * 3, *cells)
    row = partial(fill, "README.md")
    row("A write reaches all" + " | {:,.0f} ms" * 3, *(1e3 * float(it) for it in write))
    row("A crash is known to all" + " | {} s" * 3, *crash)
    row("at 30 % loss" + " | {}" * 3, *downs[1])
    row("per node and second" + " | {}" * 3, *packets)
    row("to join" + " | {} kB" * 3, *join)


PARTS: dict[str, Callable[[], object]] = {
    "phi": partial(book, "phi"),
    "spread": spread,
    "loss": partial(book, "loss"),
    "sizing": sizing,
    "large-cluster": large_cluster,
    "detection": detection,
    "replication": replication,
    "backlog": backlog,
    "backlog-plot": partial(book, "backlog"),
    "datacenters": datacenters,
    "coordinates": coordinates,
    "amplification": partial(run, "attack", "--write SECURITY-ANALYSIS.md"),
    "drawn-backlogs": drawn_backlogs,
    "staleness": staleness,
    "presets": presets,
    "peers": peers,
}


def cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", help=f"any of {', '.join(PARTS)} (default: all)")
    for name, command in PROGRAMS.items():
        add(f"--{name}", metavar="PATH", help=f"run this in place of `{' '.join(command)}`")
    given = parser.parse_intermixed_args()
    if unknown := set(given.parts) - set(PARTS):
        parser.error(f"unknown part {unknown.pop()}: use {', '.join(PARTS)}")
    for name in PROGRAMS:
        if path := getattr(given, name):
            PROGRAMS[name] = [os.path.abspath(path)]
    os.chdir(compare.ROOT)
    os.environ.pop("GOSSIP_SEED_OFFSET", None)
    status = 0
    for part in given.parts or PARTS:
        before = cpu_seconds()
        try:
            PARTS[part]()
            print(f"{part}: {cpu_seconds() - before:.0f} s of CPU time", flush=True)
        except (FigureError, KeyError, OSError, subprocess.SubprocessError) as error:
            cause = f"no result {error}" if isinstance(error, KeyError) else error
            print(f"error: {part}: {cause}", file=sys.stderr)
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
