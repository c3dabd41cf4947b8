"""Mirrors config/ from a filtered event stream: resumes it, and reads again after a marker."""

import json
import sys
import time
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

agent, file = sys.argv[1], Path(sys.argv[2])
keys: dict[str, object] = {}
after, process = 0, ""
while True:
    try:
        stream = urlopen(f"{agent}/v1/events?kind=map_changed&after={after}&process={process}")
        for event in map(json.loads, stream):
            if is_gap := event["event"] != "map_changed" or after == 0:
                records = map(json.loads, urlopen(f"{agent}/v1/export?prefix=config/"))
                keys = {record["key"]: record["value"] for record in records if "key" in record}
            after, process = event.get("seq", after), stream.headers["Gossip-Process"]
            if event.get("key", "").startswith("config/"):
                keys[event["key"]] = event["new"]
            elif not is_gap:
                continue
            file.write_text(json.dumps({k: v for k, v in keys.items() if v is not None}))
    except (OSError, HTTPException, ValueError):
        pass
    time.sleep(0.2)
