#!/usr/bin/env python3
"""Writes data.tar.gz with a released build: make.py PATH_TO_ORRERY. README.md describes the result."""

import json, pathlib, signal, socket, subprocess, sys, tarfile, tempfile, time

ORRERY = sys.argv[1]
# The nodes' clocks are five years behind, so that no machine finds the versions in its future.
CLOCK_OFFSET_MS = -5 * 365 * 86_400_000
YEAR_2100_MS = 4_102_444_800_000
root = pathlib.Path(tempfile.mkdtemp())
nodes, expected = {}, {}


def client(n):
    return f"127.0.0.1:{30460 + n}"


def peer(n):
    return f"127.0.0.1:{30470 + n}"


def start(numbers, gc_grace):
    for n in numbers:
        args = [ORRERY, "serve", "--client", client(n), "--peer", peer(n), "--data", root / f"n{n}"]
        args += ["--gc-grace", str(gc_grace), f"--clock-offset-ms={CLOCK_OFFSET_MS}", "--evict-after", "0"]
        if n == 4:
            args += ["--join", peer(1)]
        else:
            args += ["--initial-cluster", ",".join(map(peer, (1, 2, 3))), "--max-key", "512", "--max-value", "65536"]
        nodes[n] = subprocess.Popen(args, stdout=subprocess.PIPE)
    for n in numbers:
        assert nodes[n].stdout.readline().startswith(b"ready")
    orrery("ring", "--wait")


def stop(numbers, how=signal.SIGTERM):
    for n in numbers:
        nodes[n].send_signal(how)
    for n in numbers:
        nodes.pop(n).wait()


def orrery(*args):
    subprocess.run([ORRERY, *args, "--connect", client(1)], check=True)


def command(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    with socket.create_connection(("127.0.0.1", 30461)) as link:
        link.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words))
        reply = link.makefile("rb").readline()
    assert reply[:1] in (b"+", b":"), (words, reply)


def put(key, value, expires_ms=-1):
    command("SET", key, value, *(["PXAT", expires_ms] if expires_ms > 0 else []))
    expected[key] = (value, expires_ms)


def delete(key):
    command("DEL", key)
    expected[key] = (None, -2)


def expire(key):
    command("SET", key, "gone", "PX", 50)
    expected[key] = (None, -2)


def make():
    # Purged tombstones.
    start((1, 2, 3), gc_grace=1)
    for i in range(60):
        put(b"text:%d" % i, f"value {i} é".encode())
    for i in range(10):
        delete(b"text:%d" % i)
    expire(b"expired:purged")
    time.sleep(10)
    stop((1, 2, 3))

    # A ring change, after which the first members drop the slots that they handed over.
    start((1, 2, 3), gc_grace=0)
    start((4,), gc_grace=0)
    put(b"", b"empty key")
    put(b"empty value", b"")
    put(bytes(range(256)), bytes(reversed(range(256))))
    put(b"k" * 512, b"larger than a page " * 1000)
    put(b"text:0", b"written after its tombstone was purged")
    for i in range(10):
        put(b"{tag}:%d" % i, b"same slot")
        put(b"expires:%d" % i, b"in 2100", YEAR_2100_MS + i)
        expire(b"expired:%d" % i)
        delete(b"text:%d" % (10 + i))

    # Hints that were delivered.
    stop((3,), signal.SIGKILL)
    for i in range(20, 35):
        put(b"text:%d" % i, b"written while n3 was down")
    time.sleep(5)
    start((3,), gc_grace=0)
    time.sleep(5)

    # Hints that are pending: n3 lacks these writes.
    stop((3,))
    for i in range(35, 50):
        put(b"text:%d" % i, b"missing on n3")
    for i in range(50, 55):
        delete(b"text:%d" % i)
    time.sleep(5)
    orrery("backup", root / "backup")
    stop((1, 2))
    stop((4,), signal.SIGKILL)


def anonymous(info):
    info.uid = info.gid = info.mtime = 0
    info.uname = info.gname = ""
    return info


try:
    make()
finally:
    stop(list(nodes), signal.SIGKILL)
rows = [
    {"key": key.hex(), "value": None if value is None else value.hex(), "pexpiretime": expires_ms}
    for key, (value, expires_ms) in expected.items()
]
(root / "expected.json").write_text(json.dumps(rows))
with tarfile.open(pathlib.Path(__file__).with_name("data.tar.gz"), "w:gz", format=tarfile.USTAR_FORMAT) as archive:
    for path in sorted(root.iterdir()):
        archive.add(path, path.name, filter=anonymous)
