// Layout: which items are visible, and where. Time runs downward, so that each event has a row for its full text.

/**
 * @typedef {object} Point The start or the end of an item, as in item.rs.
 * @property {number} order
 * @property {number} at
 * @property {string} text
 * @property {number} y The position in rows, which `arrange` sets.
 *
 * @typedef {object} Item As in item.rs.
 * @property {"operation"|"message"|"fault"|"down"|"write"|"status"|"note"|"phase"|"violation"} kind
 * @property {string[]} lanes
 * @property {string} label
 * @property {Point} start
 * @property {Point} [end]
 * @property {"ok"|"failed"|"unknown"|"lost"|"duplicate"} state
 * @property {"marked"|"normal"|"unrelated"} relevance
 * @property {string} [key]
 * @property {string} [detail]
 *
 * @typedef {{key: string|null, show: string, lanes: Set<string>, text: string}} Filter
 * @typedef {{item: Item, point: Point, text: string}} Row A point without text has no row of its own.
 * @typedef {{left: number, width: number, x: number}} Lane `x` is the position of its vertical line.
 * @typedef {{items: Item[], rows: Row[], height: number}} Layout `height` is in rows.
 */

/** The width of the time column, in pixels. */
export const GUTTER = 96;
/** The height of an event without text, such as a send, in rows. */
const SILENT_HEIGHT = 0.4;
/** Above this number of lanes, those that show the violation get more room than the others. */
const MAX_EQUAL_LANES = 10;

/**
 * Returns whether an item passes the filter. The outline of the run always does.
 * @param {Item} item
 * @param {Filter} filter
 */
export function passes(item, filter) {
  if (item.kind === "violation" || item.kind === "phase") return true;
  if (filter.lanes.size > 0 && item.lanes.length > 0 && !item.lanes.some((lane) => filter.lanes.has(lane))) return false;
  if (item.kind === "fault" || item.kind === "down") return true;
  if (filter.key !== null && item.key !== undefined && item.key !== filter.key) return false;
  if (item.kind === "message" && filter.show === "none") return false;
  if (item.relevance === "unrelated" && filter.show !== "all") return false;
  if (filter.text === "" || item.kind === "status") return true;
  return [item.start.text, item.end?.text, item.detail].some((text) => text?.toLowerCase().includes(filter.text));
}

/**
 * Returns the lane on which a row's event happens.
 * @param {Row} row
 */
function laneOf({ item, point }) {
  if (item.kind === "message" && point.order === item.start.order) return item.lanes[0];
  return item.lanes.at(-1);
}

/**
 * Gives one row to the entries that one fsync covers, and one to nodes that stop or restart together.
 * @param {Row[]} all
 * @param {(lane: string) => string} nameOf
 */
function mergeRows(all, nameOf) {
  /** @type {Row|undefined} */
  let first;
  /** @type {string[]} */
  let nodes = [];
  const verb = (/** @type {Row} */ row) => row.item.kind === "down" && / (stop|restart)s$/.exec(row.point.text)?.[1];
  for (const row of all.filter(({ text }) => text)) {
    if (first?.point.order === row.point.order && first.text === row.text) {
      row.text = "";
    } else if (first?.point.at === row.point.at && verb(row) && verb(row) === verb(first)) {
      nodes.push(row.item.lanes[0]);
      first.text = `${nodes.length > 8 ? `${nodes.length} nodes` : nodes.map(nameOf).join(", ")} ${verb(row)}`;
      row.text = "";
    } else {
      [first, nodes] = [row, [row.item.lanes[0]]];
    }
  }
}

/**
 * Sets the position of every point. In event order, a send shares the row of the event that caused it.
 * @param {Item[]} items
 * @param {boolean} isToScale Whether distance is proportional to time.
 * @param {(lane: string) => string} nameOf
 * @returns {Layout}
 */
