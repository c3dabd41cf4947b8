"""Workloads on the map. Each takes a binary and a multiple of its usual size."""

import json
import random
import statistics
import subprocess
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, suppress
from http.client import HTTPException
from itertools import count, islice

from .agent import TIMEOUT_S, Agent, Client, UnavailableError, running

Figures = dict[str, float]

BATCH_KEYS = 500
LIVE_KEYS = 1000
POOL_SIZE = 12
STORE_BYTES = 16 << 20
EXPIRY_MS = 4_000_000_000_000
# Longer than a store delays a commit.
SETTLE_S = 2


def start(
    binary: str, seed: Agent | None = None, stored: bool = False
) -> AbstractContextManager[Agent]:
    return running(binary, "--watch-map=none/", "--log-level=error", seed=seed, stored=stored)


def peak(agent: Agent) -> float:
    return agent.memory_mib("VmHWM")


def key(number: int) -> str:
    return f"key/{number:08}"


def short_key(number: int) -> str:
    return "".join(chr(48 + (number >> shift & 63)) for shift in (18, 12, 6, 0))


def value(size: int) -> str:
    return random.randbytes(size // 2).hex()


def write(client: Client, operations: Iterable[object]) -> None:
    rest = iter(operations)
    while batch := list(islice(rest, BATCH_KEYS)):
        client.post("/v1/batch", {"operations": batch})


def fill(client: Client, keys: int, size: int) -> None:
    write(client, (["put", key(number), value(size)] for number in range(keys)))


def replicate(client: Client) -> None:
    client.post("/v1/wait_replicated", {"peers": 1, "timeout_s": 60})


def commit(agent: Agent) -> None:
    """Waits until everything that the agent holds is on the disk, if it has a store."""
    with closing(Client(agent)) as client:
        # A write is acknowledged once everything before it is on the disk.
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with suppress(UnavailableError):
                client.post("/v1/put", {"key": short_key(0), "value": ""})
                return
            time.sleep(0.1)
    raise TimeoutError("the agent did not store the map")


def join(binary: str, seed: Agent, stored: bool) -> Figures:
    with start(binary, seed, stored) as agent:
        commit(agent)
        who = "newcomer with a store" if stored else "newcomer"
        return {
            f"{who}: peak MiB": peak(agent),
            f"{who}: final MiB": agent.memory_mib("VmRSS"),
            f"{who}: CPU s": agent.cpu_s(),
        }


def idle(binary: str, _scale: int) -> Figures:
    """An agent with one peer and no data."""
    with start(binary) as agent, start(binary, agent):
        time.sleep(SETTLE_S)
        return {"MiB": agent.memory_mib("VmRSS"), "anonymous MiB": agent.memory_mib("RssAnon")}


def after_churn(binary: str, agent: Agent) -> Figures:
    written = agent.cpu_s()
    Client(agent).get("/v1/map?prefix=key/").read()
    figures = {"peak MiB": peak(agent), "CPU s": written}
    figures["listing: CPU ms"] = (agent.cpu_s() - written) * 1e3
    return figures | join(binary, agent, stored=True)


def deletes(binary: str, scale: int) -> Figures:
    """200,000 keys are written and deleted, while 1,000 are live."""
    with start(binary) as agent, closing(Client(agent)) as client:
        fill(client, LIVE_KEYS, 8)
        pairs = (
            (["put", key(number + LIVE_KEYS), "running"], ["delete", key(number)])
            for number in range(200_000 * scale)
        )
        write(client, (operation for pair in pairs for operation in pair))
        return after_churn(binary, agent)


def expiries(binary: str, scale: int) -> Figures:
    """200,000 keys are written with a TTL of a second."""
    with start(binary) as agent, closing(Client(agent)) as client:
        put = {"operation": "put", "value": "running", "ttl_s": 1}
        write(client, (put | {"key": key(number)} for number in range(200_000 * scale)))
        time.sleep(SETTLE_S)
        return after_churn(binary, agent)


def batches(binary: str, scale: int) -> Figures:
    """Batches of several sizes reach a peer, beside 50,000 keys."""
    with start(binary) as agent, start(binary, agent) as peer, closing(Client(agent)) as client:

        def cost_ms(keys: int) -> float:
            before = agent.cpu_s() + peer.cpu_s()
            fill(client, keys, 100)
            time.sleep(0.1)
            replicate(client)
            return (agent.cpu_s() + peer.cpu_s() - before) * 1e3

        fill(client, 50_000 * scale, 20)
        replicate(client)
        return {
            f"{keys} keys: CPU ms": statistics.median(cost_ms(keys) for _ in range(11))
            for keys in (10, 30, 50, 500)
        }


def rewrites(binary: str, scale: int) -> Figures:
    """5,000 values of 1 kB are written through each of 12 connections in turn."""
    with start(binary) as agent:
        pool, peaks = [Client(agent) for _ in range(POOL_SIZE)], []
        for turn, writer in enumerate(pool):
            for client in pool:
                client.get("/v1/status").read()
            fill(writer, 5000 * scale, 1000)
            # A value that stays keeps an allocator from trimming the heap of this thread.
            writer.post("/v1/put", {"key": f"done/{turn}", "value": value(1000)})
            peaks.append(peak(agent))
        return {"first MiB": peaks[0], "peak MiB": peaks[-1], "CPU s": agent.cpu_s()}


def requests(binary: str, scale: int) -> Figures:
    """12 concurrent clients each put and get 200 keys."""
    with start(binary) as agent, ThreadPoolExecutor(POOL_SIZE) as pool:
        keys, before = 200 * scale, agent.cpu_s()

        def work(client: Client) -> None:
            for number in range(keys):
                client.post("/v1/put", {"key": key(number), "value": value(100)})
                client.get(f"/v1/map/{key(number)}").read()

        list(pool.map(work, [Client(agent) for _ in range(POOL_SIZE)]))
        return {"CPU µs each": (agent.cpu_s() - before) * 1e6 / (2 * keys * POOL_SIZE)}


def newcomer(binary: str, scale: int) -> Figures:
    """Agents join 48,000 values of 100 bytes."""
    with start(binary) as agent, closing(Client(agent)) as client:
        fill(client, 48_000 * scale, 100)
        figures = {"writer: peak MiB": peak(agent), "writer: CPU s": agent.cpu_s()}
        return figures | join(binary, agent, stored=False) | join(binary, agent, stored=True)


def disk(binary: str, scale: int) -> Figures:
    """Two agents with stores take 20 writes a second, scattered over 5,000 keys of 100 bytes."""
    with start(binary, stored=True) as agent, start(binary, agent, stored=True) as peer:
        client, keys, rate = Client(agent), 5000, 20 * scale
        fill(client, keys, 100)
        replicate(client)
        time.sleep(SETTLE_S)
        sides = {"writer": agent, "replica": peer}
        before = {name: side.written_bytes() for name, side in sides.items()}
        updates, started = 8 * rate, time.monotonic()
        for number in range(updates):
            time.sleep(max(0, started + number / rate - time.monotonic()))
            client.post("/v1/put", {"key": key(random.randrange(keys)), "value": value(100)})
        time.sleep(SETTLE_S)
        return {
            f"{name}: kB per write": (side.written_bytes() - before[name]) / updates / 1e3
            for name, side in sides.items()
        }


def load(binary: str, agent: Agent, entries: Iterable[object]) -> None:
    lines = "".join(f"{json.dumps(entry)}\n" for entry in entries)
    command = [binary, "import", "-", f"--socket={agent.socket}", f"--timeout={TIMEOUT_S}s"]
    subprocess.run(command, input=lines, text=True, check=True, stdout=subprocess.DEVNULL)


def store_sizes(binary: str, size: int) -> Figures:
    with start(binary, stored=True) as agent:

        def measure() -> float:
            # Compaction follows a commit, and precedes the next one.
            commit(agent)
            return agent.store_mib()

        def rewrite(letter: str) -> None:
            numbers = range(STORE_BYTES // size)
            load(binary, agent, ({"key": f"key/{n:012}", "value": letter * size} for n in numbers))

        rewrite("a")
        figures = {f"{size} B, imported: MiB": measure()}
        for letter in "bcd":
            rewrite(letter)
        figures[f"{size} B, overwritten: MiB"] = measure()
        delete = [binary, "delete", "--all", f"--socket={agent.socket}", f"--timeout={TIMEOUT_S}s"]
        subprocess.run(delete, check=True, stdout=subprocess.DEVNULL)
        return figures | {f"{size} B, deleted: MiB": measure()}


def store(binary: str, _scale: int) -> Figures:
    """16 MiB of values of several sizes are stored, overwritten three times and deleted."""
    sizes = (100, 1000, 10_000, 1 << 20)
    return dict(figure for size in sizes for figure in store_sizes(binary, size).items())


def mixed_entry(number: int) -> dict[str, object]:
    """Mostly text, and a tenth each of counters, binary values, set elements and TTLs."""
    kinds: dict[int, dict[str, object]] = {
        1: {"counter": number},
        2: {"value": {"hex": f"ff{number:032x}"}},
        3: {"value": "", "policy": "merge"},
        4: {"value": "v", "expires_ms": EXPIRY_MS},
    }
    return {"key": key(number)} | kinds.get(number % 10, {"value": f"{number:064}"})


def check_copy(binary: str, copy: Agent, keys: int) -> None:
    exported = subprocess.check_output([binary, "export", f"--socket={copy.socket}"])
    for number, line in zip(range(keys), exported.splitlines(), strict=True):
        entry = json.loads(line)
        # A counter's receipts name the processes that have written it.
        entry.pop("receipts", None)
        # An expiry time can move by the few milliseconds that its write takes.
        if abs(entry.get("expires_ms", 0) - EXPIRY_MS) < 1000:
            entry["expires_ms"] = EXPIRY_MS
        if entry != mixed_entry(number):
            raise ValueError(f"the copy has {entry} instead of {mixed_entry(number)}")


def transfer(binary: str, scale: int) -> Figures:
    """gossip export is piped into gossip import, with 50,000 keys. The copy must be equal."""
    with start(binary) as source, start(binary) as copy:
        keys, import_mib = 50_000 * scale, 0.0
        load(binary, source, map(mixed_entry, range(keys)))
        began, before = time.monotonic(), source.cpu_s() + copy.cpu_s()
        export = [binary, "export", f"--socket={source.socket}"]
        command = [binary, "import", "-", f"--socket={copy.socket}"]
        with subprocess.Popen(export, stdout=subprocess.PIPE) as exporter:
            importer = subprocess.Popen(command, stdin=exporter.stdout, stdout=subprocess.DEVNULL)
            while importer.poll() is None:
                # A process that has just ended reports no memory.
                with suppress(IndexError):
                    import_mib = peak(Agent(importer.pid, copy.socket))
                time.sleep(0.05)
        if importer.returncode:
            raise subprocess.CalledProcessError(importer.returncode, command)
        figures = {
            "s": time.monotonic() - began,
            "agents: CPU µs per key": (source.cpu_s() + copy.cpu_s() - before) * 1e6 / keys,
            "copy: peak MiB": peak(copy),
            "import: peak MiB": import_mib,
        }
        check_copy(binary, copy, keys)
        return figures


def ls(binary: str, scale: int) -> Figures:
    """gossip ls lists 50,000 values of 100 bytes."""
    with start(binary) as agent, closing(Client(agent)) as client:
        keys = 50_000 * scale
        fill(client, keys, 100)
        command = [binary, "ls", f"--socket={agent.socket}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            assert process.stdout
            # The remaining lines exceed the pipe's capacity, so the process is still there.
            next(islice(process.stdout, keys - 1000, None))
            lister = Agent(process.pid, agent.socket)
            return {"peak MiB": peak(lister), "CPU s": lister.cpu_s()}


def full(binary: str, _scale: int) -> Figures:
    """The worst case: four-byte keys with empty values fill the default max_map."""
    with start(binary) as agent, closing(Client(agent)) as client:
        numbers = count()
        try:
            write(client, (["put", short_key(number), ""] for number in numbers))
        except HTTPException as error:
            if "max_map" not in str(error):
                raise
        figures = {"thousand keys": next(numbers) / 1e3, "peak MiB": peak(agent)}
        return figures | join(binary, agent, stored=True)


ROWS: dict[str, Callable[[str, int], Figures]] = {
    row.__name__: row
    for row in (
        idle,
        deletes,
        expiries,
        batches,
        rewrites,
        requests,
        newcomer,
        disk,
        store,
        transfer,
        ls,
        full,
    )
}
UNSCALED = ("idle", "store", "full")
