"""Reads a history, and fails unless the current branch has each commit whose command has succeeded."""

import json
import subprocess
import sys

subjects = subprocess.check_output(["git", "log", "--format=%s"], text=True).split()

for entry in map(json.loads, sys.stdin):
    if entry["op"] == "commit" and "ok" in entry and str(entry["item"]) not in subjects:
        sys.exit(f"commit {entry['item']} has succeeded, but the branch has {subjects}")
