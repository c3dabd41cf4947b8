#!/usr/bin/env python3
"""Mirrors a prefix of the shared map into a JSON file.

gossip agent --name a --state state --http 127.0.0.1:7980 --http-token-file token &
python3 mirror.py 'http://127.0.0.1:7980/v1/watch_map?prefix=config/' config.json token

An agent with --dev needs no token.
"""

import json
import shutil
import sys
import time
from http.client import HTTPException
from pathlib import Path
from threading import Event, Lock, Thread
from urllib.request import Request, urlopen

url, file, draft = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[2] + ".new")
keys: dict[str, object] = {}
lock, changed = Lock(), Event()


def request() -> Request:
    """Reads the token for each connection, because it may have been replaced."""
    if len(sys.argv) < 4:
        return Request(url)
    token = Path(sys.argv[3]).read_text().strip()
    return Request(url, headers={"Authorization": f"Bearer {token}"})


def follow() -> None:
    pending: dict[str, object] = {}
    for line in map(json.loads, urlopen(request(), timeout=60)):
        if line["change"] == "snapshot":
            pending = dict.fromkeys(keys)
        pending.update((entry["key"], entry["value"]) for entry in line["entries"])
        if line["complete"]:
            with lock:
                keys.update(pending)
                for key in (key for key, value in pending.items() if value is None):
                    del keys[key]
            pending = {}
            changed.set()


def publish() -> None:
    while changed.wait():
        with lock:
            changed.clear()
            newest = dict(keys)
        try:
            draft.unlink(missing_ok=True)
            with draft.open("w") as out:
                if file.exists():
                    shutil.copymode(file, draft)
                    if file.stat().st_gid != draft.stat().st_gid:
                        shutil.chown(draft, group=file.stat().st_gid)
                out.write(json.dumps(newest))
            draft.replace(file)
        except OSError as error:
            print(error, file=sys.stderr)
            changed.set()
            time.sleep(1)
        time.sleep(0.1)


Thread(target=publish, daemon=True).start()
while True:
    try:
        follow()
    except (OSError, HTTPException, ValueError) as error:
        print(error, file=sys.stderr)
    time.sleep(1)
