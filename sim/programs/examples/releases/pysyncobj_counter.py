"""A PySyncObj counter behind RESP. Reads go through the log too. Usage: pysyncobj_counter.py HOST HOST,...

Unlike the benchmark's counter, this one takes an operator's commands, and by default leaves the library as it is.
The variable FSYNC lists the missing fsyncs to add: `journal`, `term` or both.
"""

import os
import queue
import socket
import sys
import threading
from collections.abc import Callable

# The library has no types.
from pysyncobj import SyncObj, SyncObjConf, SyncObjException, journal, replicated  # type: ignore

CLIENT_PORT = 8000
PEER_PORT = 4321
TIMEOUT_SECONDS = 0.9
TICK_SECONDS = 0.05
AMOUNTS = {b"read": 0, b"increment": 1}
STATES = ("follower", "candidate", "leader")

# `transferLeadership` takes no lock, so the thread that ticks runs the actions.
pending_actions: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()


class DurableFile(journal.ResizableFile):  # type: ignore
    def write(self, offset: int, values: bytes) -> None:
        super().write(offset, values)
        self.flush()


class DurableJournal(journal.FileJournal):  # type: ignore
    def setCurrentTerm(self, term: int, vote: str | None) -> None:
        super().setCurrentTerm(term, vote)
        os.sync()


class Counter(SyncObj):  # type: ignore
    def __init__(self, host: str, hosts: list[str]) -> None:
        config = SyncObjConf(journalFile="journal", fullDumpFile="dump", onStateChanged=self.log_state, autoTick=False)
        super().__init__(f"{host}:{PEER_PORT}", [f"{peer}:{PEER_PORT}" for peer in hosts if peer != host], config)
        self.value = 0

    def log_state(self, _old: int, new: int) -> None:
        print(f"{STATES[new]} in term {self.raftCurrentTerm}", flush=True)

    @replicated  # type: ignore
    def add(self, amount: int) -> int:
        self.value += amount
        return self.value


def execute(counter: Counter, amount: int) -> str:
    try:
        # A call succeeds with None if the library takes another entry for it. Only a number can be checked.
        return f":{counter.add(amount, sync=True, timeout=TIMEOUT_SECONDS) or 0}\r\n"
    except SyncObjException as error:
        return f"-ERR {error.errorCode}\r\n"


def serve(counter: Counter, link: socket.socket) -> None:
    actions = {b"compact": counter.forceLogCompaction, b"transfer": counter.transferLeadership}
    try:
        # A command is one word, so the lines of RESP's framing can be skipped.
        for line in link.makefile("rb"):
            word = line.strip()
            if word in AMOUNTS:
                link.sendall(execute(counter, AMOUNTS[word]).encode())
            elif word in actions:
                pending_actions.put(actions[word])
                link.sendall(b"+OK\r\n")
    except OSError:
        link.close()


def accept(counter: Counter) -> None:
    listener = socket.create_server(("", CLIENT_PORT))
    while True:
        link, _ = listener.accept()
        threading.Thread(target=serve, args=(counter, link), daemon=True).start()


def main() -> None:
    fsyncs = os.environ.get("FSYNC", "").split(",")
    if "journal" in fsyncs:
        journal.ResizableFile = DurableFile
    if "term" in fsyncs:
        journal.FileJournal = DurableJournal

    counter = Counter(sys.argv[1], sys.argv[2].split(","))
    threading.Thread(target=accept, args=(counter,), daemon=True).start()

    while True:
        counter.doTick(TICK_SECONDS)
        while not pending_actions.empty():
            action = pending_actions.get()
            action()


main()
