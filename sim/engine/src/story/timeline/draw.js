// Drawing of the diagram on a canvas. Only the items in view are drawn.

import { GUTTER, bottomOf, duration, toneOf } from "./layout.js";

/**
 * @typedef {import("./layout.js").Item} DrawnItem
 * @typedef {import("./layout.js").Row} DrawnRow
 *
 * @typedef {object} Scene
 * @property {CanvasRenderingContext2D} pen
 * @property {Map<string, import("./layout.js").Lane>} lanes
 * @property {number} textLeft The left edge of the text column.
 * @property {number} width
 * @property {number} height
 * @property {(rows: number) => number} toPixels Converts a position in rows to one on the canvas.
 * @property {(name: string) => string} color
 * @property {DrawnItem|null} selected
 * @property {Shape[]} shapes What has been drawn, for clicks.
 *
 * @typedef {{item: DrawnItem, x1: number, y1: number, x2: number, y2: number, reach: number}} Shape A thick line.
 */

/** The order in which kinds are drawn, from back to front. */
const LAYERS = ["fault", "down", "status", "phase", "write", "message", "operation", "note", "violation"];
/** The maximum number of items of one kind drawn at once. More would be a solid area, so the rest are skipped evenly. */
const MAX_SHAPES = 2500;
/** A pause of at least this many microseconds between two rows is labelled. */
const LONG_PAUSE_US = 100000;
/** The width of a character of a label, in pixels. */
const CHAR_WIDTH = 6.65;
const STATUS_COLORS = ["#8fa3bd", "#d9b310", "#14a5d6", "#e07aa8", "#84b026", "#a9774a"];

/** @type {Map<string, string>} The color of each role seen so far. */
const roles = new Map();

/**
 * Draws the items, and labels the rows.
 * @param {Scene} scene
 * @param {DrawnItem[]} items The items in view.
 * @param {DrawnRow[]} rows The rows that have room for text.
 */
export function draw(scene, items, rows) {
  const { pen } = scene;
  pen.clearRect(0, 0, scene.width, scene.height);
  pen.font = `11px ${scene.color("mono")}`;
  pen.textBaseline = "middle";
  for (const { x } of scene.lanes.values()) line(scene, [x, 0, x, scene.height], "faint", 1);
  line(scene, [scene.textLeft - 8, 0, scene.textLeft - 8, scene.height], "faint", 1);
  for (const kind of LAYERS) {
    const layer = items.filter((item) => item.kind === kind);
    const stride = Math.ceil(layer.length / MAX_SHAPES);
    layer.forEach((item, index) => {
      if (item.relevance !== "marked" && index % stride === 0) drawItem(scene, item);
    });
  }
  for (const item of items) if (item.relevance === "marked" || item === scene.selected) drawItem(scene, item);
  rows.forEach((row, index) => {
    if (index > 0) drawPause(scene, rows[index - 1], row);
  });
  for (const row of rows) drawLabel(scene, row);
}

/**
 * @param {Scene} scene
 * @param {number[]} ends x1, y1, x2 and y2.
 * @param {string} tone
 * @param {number} width
 * @param {number[]} dash
 */
function line({ pen, color }, [x1, y1, x2, y2], tone, width, dash = []) {
  pen.strokeStyle = color(tone);
  pen.lineWidth = width;
  // Dashing a line that extends far beyond the view is slow.
  pen.setLineDash(Math.abs(y2 - y1) < 20000 ? dash : []);
  pen.beginPath();
  pen.moveTo(x1, y1);
  pen.lineTo(x2, y2);
  pen.stroke();
}

/**
 * Fills an item's extent in time, between two horizontal positions.
 * @param {Scene} scene
 * @param {DrawnItem} item
 * @param {{left: number, width: number}} extent
 * @param {string} fill
 * @param {number} opacity
 */
function bar(scene, item, { left, width }, fill, opacity) {
  const top = Math.max(-10, scene.toPixels(item.start.y));
  const bottom = Math.max(top + 2, Math.min(scene.height + 10, scene.toPixels(bottomOf(item))));
  scene.pen.globalAlpha = item === scene.selected ? Math.min(1, opacity * 1.5) : opacity;
  scene.pen.fillStyle = fill;
  scene.pen.fillRect(left, top, width, bottom - top);
  scene.pen.globalAlpha = 1;
  const x = left + width / 2;
  scene.shapes.push({ item, x1: x, y1: top, x2: x, y2: bottom, reach: Math.max(4, width / 2) });
}

/**
 * @param {Scene} scene
 * @param {DrawnItem} item
 */
