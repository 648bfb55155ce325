"""Reads a history of transactions, and fails if a final read lacks a committed append.

Snapshot isolation allows a stale read, so its checker alone may miss a lost append.
"""

import json
import sys
from collections import defaultdict

committed: defaultdict[int, set[int]] = defaultdict(set)

for entry in map(json.loads, sys.stdin):
    if "ok" not in entry:
        continue

    for access in entry["accesses"]:
        if access["op"] == "append":
            committed[access["key"]].add(access["value"])

    if entry["final"]:
        keys = [access["key"] for access in entry["accesses"] if access["op"] == "read"]
        lists = [items for items in entry["ok"] if items is not None]
        for key, items in zip(keys, lists, strict=True):
            if lost := committed[key] - set(items):
                sys.exit(f"key {key} has lost {sorted(lost)}")
