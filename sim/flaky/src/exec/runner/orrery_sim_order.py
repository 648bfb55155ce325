"""The order that a project declares with the marks of pytest-order and pytest-dependency."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

ORDINALS = ("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth")
INDEXES = {
    **{name: index for index, name in enumerate(ORDINALS)},
    **{f"{name}_to_last": -1 - index for index, name in enumerate(ORDINALS)},
    "last": -1,
}


class Edge(NamedTuple):
    """Two tests that run in this order, by their positions."""

    predecessor: int
    successor: int


def as_list(value: Any) -> list[Any]:
    return [value] if isinstance(value, str) else list(value or ())


def scope_of(item: Any, scope: str | None) -> str:
    """Returns the part of a test's id that it shares with the others of its module or its class."""
    parts = item.nodeid.partition("[")[0].split("::")
    return {"module": parts[0], "class": "::".join(parts[:-1])}.get(scope or "session", "")


class Labels:
    """Finds the tests that a mark names: by the end of their id or of their class's, or by the name in their mark."""

    def __init__(self, items: Sequence[Any]) -> None:
        self.items = items
        self.positions: dict[str, list[int]] = defaultdict(list)
        for position, item in enumerate(items):
            for label in set(self.labels_of(item)):
                self.positions[label].append(position)

    @staticmethod
    def labels_of(item: Any) -> Iterator[str]:
        plain, bracket, parameters = item.nodeid.partition("[")
        for path, ending in ((plain, ""), (plain, bracket + parameters), (scope_of(item, "class"), "")):
            starts = [index + 1 for index, character in enumerate(path) if character in "/:"]
            yield from (path[start:] + ending for start in (0, *starts))

        for mark in item.iter_markers("dependency"):
            yield str(mark.kwargs.get("name"))

    def find(self, label: str, item: Any) -> list[int]:
        """Prefers the class of the test that has the mark, and then its module."""
        found = self.positions.get(label, [])
        for scope in ("class", "module"):
            near = [position for position in found if scope_of(self.items[position], scope) == scope_of(item, scope)]
            if near:
                return near
        return found


def named_edges(items: Sequence[Any], mark_name: str, earlier: str, later: str = "") -> Iterator[Edge]:
    """Reads the keywords of a mark that name earlier and later tests."""
    marks = [(position, mark) for position, item in enumerate(items) for mark in item.iter_markers(mark_name)]
    if not marks:
        return

    labels = Labels(items)
    for position, mark in marks:
        for label in as_list(mark.kwargs.get(earlier)):
            yield from (Edge(other, position) for other in labels.find(str(label), items[position]))
        for label in as_list(mark.kwargs.get(later)):
            yield from (Edge(position, other) for other in labels.find(str(label), items[position]))


def index_of(item: Any) -> int | None:
    for mark in item.iter_markers("order"):
        index = mark.args[0] if mark.args else mark.kwargs.get("index")
        index = INDEXES.get(index) if isinstance(index, str) else index
        if isinstance(index, int):
            return index
    return None


def ordinal_edges(items: Sequence[Any], scope: str | None) -> Iterator[Edge]:
    """The tests with an index form a chain. Those without a mark are free, between the positive and the negative."""
    groups: dict[str, list[int]] = defaultdict(list)
    for position, item in enumerate(items):
        groups[scope_of(item, scope)].append(position)

    indexes = [index_of(item) for item in items]
    for group in groups.values():
        indexed = sorted((index, position) for position in group for index in [indexes[position]] if index is not None)
        first = [position for index, position in indexed if index >= 0]
        last = [position for index, position in indexed if index < 0]
        chain = first + last
        yield from map(Edge, chain, chain[1:])

        for position in group:
            if items[position].get_closest_marker("order") is None:
                yield from (Edge(other, position) for other in first[-1:])
                yield from (Edge(position, other) for other in last[:1])


def declared_edges(items: Sequence[Any], options: Any) -> list[Edge]:
    """Takes the tests in their given order. A mark counts only if its plug-in, and so an option of that, exists."""
    edges: list[Edge] = []
    if hasattr(options, "order_scope"):
        edges += ordinal_edges(items, options.order_scope)
        edges += named_edges(items, "order", "after", "before")
    if hasattr(options, "ignore_unknown_dependency"):
        edges += named_edges(items, "dependency", "depends")
    return edges


def constrained(arranged: Sequence[int], edges: Sequence[Edge]) -> list[int]:
    """Moves tests forward until the two of each edge have the order of their positions, which has no cycle."""
    earlier: dict[int, list[int]] = defaultdict(list)
    for edge in edges:
        if edge.predecessor != edge.successor:
            earlier[max(edge)].append(min(edge))

    ranks = {position: rank for rank, position in enumerate(arranged)}
    placed: dict[int, None] = {}
    stack = list(reversed(arranged))
    while stack:
        if stack[-1] in earlier:
            stack += sorted(earlier.pop(stack[-1]), key=ranks.__getitem__, reverse=True)
        else:
            placed[stack.pop()] = None
    return list(placed)
