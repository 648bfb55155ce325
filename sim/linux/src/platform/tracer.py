"""Reports the lines of the project and of its dependencies to the supervisor."""

# It runs within the user's program, so it imports only modules that are built in, and its functions must never raise.
# It must parse on any Python 3.
#
# A report is a call of getpriority, which passes two numbers and keeps the interpreter's lock. Its arguments are a tag
# and the address of a label. `runtimes/cpython.rs` decodes them, and encodes the reply.

import builtins
import sys
from posix import fdatasync, getpriority

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import CodeType, FrameType
    from typing import Any

    Hook = Callable[[FrameType, str, object], Any]

# A test may replace a built-in function.
globals()["__builtins__"] = dict(vars(builtins))

TAG = 0x4F52 << 16
STALLS, FORGETS, IS_HOT, GAP_SHIFT = 1, 2, 4, 3

VERSION = sys.version_info[:2]
# The opcodes that assign to an item, an attribute, a closure's variable and a global one.
STORES = {
    (3, 9): (60, 95, 137, 97),
    (3, 10): (60, 95, 137, 97),
    (3, 11): (60, 95, 138, 97),
    (3, 12): (60, 95, 138, 97),
    (3, 13): (39, 108, 109, 113),
    (3, 14): (38, 110, 111, 115),
}.get(VERSION, ())
# Since 3.10, the interpreter's lock changes hands only at calls and loops.
SWITCHING = "C" if VERSION >= (3, 10) and getattr(sys, "_is_gil_enabled", lambda: True)() else "A"
# A function that has this flag is neither a module nor the body of a class.
CO_OPTIMIZED = 1

LIBRARY = sys.modules["encodings"].__path__[0][: -len("encodings")]
# The packages of test runners and of their tools.
RUNNERS = ("_pytest", "pytest", "pluggy", "coverage", "xdist", "execnet")


class Place:
    """The start of a line, or its assignment."""

    __slots__ = ("gap", "high", "label", "low")

    def __init__(self, label: str) -> None:
        self.label = label.encode("utf-8", "replace")
        address = id(self.label) + bytes.__basicsize__ - 1
        self.high = TAG | address >> 31 & 0xFFFF
        self.low = address & 0x7FFFFFFF
        # The number of its next passes that are not reported.
        self.gap = 0


class File:
    """A source file. Its places are by the number of their line, which is negated for an assignment."""

    __slots__ = ("is_dependency", "label", "places")

    def __init__(self, path: str, name: str, is_dependency: bool) -> None:
        self.is_dependency = is_dependency
        self.label = "\n".join(["D" if is_dependency else "P", SWITCHING, name, path, ""])
        self.places: dict[int, Place] = {}


# A file that is not traced has None.
files: "dict[str, File | None]" = {}
places_with_gaps: "list[Place]" = []


def describe(path: str) -> "File | None":
    # The interpreter clears its path as it ends.
    entries = [entry for entry in getattr(sys, "path", None) or () if type(entry) is str]
    directories = [entry.rstrip("/") + "/" for entry in entries]
    name = path[max([len(entry) for entry in directories if path.startswith(entry)] + [0]) :]

    is_dependency = "/site-packages/" in path or "/dist-packages/" in path
    is_runtime = name.startswith(RUNNERS) if is_dependency else path.startswith(LIBRARY)
    return None if is_runtime or path.startswith(("<", "/dev/")) else File(path, name, is_dependency)


def is_traced(code: "CodeType") -> bool:
    path = code.co_filename
    if path not in files:
        files[path] = describe(path)
    file = files[path]
    # The import of a dependency is long, and seldom meets another thread.
    return file is not None and (not file.is_dependency or code.co_flags & CO_OPTIMIZED != 0)


def pass_place(code: "CodeType", number: int) -> bool:
    """Returns whether the place is still worth tracing."""
    file = files.get(code.co_filename)
    if file is None:
        return False
    place = file.places.get(number)
    if place is None:
        place = file.places.setdefault(number, Place(file.label + code.co_name + "\n" + str(number)))
    if place.gap > 0:
        place.gap -= 1
        return True

    reply = -getpriority(place.high, place.low)
    if reply & FORGETS:
        for other in places_with_gaps:
            other.gap = 0
        places_with_gaps.clear()
    place.gap = reply >> GAP_SHIFT
    if place.gap > 0:
        places_with_gaps.append(place)
    if reply & STALLS:
        # This call releases the interpreter's lock.
        fdatasync(TAG)
    return not reply & IS_HOT


