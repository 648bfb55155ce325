"""Reports the lines of the project and of its dependencies to the supervisor."""

# It runs within the user's program, so it imports only modules that are built in. It must parse on any Python 3.
#
# A report is a call of getpriority, the only kind of call that passes two numbers and keeps the interpreter's lock. Its
# arguments are a tag and the address of a label. `runtimes/cpython.rs` decodes them, and encodes the reply.

import posix
import sys

TAG = 0x4F52 << 16
STALLS, FORGETS, IS_HOT, GAP_SHIFT = 1, 2, 4, 3
# The packages of test runners and of their tools.
RUNNERS = ("_pytest", "pytest", "pluggy", "coverage", "xdist", "execnet", "orrery_sim")
# A function that has this flag is neither a module nor the body of a class.
CO_OPTIMIZED = 1

getpriority = posix.getpriority
fdatasync = posix.fdatasync

# For each file, its lines and the start of their labels, or None if it is not traced.
files: "dict[str, tuple[dict[int, Line], str, bool] | None]" = {}
# The lines that leave out passes.
thinned: "list[Line]" = []


class Line:
    """A line's label, and the number of its next passes that are not reported."""

    __slots__ = ("gap", "high", "label", "low")

    def __init__(self, label: str) -> None:
        self.label = label.encode("utf-8", "replace")
        address = id(self.label) + bytes.__basicsize__ - 1
        self.high = TAG | address >> 31 & 0xFFFF
        self.low = address & 0x7FFFFFFF
        self.gap = 0


def describe(path: str) -> "tuple[dict[int, Line], str, bool] | None":
    directories = [entry.rstrip("/") + "/" for entry in sys.path if type(entry) is str and path.startswith(entry)]
    name = path[max([len(entry) for entry in directories if path.startswith(entry)] + [0]) :]
    is_dependency = "/site-packages/" in path or "/dist-packages/" in path
    if path.startswith(("<", "/dev/")) or (name.startswith(RUNNERS) if is_dependency else path.startswith(LIBRARY)):
        return None
    return {}, "\n".join(["D" if is_dependency else "P", SWITCHES, name, path, ""]), is_dependency


def is_traced(code: "CodeType") -> bool:
    path = code.co_filename
    if path not in files:
        files[path] = describe(path)
    file = files[path]
    # The import of a dependency is long, and seldom meets another thread.
    return file is not None and (not file[2] or code.co_flags & CO_OPTIMIZED != 0)


def pass_line(code: "CodeType", number: int) -> bool:
    """Returns whether the line is still worth tracing."""
    file = files.get(code.co_filename)
    if file is None:
        return False
    line = file[0].get(number)
    if line is None:
        line = file[0][number] = Line(file[1] + code.co_name + "\n" + str(number))
    if line.gap:
        line.gap -= 1
        return True

    reply = -getpriority(line.high, line.low)
    if reply & FORGETS:
        while thinned:
            thinned.pop().gap = 0
    line.gap = reply >> GAP_SHIFT
    if line.gap:
        thinned.append(line)
    if reply & STALLS:
        # This call releases the interpreter's lock.
        fdatasync(TAG)
    return not reply & IS_HOT


def monitor() -> bool:
    monitoring = sys.monitoring
    # The lower ids are those of debuggers, coverage tools and profilers.
    free = [tool for tool in (4, 3) if monitoring.get_tool(tool) is None]
    if not free:
        return False

    def on_start(code: "CodeType", _offset: int) -> object:
        if is_traced(code):
            monitoring.set_local_events(free[0], code, monitoring.events.LINE)
        return monitoring.DISABLE

    def on_line(code: "CodeType", number: int) -> object:
        return None if pass_line(code, number) else monitoring.DISABLE

    monitoring.use_tool_id(free[0], "orrery-sim")
    monitoring.register_callback(free[0], monitoring.events.PY_START, on_start)
    monitoring.register_callback(free[0], monitoring.events.LINE, on_line)
    monitoring.set_events(free[0], monitoring.events.PY_START)
    for frame in running_frames():
        on_start(frame.f_code, 0)
    return True


def running_frames() -> "Iterator[FrameType]":
    frame: "FrameType | None" = sys._getframe()
    while frame is not None:
        yield frame
        frame = frame.f_back


def guarded(function: "Callable[[FrameType, str, object], Any]") -> "Callable[[FrameType, str, object], Any]":
    # Before 3.11, the interpreter copies a frame's variables before it calls a trace function, and writes them back
    # afterwards (bpo-30744). That would undo another thread's assignment to a closure. So the copy is renewed by the
    # destructor of a local, which runs after the last bytecode.
    if sys.version_info >= (3, 11):
        return function
    from _functools import partial

    refresh = type("Refresh", (partial,), {"__del__": partial.__call__})

    def with_refresh(frame: "FrameType", event: str, argument: object) -> "Any":
        code = frame.f_code
        _guard = refresh(getattr, frame, "f_locals") if code.co_freevars or code.co_cellvars else None
        return function(frame, event, argument)

    return with_refresh


def trace() -> bool:
    threading = sys.modules.get("threading")
    hot = set()

    @guarded
    def on_line(frame: "FrameType", event: str, _argument: object) -> object:
        if event == "line" and not pass_line(frame.f_code, frame.f_lineno):
            frame.f_trace_lines = False
            hot.add(frame.f_code.co_code)
        return on_line

    @guarded
    def on_call(frame: "FrameType", _event: str, _argument: object) -> object:
        code = frame.f_code
        return on_line if is_traced(code) and code.co_code not in hot else None

    @guarded
    def on_profile(frame: "FrameType", event: str, _argument: object) -> None:
        code = frame.f_code
        if event in ("call", "c_call") and is_traced(code) and code.co_code not in hot:
            if not pass_line(code, frame.f_lineno or code.co_firstlineno):
                hot.add(code.co_code)

    if sys.gettrace() is None and getattr(threading, "_trace_hook", None) is None:
        for frame in running_frames():
            frame.f_trace = on_line if is_traced(frame.f_code) else None
        getattr(threading, "settrace", id)(on_call)
        sys.settrace(on_call)
    elif sys.getprofile() is None:
        # A coverage tool or a debugger keeps its trace function. The profile function sees only the lines with calls.
        getattr(threading, "setprofile", id)(on_profile)
        sys.setprofile(on_profile)
    else:
        return False
    return True


def start() -> bool:
    if not (3, 9) <= sys.version_info[:2] <= (3, 14):
        return False
    return monitor() if sys.version_info >= (3, 12) else trace()


TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import CodeType, FrameType
    from typing import Any

LIBRARY = sys.modules["encodings"].__path__[0][: -len("encodings")]
# Since 3.10, the interpreter's lock changes hands only at calls and loops.
HAS_LOCK = getattr(sys, "_is_gil_enabled", lambda: True)()
SWITCHES = "C" if sys.version_info >= (3, 10) and HAS_LOCK else "A"

if not start():
    refusal = Line("")
    getpriority(refusal.high, refusal.low)