function drawItem(scene, item) {
  const [tone, y] = [toneOf(item), scene.toPixels(item.start.y)];
  const lane = scene.lanes.get(item.lanes[0]);
  if (item.kind === "fault") return drawFault(scene, item);
  if (item.kind === "phase") return line(scene, [GUTTER, y, scene.textLeft - 8, y], "muted", 1, [8, 4]);
  if (item.kind === "violation") return line(scene, [GUTTER, y, scene.textLeft - 8, y], tone, 2.5);
  if (!lane) return;
  const thickness = Math.min(8, lane.width / 2);
  const centered = { left: lane.x - thickness / 2, width: thickness };
  if (item.kind === "message") drawMessage(scene, item);
  else if (item.kind === "operation") drawOperation(scene, item, centered);
  else if (item.kind === "down") bar(scene, item, { left: lane.left, width: lane.width - 1 }, scene.color("muted"), 0.3);
  else if (item.kind === "status") bar(scene, item, centered, statusColor(item.label), 0.55);
  else if (item.kind === "write") {
    const left = lane.x + thickness / 2 + 1;
    bar(scene, item, { left, width: thickness * 0.6 }, scene.color(tone), 0.9);
    if (item.state === "lost") cross(scene, left + 2, scene.toPixels(bottomOf(item)), tone);
  } else if (item.start.text) {
    scene.pen.fillStyle = scene.color(tone);
    scene.pen.fillRect(lane.x - 2.5, y - 2.5, 5, 5);
    scene.shapes.push({ item, x1: lane.x, y1: y, x2: lane.x, y2: y, reach: 5 });
  }
}

/**
 * Returns the color of a status. Only its first word counts, so that a role keeps its color from term to term.
 * @param {string} status
 */
function statusColor(status) {
  const role = /\p{L}+/u.exec(status)?.[0] ?? "";
  if (!roles.has(role)) roles.set(role, STATUS_COLORS[roles.size % STATUS_COLORS.length]);
  return roles.get(role) ?? "";
}

/**
 * @param {Scene} scene
 * @param {DrawnItem} item
 */
function drawFault(scene, item) {
  for (const [name, lane] of scene.lanes) {
    const isAffected = item.lanes.length === 0 ? name.startsWith("n") : item.lanes.includes(name);
    const width = item.lanes.length === 0 ? lane.width : lane.width - 1;
    if (isAffected) bar(scene, item, { left: lane.left, width }, scene.color("band"), item.lanes.length ? 0.2 : 0.1);
  }
}

/**
 * Draws an operation's bar on its client's lane, with the request and the reply as dotted lines.
 * @param {Scene} scene
 * @param {DrawnItem} item
 * @param {{left: number, width: number}} extent
 */
function drawOperation(scene, item, extent) {
  const [tone, client] = [toneOf(item), extent.left + extent.width];
  bar(scene, item, extent, scene.color(tone), item.state === "ok" ? 1 : 0.4);
  // A host that is itself the client has no other lane to send its request to.
  if (item.lanes.length === 1) return;
  const node = scene.lanes.get(item.lanes[1])?.x ?? client;
  const [top, bottom] = [scene.toPixels(item.start.y), scene.toPixels(bottomOf(item))];
  if (bottom - top < 6) return;
  line(scene, [client, top, node, top], tone, 1, [2, 3]);
  arrowhead(scene, node, top, 0, tone);
  if (!item.end || item.state === "unknown") return;
  line(scene, [client, bottom, node, bottom], tone, 1, [2, 3]);
  arrowhead(scene, client, bottom, Math.PI, tone);
}

/**
 * Returns the ends of a message's arrow. One that never leaves its sender's row stops short of the receiver.
 * @param {Scene} scene
 * @param {DrawnItem} item
 */
function arrowOf(scene, item) {
  const [x1, to] = item.lanes.map((name) => scene.lanes.get(name)?.x ?? 0);
  const isStub = item.end?.order === item.start.order;
  const x2 = !isStub ? to : x1 === to ? x1 + 16 : x1 + (to - x1) * 0.6;
  return [x1, scene.toPixels(item.start.y), x2, scene.toPixels(bottomOf(item))];
}

/**
 * @param {Scene} scene
 * @param {DrawnItem} item
 */
function drawMessage(scene, item) {
  const [x1, y1, x2, y2] = arrowOf(scene, item);
  const tone = toneOf(item);
  const width = item === scene.selected ? 3 : item.relevance === "marked" ? 2.2 : 1.1;
  const dash = item.state === "ok" ? [] : [6, 3];
  // A message to the sender itself bends away from the lane.
  const bend = x1 === x2 ? [x1 - 12, (y1 + y2) / 2] : [x1, y1];
  scene.pen.globalAlpha = item.relevance === "unrelated" && item !== scene.selected ? 0.45 : 1;
  if (x1 === x2) line(scene, [x1, y1, ...bend], tone, width, dash);
  line(scene, [...bend, x2, y2], tone, width, dash);
  if (item.state === "lost") cross(scene, x2, y2, tone);
  else arrowhead(scene, x2, y2, Math.atan2(y2 - bend[1], x2 - bend[0]), tone);
  scene.pen.globalAlpha = 1;
  scene.shapes.push({ item, x1: bend[0], y1: bend[1], x2, y2, reach: 4 });
}

