"""A PySyncObj counter behind RESP. Reads go through the log too. Usage: counter.py HOST HOST,..."""

import os
import socket
import sys
import threading

# The library has no types.
from pysyncobj import SyncObj, SyncObjConf, SyncObjException, journal, replicated  # type: ignore

CLIENT_PORT = 8000
PEER_PORT = 4321
TIMEOUT_SECONDS = 0.9
TICK_SECONDS = 0.05
AMOUNTS = {b"read": 0, b"increment": 1}
STATES = ("follower", "candidate", "leader")


class DurableFile(journal.ResizableFile):  # type: ignore
    """The library does not fsync its journal (its issue 84), and that loss would hide any other."""

    def write(self, offset: int, values: bytes) -> None:
        super().write(offset, values)
        self.flush()


class DurableJournal(journal.FileJournal):  # type: ignore
    """The fixed release saves the term, but does not fsync that either. The other never calls this."""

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
    try:
        # A command is one word, so the lines of RESP's framing can be skipped.
        for line in link.makefile("rb"):
            if (amount := AMOUNTS.get(line.strip())) is not None:
                link.sendall(execute(counter, amount).encode())
    except OSError:
        link.close()


def accept(counter: Counter) -> None:
    listener = socket.create_server(("", CLIENT_PORT))
    while True:
        link, _ = listener.accept()
        threading.Thread(target=serve, args=(counter, link), daemon=True).start()


def main() -> None:
    journal.ResizableFile = DurableFile
    journal.FileJournal = DurableJournal
    counter = Counter(sys.argv[1], sys.argv[2].split(","))

    threading.Thread(target=accept, args=(counter,), daemon=True).start()
    while True:
        counter.doTick(TICK_SECONDS)


main()
