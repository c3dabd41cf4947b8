#!/usr/bin/env python3
"""Measures how many watchers and pooled clients an agent serves, and what stalled watchers cost.

Each row starts the given binary with its default settings. Needs Linux.
"""

import argparse
import json
import random
import select
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPException, HTTPResponse

from agent_bench.agent import TIMEOUT_S, Agent, Client, running

REQUESTS_PER_CLIENT = 20
STATE_KEYS = 70
VALUE_BYTES = 100_000


def follow(agent: Agent, target: str) -> list[HTTPResponse]:
    """The stream, unless it is refused."""
    response = Client(agent).get(target)
    return [response] if response.status == 200 else []


def watchers(agent: Agent, clients: int) -> str:
    streams = [it for _ in range(clients) for it in follow(agent, "/v1/events?kind=map_changed")]
    Client(agent).post("/v1/put", {"key": "k", "value": "v"})
    served = sum(json.loads(stream.readline())["key"] == "k" for stream in streams)
    export = Client(agent).get("/v1/export").status
    return f"{served} of {clients} got a write, and an export got status {export}"


def pooled(agent: Agent, clients: int) -> str:
    def failures(seed: int) -> int:
        pauses, failed = random.Random(seed), 0
        with closing(Client(agent)) as client:
            for _ in range(REQUESTS_PER_CLIENT):
                time.sleep(pauses.uniform(0.1, 0.9))
                try:
                    client.post("/v1/add", {"key": "hits", "by": 1})
                except (OSError, HTTPException):
                    failed += 1
                    client.close()
        return failed

    with ThreadPoolExecutor(clients) as pool:
        failed = sum(pool.map(failures, range(clients)))
    return f"{failed} of {clients * REQUESTS_PER_CLIENT} requests failed"


def is_complete(stream: HTTPResponse) -> bool:
    try:
        return len(json.loads(stream.readline())["entries"]) >= STATE_KEYS
    except (HTTPException, ValueError):
        return False


def stalled(agent: Agent, clients: int) -> str:
    def put(key: str, value: bytes) -> None:
        operation = {"operation": "put", "key": key, "value": {"hex": value.hex()}}
        writer.post("/v1/update_state", {"operations": [operation]})

    writer, values, streams = Client(agent), random.Random(0), []
    for number in range(STATE_KEYS):
        put(f"filter/{number}", values.randbytes(VALUE_BYTES))
    before = agent.memory_mib("VmRSS")
    for _ in range(clients):
        # No two watchers get the same snapshot.
        put("load", values.randbytes(8))
        for stream in follow(agent, "/v1/watch_state?keep_alive=0s"):
            output = select.poll()
            output.register(stream, select.POLLIN)
            if not output.poll(TIMEOUT_S * 1000):
                raise TimeoutError("a watch sent no snapshot")
            streams.append(stream)
    extra = agent.memory_mib("VmHWM") - before
    complete = sum(map(is_complete, streams))
    return f"{extra:.0f} MiB more for {len(streams)}, of which {complete} then read their snapshot"


def main() -> None:
    rows = {"watchers": watchers, "pooled": pooled, "stalled": stalled}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the gossip executable")
    parser.add_argument("--clients", type=int, default=256)
    parser.add_argument("--only", choices=rows)
    options = parser.parse_args()
    for name, measure in rows.items():
        if options.only in (None, name):
            with running(options.binary) as agent:
                print(f"{name}: {measure(agent, options.clients)}", flush=True)


if __name__ == "__main__":
    main()
