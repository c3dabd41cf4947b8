#!/usr/bin/env python3
"""Publishes a service's address as member state, and prints the addresses of all its peers.

gossip agent --name a --dev --socket /tmp/a.sock &
python3 sidecar.py /tmp/a.sock 10.0.0.1:8080
"""

import json
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any

KEY = "service/address"
TTL_S = 10
RENEW_S = 2
RECONNECT_S = 0.5


def request(path: str, target: str, body: object = None) -> Iterator[Any]:
    """Yields the JSON lines of a response from the control socket at `path`."""
    with closing(HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(path)
        connection.request("POST" if body else "GET", target, json.dumps(body) if body else None)
        with connection.getresponse() as response:
            if response.status != 200:
                raise HTTPException(response.read().decode())
            yield from map(json.loads, response)


def publish(path: str, address: str) -> None:
    """Renews the key, so it expires if this process dies, and returns if the agent restarts."""
    put = {"operation": "put", "key": KEY, "value": address, "ttl_s": TTL_S}
    while True:
        try:
            list(request(path, "/v1/update_state", {"operations": [put]}))
        except (OSError, HTTPException, ValueError) as error:
            print(f"cannot publish: {error}", file=sys.stderr)
        time.sleep(RENEW_S)


def follow(path: str) -> Iterator[dict[str, str]]:
    """Yields the address of each live peer by name, once the list is complete and on updates."""
    owners: dict[str, tuple[Any, dict[str, str]]] = {}
    synced = False
    for line in request(path, f"/v1/watch_state?marker&prefix={KEY}"):
        if line["change"] == "synced":
            synced = True
        else:
            _, keys = owners.pop(line["owner"]["id"], (None, {}))
            if line["change"] != "changes":
                keys = {}
            keys.update((entry["key"], entry["value"]) for entry in line["entries"])
            if keys := {key: value for key, value in keys.items() if value is not None}:
                owners[line["owner"]["id"]] = (line["owner"], keys)
        if synced:
            yield {
                owner["name"]: keys[KEY]
                for owner, keys in owners.values()
                if KEY in keys and owner["status"] in ("up", "suspect")
            }


def main(path: str, address: str) -> None:
    threading.Thread(target=publish, args=(path, address), daemon=True).start()
    peers = None
    while True:
        try:
            for latest in follow(path):
                if latest != peers:
                    peers = latest
                    print(json.dumps(peers, sort_keys=True), flush=True)
        except (OSError, HTTPException, ValueError) as error:
            print(f"cannot watch: {error}", file=sys.stderr)
        # The last list stays in use until the next watch has a complete one.
        time.sleep(RECONNECT_S)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: sidecar.py SOCKET ADDRESS")
    main(sys.argv[1], sys.argv[2])