/**
 * @param {Scene} scene
 * @param {number} x
 * @param {number} y
 * @param {number} angle
 * @param {string} tone
 */
function arrowhead({ pen, color }, x, y, angle, tone) {
  pen.fillStyle = color(tone);
  pen.beginPath();
  pen.moveTo(x, y);
  for (const side of [-0.4, 0.4]) pen.lineTo(x - 9 * Math.cos(angle + side), y - 9 * Math.sin(angle + side));
  pen.fill();
}

/**
 * @param {Scene} scene
 * @param {number} x
 * @param {number} y
 * @param {string} tone
 */
function cross(scene, x, y, tone) {
  line(scene, [x - 4, y - 4, x + 4, y + 4], tone, 2);
  line(scene, [x - 4, y + 4, x + 4, y - 4], tone, 2);
}

/**
 * Marks a long pause between two rows, which the event order hides.
 * @param {Scene} scene
 * @param {DrawnRow} before
 * @param {DrawnRow} after
 */
function drawPause(scene, before, after) {
  const us = after.point.at - before.point.at;
  if (us < LONG_PAUSE_US || after.point.y - before.point.y > 3) return;
  const y = Math.round(scene.toPixels((before.point.y + after.point.y) / 2)) + 0.5;
  line(scene, [0, y, GUTTER - 8, y], "muted", 1, [1, 2]);
  if (us >= 10 * LONG_PAUSE_US) label(scene, `+${duration(us)}`, "muted", scene.textLeft - 10, y, -70);
}

/**
 * Labels a row's event beside its lane. A row has one event, so labels cannot overlap.
 * @param {Scene} scene
 * @param {DrawnRow} row
 */
function drawLabel(scene, { item, point }) {
  const [tone, y] = [toneOf(item), scene.toPixels(point.y)];
  const lane = scene.lanes.get(item.lanes[0]);
  const room = (/** @type {number} */ x) => Math.min(240, scene.textLeft - 10 - x);
  if (item.kind === "violation") return label(scene, `FAILED ${item.label}`, tone, GUTTER + 24, y, room(GUTTER));
  if (item.kind === "message") {
    // The label goes beyond the arrowhead, where it hides no part of the arrow.
    const [x1, , x2] = arrowOf(scene, item);
    const isLeft = x2 < x1 && x2 - GUTTER > 80;
    return label(scene, item.label, tone, x2 + (isLeft ? -8 : 8), y, isLeft ? -Math.min(170, x2 - GUTTER - 8) : Math.min(170, room(x2 + 8)));
  }
  const x = (lane ?? scene.lanes.get("n1"))?.x;
  if (x === undefined || item.kind === "phase" || (!lane && item.kind === "note")) return;
  const ends = { operation: item.detail, write: "fsync", down: "restart" };
  const text = point === item.start ? item.label : ends[/** @type {keyof ends} */ (item.kind)];
  label(scene, text ?? "", tone, x + 14, y, room(x + 14));
}

/**
 * Draws text on a patch of background, cut to fit.
 * @param {Scene} scene
 * @param {string} text
 * @param {string} tone
 * @param {number} x
 * @param {number} y
 * @param {number} room The maximum width; negative for text that ends at `x`.
 */
function label({ pen, color }, text, tone, x, y, room) {
  const fits = Math.floor(Math.abs(room) / CHAR_WIDTH);
  if (fits < 4 || text === "") return;
  const shown = text.length > fits ? `${text.slice(0, fits - 1)}…` : text;
  const width = pen.measureText(shown).width;
  const left = room < 0 ? x - width : x;
  pen.globalAlpha = 0.85;
  pen.fillStyle = color("paper");
  pen.fillRect(left - 2, y - 6.5, width + 4, 13);
  pen.globalAlpha = 1;
  pen.fillStyle = color(tone);
  pen.fillText(shown, left, y + 0.5);
}

/**
 * Returns the frontmost item at a position on the canvas.
 * @param {Shape[]} shapes
 * @param {number} x
 * @param {number} y
 */
export function itemAt(shapes, x, y) {
  const hit = shapes.findLast(({ x1, y1, x2, y2, reach }) => {
    if (x1 === x2) return Math.abs(x - x1) <= reach && y >= y1 - 4 && y <= y2 + 4;
    const [dx, dy] = [x2 - x1, y2 - y1];
    const along = Math.max(0, Math.min(1, ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy)));
    return Math.hypot(x - x1 - along * dx, y - y1 - along * dy) <= reach;
  });
  return hit?.item ?? null;
}
