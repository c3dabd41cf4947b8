#!/usr/bin/env python3
"""Mirrors a prefix of the shared map into a JSON file.

gossip agent --name a --http 127.0.0.1:7980 &
python3 mirror.py 'http://127.0.0.1:7980/v1/watch_map?prefix=config/' config.json
"""

import json
import sys
import time
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

url, file, draft = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[2] + ".new")
keys: dict[str, object] = {}
while True:
    try:
        for line in map(json.loads, urlopen(url, timeout=60)):
            if line["change"] == "snapshot":
                keys = {}
            keys.update((entry["key"], entry["value"]) for entry in line["entries"])
            if line["complete"]:
                keys = {key: value for key, value in keys.items() if value is not None}
                draft.write_text(json.dumps(keys))
                draft.replace(file)
    except (OSError, HTTPException, ValueError) as error:
        print(error, file=sys.stderr)
    time.sleep(1)
