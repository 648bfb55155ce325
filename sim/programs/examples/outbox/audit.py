"""Reads a history on the mail service's node, and fails unless each confirmed order has its mail."""

import json
import os
import sys

for entry in map(json.loads, sys.stdin):
    if "ok" in entry and not os.path.exists(f"mail-{entry['id']}"):
        sys.exit(f"order {entry['id']} was confirmed, but has no mail")
