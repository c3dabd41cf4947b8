"""Workloads on the map. Each takes a binary and a multiple of its usual size."""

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


def join(binary: str, seed: Agent, stored: bool) -> Figures:
    with start(binary, seed, stored) as agent, closing(Client(agent)) as client:
        # A write is acknowledged once everything before it is on the disk.
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with suppress(UnavailableError):
                client.post("/v1/put", {"key": short_key(0), "value": ""})
                who = "newcomer with a store" if stored else "newcomer"
                return {
                    f"{who}: peak MiB": peak(agent),
                    f"{who}: final MiB": agent.memory_mib("VmRSS"),
                    f"{who}: CPU s": agent.cpu_s(),
                }
            time.sleep(0.1)
    raise TimeoutError("the newcomer did not store the map")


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
    for row in (idle, deletes, expiries, batches, rewrites, requests, newcomer, disk, ls, full)
}
UNSCALED = ("idle", "full")
