"""Two threads each save a setting, override it and restore it. The setting stays overridden only if the second thread
saves it during the first one's override, and restores it last."""

import os
import sys
import threading

FIXED = "FIXED" in os.environ

lock = threading.Lock()
settings = {"level": "info"}
reports: list[str] = []


def probe(host: str) -> None:  # race
    reports.append(f"{host} is up")  # race


def probe_quietly(host: str) -> None:
    saved = settings["level"]  # race
    settings["level"] = "error"  # race
    probe(host)  # race
    settings["level"] = saved  # race


def check(host: str) -> None:
    if FIXED:
        with lock:
            probe_quietly(host)
    else:
        probe_quietly(host)


threads = [threading.Thread(target=check, args=[host]) for host in ("primary", "replica")]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()

if settings["level"] != "info":
    sys.exit("RACE: the override has outlived both threads")