def running_frames() -> "Iterator[FrameType]":
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        yield frame
        frame = frame.f_back


def monitor(monitoring: "Any") -> bool:
    # The lower ids are those of debuggers, coverage tools and profilers.
    free = [tool for tool in (4, 3) if monitoring.get_tool(tool) is None]
    if not free:
        return False
    tool = free[0]
    events = monitoring.events
    disable = monitoring.DISABLE
    get_frame = sys._getframe

    def on_start(code: "CodeType", _offset: int) -> object:
        if is_traced(code):
            monitoring.set_local_events(tool, code, events.LINE | events.INSTRUCTION)
        return disable

    def on_line(code: "CodeType", number: int) -> object:
        return None if pass_place(code, number) else disable

    def on_instruction(code: "CodeType", offset: int) -> object:
        return None if code.co_code[offset] in STORES and pass_place(code, -(get_frame(1).f_lineno or 0)) else disable

    monitoring.use_tool_id(tool, "orrery-sim")
    monitoring.register_callback(tool, events.PY_START, on_start)
    monitoring.register_callback(tool, events.LINE, on_line)
    monitoring.register_callback(tool, events.INSTRUCTION, on_instruction)
    monitoring.set_events(tool, events.PY_START)
    for frame in running_frames():
        on_start(frame.f_code, 0)
    return True


def guarded(hook: "Hook") -> "Hook":
    # Before 3.11, the interpreter copies a frame's variables before it calls a hook, and writes them back afterwards
    # (bpo-30744). That would undo another thread's assignment to a closure. So the copy is renewed by the destructor
    # of a local, which runs after the last bytecode.
    if VERSION >= (3, 11):
        return hook
    partial = __import__("_functools").partial
    refresh = type("Refresh", (partial,), {"__del__": partial.__call__})

    def with_refresh(frame: "FrameType", event: str, argument: object) -> "Any":
        code = frame.f_code
        _guard = refresh(getattr, frame, "f_locals") if code.co_freevars or code.co_cellvars else None
        return hook(frame, event, argument)

    return with_refresh


def trace() -> bool:
    threading = sys.modules.get("threading")
    # The bytecodes of the functions that have a hot line, and the lines that are known to have an assignment or none.
    hot: set[bytes] = set()
    assigns: dict[tuple[str, int], bool] = {}

    @guarded
    def on_line(frame: "FrameType", event: str, _argument: object) -> object:
        code = frame.f_code
        number = frame.f_lineno or 0
        if event == "opcode" and code.co_code[frame.f_lasti] in STORES:
            assigns[code.co_filename, number] = pass_place(code, -number)
        elif event == "line":
            # Single opcodes are slow, so only a line's first pass shows whether the others need them.
            needs_opcodes = assigns.get((code.co_filename, number), True)
            assigns.setdefault((code.co_filename, number), False)
            # A signal's handler may raise during a stall. Python 3.9 loses that exception if an opcode's event follows.
            frame.f_trace_opcodes = False
            if pass_place(code, number):
                frame.f_trace_opcodes = needs_opcodes
            else:
                frame.f_trace_lines = False
                hot.add(code.co_code)
        return on_line

    @guarded
    def on_call(frame: "FrameType", _event: str, _argument: object) -> object:
        code = frame.f_code
        return on_line if is_traced(code) and code.co_code not in hot else None

    @guarded
    def on_profile(frame: "FrameType", event: str, _argument: object) -> None:
        code = frame.f_code
        if event in ("call", "c_call", "c_return") and is_traced(code) and code.co_code not in hot:
            number = frame.f_lineno or code.co_firstlineno
            if not pass_place(code, -number if event == "c_return" else number):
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
    if not STORES:
        return False
    monitoring = getattr(sys, "monitoring", None)
    return monitor(monitoring) if monitoring else trace()


if not start():
    # An empty label reports that.
    refusal = Place("")
    getpriority(refusal.high, refusal.low)
