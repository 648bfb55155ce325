// The cycle of dependencies: a clockwise ring of boxes and arrows on a CSS grid, or a list if no ring fits.

import { add } from "./dom.js";

/**
 * @typedef {{index: number, order: number|null, request: string, response: string}} Vertex As in cycle.rs.
 * @typedef {{from: Vertex, to: Vertex, kind: string}} Edge
 * @typedef {{edges: Edge[], omitted: number}} Cycle
 * @typedef {(vertex: Vertex) => void} OnPick
 */

/** The maximum number of operations in a ring. The boxes of a longer one would be too narrow to read. */
const MAX_RING = 12;
/** The meanings of the usual kinds of edge. */
const MEANINGS = new Map([
  ["ww", "B overwrites A's write"],
  ["wr", "B reads A's write"],
  ["rw", "A reads a state before B's write"],
  ["realtime", "A ends before B begins"],
]);

/**
 * Draws a cycle, with a caption that explains its arrows.
 * @param {HTMLElement} figure
 * @param {Cycle} cycle
 * @param {OnPick} onPick Called for a click on an operation.
 */
export function renderCycle(figure, { edges, omitted }, onPick) {
  const isClosed = edges.every((edge, at) => edge.to.index === edges[(at + 1) % edges.length].from.index);
  if (isClosed && edges.length >= 2 && edges.length <= MAX_RING) {
    renderRing(add(figure, "div", "", "ring"), edges, onPick);
  } else {
    renderChain(add(figure, "div", "", "chain"), edges, onPick);
  }

  const sentences = ["A → B means that A must precede B."];
  for (const [kind, meaning] of MEANINGS) {
    if (edges.some((edge) => edge.kind === kind)) sentences.push(`${kind}: ${meaning}.`);
  }
  if (omitted > 0) sentences.unshift(`The list shows ${edges.length} of ${edges.length + omitted} edges.`);
  add(figure, "figcaption", sentences.join(" "));
  figure.hidden = false;
}

/**
 * Returns the grid areas of a ring's operation and of the arrow that leaves it, and that arrow's direction.
 * Boxes are in the odd rows and columns: the first half runs rightward along the top, and the rest returns below.
 * @param {number} at The position in the ring.
 * @param {number} size
 */
function placeInRing(at, size) {
  // Two operations share one row, with both arrows between them.
  if (size === 2) return { box: `1 / ${2 * at + 1} / 3`, arrow: `${at + 1} / 2`, direction: at === 0 ? "right" : "left" };

  const across = Math.ceil(size / 2);
  if (at < across) {
    const column = 2 * at + 1;
    if (at === across - 1) return { box: `1 / ${column}`, arrow: `2 / ${column}`, direction: "down" };
    return { box: `1 / ${column}`, arrow: `1 / ${column + 1}`, direction: "right" };
  }

  // The last box reaches to the first column, so that an odd ring closes too.
  const column = 2 * (2 * across - at) - 1;
  if (at === size - 1) return { box: `3 / 1 / 4 / ${column + 1}`, arrow: "2 / 1", direction: "up" };
  return { box: `3 / ${column}`, arrow: `3 / ${column - 1}`, direction: "left" };
}

/**
 * @param {HTMLElement} ring
 * @param {Edge[]} edges
 * @param {OnPick} onPick
 */
function renderRing(ring, edges, onPick) {
  const across = Math.max(2, Math.ceil(edges.length / 2));
  ring.style.gridTemplateColumns = Array(across).fill("minmax(110px, max-content)").join(" max-content ");

  for (const [at, { from, kind }] of edges.entries()) {
    const place = placeInRing(at, edges.length);
    const box = addVertex(ring, from, onPick);
    add(box, "span", from.request);
    add(box, "span", `⇒ ${from.response}`, "muted");
    box.style.gridArea = place.box;
    addArrow(ring, kind, place.direction).style.gridArea = place.arrow;
  }
}

/**
 * Lists the edges in lines that wrap. An edge that continues the previous one does not repeat their operation.
 * @param {HTMLElement} chain
 * @param {Edge[]} edges
 * @param {OnPick} onPick
 */
function renderChain(chain, edges, onPick) {
  for (const [at, { from, to, kind }] of edges.entries()) {
    const step = add(chain, "div");
    if (edges[at - 1]?.to.index !== from.index) addVertex(step, from, onPick);
    addArrow(step, kind, "right");
    addVertex(step, to, onPick);
  }
}

/**
 * @param {HTMLElement} parent
 * @param {Vertex} vertex
 * @param {OnPick} onPick
 */
function addVertex(parent, vertex, onPick) {
  const box = add(parent, "button", "", "vertex");
  add(box, "b", `op ${vertex.index}`);
  box.title = `${vertex.request}\n⇒ ${vertex.response}`;
  box.onclick = () => onPick(vertex);
  return box;
}

/**
 * @param {HTMLElement} parent
 * @param {string} kind
 * @param {string} direction
 */
function addArrow(parent, kind, direction) {
  const arrow = add(parent, "div", "", `edge ${direction}`);
  add(arrow, "span", kind);
  add(arrow, "i");
  return arrow;
}
