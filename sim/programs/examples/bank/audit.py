"""Reads a history, and fails unless the total is constant and each transfer counts once."""

import json
import sys

history = [json.loads(line) for line in sys.stdin]
ledgers = [entry["ok"] for entry in history if entry["op"] == "ledger" and "ok" in entry]

for ledger in ledgers:
    if ledger["total"] != 1000:
        sys.exit(f"the total is {ledger['total']}")

# The last ledger is the final read. A transfer whose outcome is unknown may be missing from it.
for entry in history:
    if entry["op"] == "transfer":
        count = ledgers[-1]["transfers"].count(entry["id"])
        allowed = [1] if "ok" in entry else [0] if "failed" in entry else [0, 1]
        if count not in allowed:
            sys.exit(f"transfer {entry['id']} is in the ledger {count} times")