export function arrange(items, isToScale, nameOf) {
  const all = items.flatMap((item) => [item.start, item.end].flatMap((point) => (point ? [{ item, point, text: point.text }] : [])));
  const rank = (/** @type {Row} */ row) => (row.item.kind === "violation" ? 2 : row.point.text ? 0 : 1);
  all.sort((a, b) => a.point.order - b.point.order || rank(a) - rank(b));
  mergeRows(all, nameOf);
  let y = -0.8;
  all.forEach((row, index) => {
    const [{ point }, before] = [row, all[index - 1]];
    const isSameStep = before?.point.at === point.at && (laneOf(before) === laneOf(row) || point.at === 0);
    if (row.text) y += row.item.kind === "violation" ? 1.3 : 1;
    else if (!point.text && !isSameStep && before?.point.order !== point.order) y += SILENT_HEIGHT;
    point.y = Math.max(0, y);
  });
  if (isToScale) {
    const [first, last] = [all[0]?.point.at ?? 0, all.at(-1)?.point.at ?? 0];
    for (const { point } of all) point.y = ((point.at - first) / Math.max(1, last - first)) * y;
  }
  return { items, rows: all.filter((row) => row.text), height: Math.max(1, y) };
}

/**
 * Returns the position at which an item ends, in rows.
 * @param {Item} item
 */
export function bottomOf(item) {
  const isInstant = item.kind === "note" || item.kind === "phase" || item.kind === "violation";
  return item.end?.y ?? (isInstant ? item.start.y : Infinity);
}

/**
 * Divides the width among the lanes that the items use: clients first, then nodes.
 * @param {Item[]} items
 * @param {Set<string>} chosen The lanes that the reader filters by.
 * @param {number} width The width of the view, in pixels.
 * @returns {{lanes: Map<string, Lane>, textLeft: number}}
 */
export function placeLanes(items, chosen, width) {
  const used = new Set(items.flatMap((item) => (item.kind === "fault" ? [] : item.lanes)));
  const names = [...used].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const marked = new Set(items.flatMap((item) => (item.relevance === "marked" ? item.lanes : [])));
  const wide = chosen.size > 0 ? chosen : marked;
  const extra = names.length > MAX_EQUAL_LANES ? Math.min(8, names.length / 6, names.length / (wide.size || 1)) : 1;
  const weights = names.map((name) => (wide.has(name) ? extra : 1));
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  const room = Math.min(total * 170, (width - GUTTER) * (names.length > MAX_EQUAL_LANES ? 0.66 : 0.54));
  const lanes = new Map();
  let left = GUTTER;
  names.forEach((name, index) => {
    const width = (room * weights[index]) / total;
    lanes.set(name, { left, width, x: left + Math.min(14, width / 2) });
    left += width;
  });
  return { lanes, textLeft: left + 12 };
}

/**
 * Returns the rows between two positions whose texts do not overlap, preferring those that matter.
 * @param {Row[]} rows
 * @param {number} top
 * @param {number} bottom
 * @param {number} gap The height of a line of text, in rows.
 */
export function legibleRows(rows, top, bottom, gap) {
  const rank = (/** @type {Row} */ { item }) => {
    if (item.relevance !== "normal") return item.relevance === "marked" ? 0 : 4;
    return { fault: 1, down: 1, phase: 1, status: 2, operation: 2 }[/** @type {string} */ (item.kind)] ?? 3;
  };
  const inView = rows.filter(({ point }) => point.y >= top && point.y <= bottom);
  /** @type {Map<number, Row>} */
  const taken = new Map();
  for (const row of inView.sort((a, b) => rank(a) - rank(b))) {
    const slot = Math.floor(row.point.y / gap);
    const collides = (/** @type {number} */ near) => Math.abs((taken.get(near)?.point.y ?? Infinity) - row.point.y) < gap;
    if (![slot - 1, slot, slot + 1].some(collides)) taken.set(slot, row);
  }
  return [...taken.values()].sort((a, b) => a.point.y - b.point.y);
}

/**
 * Returns the name of an item's color, which is also a class and a variable in page.css.
 * @param {Item} item
 */
export function toneOf(item) {
  if (item.relevance === "marked") return item.kind === "message" ? "necessary" : "marked";
  if (item.relevance === "unrelated" || item.kind === "phase") return "muted";
  if (item.state === "lost" || item.state === "duplicate") return "duplicate";
  return ["operation", "message", "write", "fault"].includes(item.kind) ? item.kind : "ink";
}

/**
 * Formats a duration given in microseconds.
 * @param {number} us
 */
export function duration(us) {
  if (us < 1e3) return `${us} µs`;
  return us < 1e6 ? `${(us / 1e3).toFixed(1)} ms` : `${(us / 1e6).toFixed(1)} s`;
}
