// The page: the summary, the controls, and the scrolling view. Text from the run is set only with `textContent`.

import { renderCycle } from "./cycle.js";
import { add } from "./dom.js";
import { draw, itemAt } from "./draw.js";
import { arrange, bottomOf, duration, legibleRows, passes, placeLanes, toneOf } from "./layout.js";

/**
 * @typedef {import("./layout.js").Item} PageItem
 * @typedef {{property: string, what: string, key: string|null, legend: string|null, also: string[], held: string[]}} Violation
 * @typedef {import("./cycle.js").Cycle} PageCycle
 * @typedef {{lane: string, text: string, omitted: number}} NodeLog
 */

/** The smallest row height at which every row has its text, and the usual one, in pixels. */
const [TIGHT_ROW, USUAL_ROW] = [14, 22];
/** The space above the first row and below the last, in pixels. */
const MARGIN = 14;
/** The maximum height of the scrolled content, in pixels. Browsers cannot scroll much further. */
const MAX_HEIGHT = 8e6;
/** Up to this number of unrelated messages are shown by default. */
const FEW_UNRELATED = 30;
/** The maximum number of lines under one heading of the summary. */
const MAX_SUMMARY_LINES = 4;

const TABS = ["diagram", "story", "logs"];

const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const input = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (byId(id));
const ms = (/** @type {number} */ us) => (us / 1000).toFixed(3);

/** @type {{violation: Violation|null, story: string, items: PageItem[], omitted: number, names?: string[], cycle?: PageCycle, logs?: NodeLog[], incomplete?: string[]}} */
const run = JSON.parse(byId("run").textContent ?? "");
const keys = [...new Set(run.items.flatMap((item) => item.key ?? []))].sort();
const marked = run.items.filter((item) => item.relevance === "marked");
const failure = run.items.find((item) => item.kind === "violation");
const view = byId("view");
const canvas = /** @type {HTMLCanvasElement} */ (byId("canvas"));
const keyMenu = /** @type {HTMLSelectElement} */ (byId("key"));
/** The names of the nodes that have one, by the ids of their lanes. */
const laneNames = new Map(run.names?.map((name, index) => [`n${index + 1}`, name]));
const nameOf = (/** @type {string} */ lane) => laneNames.get(lane) ?? lane;

let layout = arrange([], false, nameOf);
let columns = placeLanes([], new Set(), 0);
/** The height of a row, in pixels. */
let scale = USUAL_ROW;
/** @type {PageItem|null} */
let selected = null;
/** @type {import("./draw.js").Shape[]} */
let shapes = [];

/** Returns the ids of the lanes that the reader filters by. */
function chosenLanes() {
  const words = input("nodes").value.toLowerCase().split(/[\s,]+/).filter(Boolean);
  const named = (/** @type {string} */ word) => [...laneNames.keys()].find((lane) => nameOf(lane).toLowerCase() === word);
  return new Set(words.map((word) => named(word) ?? (/^\d+$/.test(word) ? `n${word}` : word)));
}

/** Converts a distance from the top of the view, in pixels, to a position in rows. */
const rowAt = (/** @type {number} */ pixels) => (view.scrollTop + pixels - MARGIN) / scale;

/**
 * Sets the scale, and scrolls so that a position in rows is `pixels` below the top of the view.
 * @param {number} wanted
 * @param {number} position
 * @param {number} pixels
 */
function show(wanted, position, pixels) {
  const whole = (view.clientHeight - 2 * MARGIN) / layout.height;
  const largest = input("axis").value === "time" ? MAX_HEIGHT / layout.height : 4 * USUAL_ROW;
  scale = Math.min(Math.max(wanted, Math.min(whole, TIGHT_ROW), 1e-3), largest);
  byId("window").style.height = `${view.clientHeight}px`;
  byId("content").style.height = `${Math.max(view.clientHeight, layout.height * scale + 2 * MARGIN)}px`;
  view.scrollTop = position * scale + MARGIN - pixels;
  render();
}

function zoom(/** @type {number} */ factor, pixels = view.clientHeight / 2) {
  show(scale * factor, rowAt(pixels), pixels);
}

/** Shows the events that lead to the violation, as many as stay legible. */
function showViolation() {
  const room = view.clientHeight - 2 * MARGIN;
  if (!failure) return show(USUAL_ROW, 0, MARGIN);
  const evidence = layout.items.filter((item) => item.relevance === "marked");
  const first = evidence.reduce((least, item) => Math.min(least, item.start.y), failure.start.y);
  const isToScale = input("axis").value === "time";
  // A short run is shown from its start, because the cause often precedes the operations that reveal it.
  const isShort = !isToScale && (failure.start.y * TIGHT_ROW <= room || evidence.length === 1);
  const fitting = room / Math.max(1e-6, isShort ? failure.start.y : (failure.start.y - first) * 1.1);
  const wanted = isToScale ? fitting : Math.min(Math.max(fitting, TIGHT_ROW + 0.01), isShort ? USUAL_ROW : 17);
  show(wanted, failure.start.y, room + MARGIN);
}

/** Applies the filters, and keeps the event in the middle of the view in its place. */
function refilter() {
  const middle = rowAt(view.clientHeight / 2);
  const anchor = layout.rows.find((row) => row.point.y >= middle)?.point.order ?? Infinity;
  const filter = {
    key: keys[keyMenu.selectedIndex - 1] ?? null,
    show: input("show").value,
    lanes: chosenLanes(),
    text: input("text").value.toLowerCase(),
  };
  layout = arrange(run.items.filter((item) => passes(item, filter)), input("axis").value === "time", nameOf);
  columns = placeLanes(layout.items, filter.lanes, view.clientWidth);
  const hidden = run.items.length - layout.items.length;
  byId("count").textContent = hidden ? `Filters hide ${hidden} of ${run.items.length} items` : "";
  const position = layout.rows.find((row) => row.point.order >= anchor)?.point.y ?? layout.height;
  show(scale, position, view.clientHeight / 2);
}

function render() {
  const [width, height, ratio] = [view.clientWidth, view.clientHeight, window.devicePixelRatio];
  const [top, bottom] = [rowAt(-8), rowAt(height + 8)];
  const items = layout.items.filter((item) => item.start.y <= bottom && bottomOf(item) >= top);
  const rows = legibleRows(layout.rows, top, bottom, (TIGHT_ROW - 0.5) / scale);
  Object.assign(canvas, { width: width * ratio, height: height * ratio });
  Object.assign(canvas.style, { width: `${width}px`, height: `${height}px` });
  const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  pen.scale(ratio, ratio);
  const [style, offset] = [getComputedStyle(document.body), MARGIN - view.scrollTop];
  /** @type {Record<string, string>} */
  const colors = {};
  const color = (/** @type {string} */ name) => (colors[name] ??= style.getPropertyValue(`--${name}`));
  const toPixels = (/** @type {number} */ position) => position * scale + offset;
  shapes = [];
  draw({ pen, ...columns, width, height, toPixels, color, selected, shapes }, items, rows);
  renderRows(rows, toPixels);
  renderLanes(items.filter((item) => item.start.y <= rowAt(0) && bottomOf(item) > rowAt(0)));
}

/**
 * @param {import("./layout.js").Row[]} rows
 * @param {(position: number) => number} toPixels
 */
function renderRows(rows, toPixels) {
  const list = byId("rows");
  list.replaceChildren();
  list.style.setProperty("--text-left", `${columns.textLeft}px`);
  for (const { item, point, text } of rows) {
    const tone = toneOf(item);
    const row = add(list, "div", "", `row ${tone} ${item.kind}${item === selected ? " selected" : ""}`);
    row.style.top = `${toPixels(point.y) - 8}px`;
    row.title = text;
    row.onclick = () => select(item);
    add(row, "time", ms(point.at));
    add(row, "span", `${tone === "necessary" ? "★ " : ""}${text.replaceAll("\n", " ")}`);
  }
}

/**
 * Renders the heads of the lanes, with the statuses and the faults that hold at the top of the view.
 * @param {PageItem[]} current
 */
function renderLanes(current) {
  const [heads, chosen] = [byId("lanes"), chosenLanes()];
  heads.replaceChildren();
  Object.assign(add(heads, "div", "ms ↓").style, { width: "88px", textAlign: "right" });
  let free = 0;
  for (const [name, lane] of columns.lanes) {
    const head = add(heads, "button", "", lane.width < 36 ? "narrow" : "");
    const status = current.find((item) => isStatus(item) && item.lanes[0] === name)?.label ?? "";
    // Where lanes are too narrow for every name, the others have theirs in a tooltip.
    const hasRoom = lane.left >= free || lane.width >= 36;
    add(head, "b", nameOf(name)).hidden = !hasRoom;
    if (hasRoom) free = lane.left + 11;
    if (lane.width >= 36) add(head, "span", status || (name.startsWith("c") ? "client" : ""));
    Object.assign(head.style, { left: `${lane.left}px`, width: `${lane.width}px` });
    head.title = `${nameOf(name)} ${status}\nClick to filter`;
    head.setAttribute("aria-pressed", String(chosen.has(name)));
    head.onclick = () => {
      if (!chosen.delete(name)) chosen.add(name);
      input("nodes").value = [...chosen].map(nameOf).join(" ");
      refilter();
    };
  }
  const faults = current.filter((item) => item.kind === "fault").map((item) => item.start.text);
  const active = add(heads, "div", faults.length ? `Active from above: ${faults.join("; ")}` : "", "fault");
  active.style.left = `${columns.textLeft - 4}px`;
  active.title = faults.join("\n");
}

const isStatus = (/** @type {PageItem} */ item) => item.kind === "status" || item.kind === "down";

/** Shows an item's details, or hides them. */
function select(/** @type {PageItem|null} */ item) {
  selected = item;
  byId("details").hidden = !item;
  render();
  if (!item) return;
  const { order } = item.kind === "message" ? (item.end ?? item.start) : item.start;
  const current = run.items.filter((other) => other.start.order <= order && (other.end?.order ?? Infinity) > order);
  const statuses = current.filter((other) => isStatus(other) && item.lanes.includes(other.lanes[0]));
  const facts = [
    [item.kind, item.lanes.map(nameOf).join(item.kind === "fault" ? ", " : " → ") || item.label],
    ["key", item.key],
    [`${ms(item.start.at)} ms`, item.start.text || "sent"],
    [`${ms(item.end?.at ?? 0)} ms`, item.end && (item.end.text || (item.state === "lost" ? "the node crashes before the fsync" : "ends"))],
    ["duration", item.end && duration(item.end.at - item.start.at)],
    ["in full", item.kind === "message" ? item.detail : ""],
    ["status", statuses.map((other) => `${nameOf(other.lanes[0])}: ${other.label}`).join("\n")],
    ["faults", current.flatMap((other) => (other.kind === "fault" ? other.start.text : [])).join("\n")],
  ];
  byId("facts").replaceChildren();
  for (const [name, value] of facts.filter(([, value]) => value)) {
    add(byId("facts"), "dt", name);
    add(byId("facts"), "dd", value);
  }
}

/** Scrolls to an item and selects it, clearing the filters if they hide it. */
function reveal(/** @type {PageItem} */ item) {
  showTab("diagram");
  if (!layout.items.includes(item)) {
    input("nodes").value = input("text").value = "";
    input("show").value = "all";
    keyMenu.selectedIndex = 0;
    refilter();
  }
  const point = item.kind === "message" ? (item.end ?? item.start) : item.start;
  show(Math.max(scale, TIGHT_ROW), point.y, view.clientHeight / 3);
  select(item);
}

/**
 * Lists the last few items under a heading of the summary, each as a link into the diagram.
 * @param {string} heading
 * @param {PageItem[]} items
 */
function summarize(heading, items) {
  if (items.length === 0) return;
  const shown = items.slice(-MAX_SUMMARY_LINES);
  add(byId("evidence"), "dt", shown.length < items.length ? `${heading} (last ${shown.length} of ${items.length})` : heading);
  const list = add(byId("evidence"), "dd");
  for (const item of shown) {
    const [from, to] = [ms(item.start.at), item.end && ms(item.end.at)];
    const when = to === undefined ? `from ${from} ms` : to === from ? `at ${from} ms` : `${from} to ${to} ms`;
    const what = item.kind === "operation" ? `${item.start.text} ⇒ ${item.detail ?? "no reply"}` : item.start.text || item.end?.text;
    const link = add(add(list, "div"), "button", `${what?.slice(0, 200)}  `, toneOf(item));
    add(link, "span", `(${when})`, "muted");
    link.onclick = () => reveal(item);
  }
}

/**
 * Shows a cycle between the first line of the violation and the rest, which could otherwise push it out of view.
 * @param {PageCycle} cycle
 * @param {string} what
 */
function explainCycle(cycle, what) {
  const [headline, ...rest] = what.split("\n");
  byId("summary").classList.add("cyclic");
  byId("what").textContent = headline;
  Object.assign(byId("explanation"), { textContent: rest.join("\n"), hidden: rest.length === 0 });

  renderCycle(byId("cycle"), cycle, ({ order }) => {
    const item = run.items.find(({ kind, start }) => kind === "operation" && start.order === order);
    if (item) reveal(item);
  });
}

function renderSummary() {
  const { violation } = run;
  document.title = violation ? `FAILED ${violation.property}` : "All properties held";
  byId("verdict").textContent = document.title;
  byId("story").textContent = run.story;
  // The story's first sentence describes the scenario. Of its legend, the part on `>` does not apply to the diagram.
  const scenario = run.story.split(/\n(?! {2}\S)/)[0];
  byId("about").textContent = `${scenario}. ${violation?.legend?.replace(/[;.] > marks [^.]*/, "") ?? ""}`;
  const notice = run.omitted
    ? `This run is too long for one page: it shows ${run.items.length} items and omits ${run.omitted}: unrelated ones first, then those furthest from ${violation ? "the violation" : "the start"}.`
    : run.items.every((item) => item === failure) ? "This run recorded no events. Run it with keep_text." : "";
  Object.assign(byId("notice"), { textContent: notice, hidden: !notice });
  if (run.incomplete) {
    const [headline, ...omissions] = run.incomplete;
    document.title = "Incomplete run";
    byId("summary").className = "incomplete";
    byId("verdict").textContent = headline;
    byId("what").textContent = `\n${omissions.join("\n")}`;
  }
  if (!violation) return;
  byId("summary").className = "failed";
  const what = violation.key ? `${violation.what} (key ${JSON.stringify(violation.key)})` : violation.what;
  if (run.cycle) explainCycle(run.cycle, what);
  else byId("what").textContent = what;

  const inCycle = new Set(run.cycle?.edges.map((edge) => edge.from.order));
  summarize("Shown by", marked.filter((item) => item.kind === "operation" && !inCycle.has(item.start.order)));
  summarize("Needs", marked.filter((item) => item.kind === "message"));
  summarize("Faults", run.items.filter((item) => item.kind === "fault" && item.start.order <= (failure?.start.order ?? 0)));
  for (const [heading, lines] of Object.entries({ "Final state": violation.held, "Also failed": violation.also })) {
    if (lines.length === 0) continue;
    add(byId("evidence"), "dt", heading);
    add(byId("evidence"), "dd", lines.join(";  "));
  }
}

function showTab(/** @type {string} */ chosen) {
  for (const tab of TABS) {
    byId(tab).hidden = tab !== chosen;
    byId(`show-${tab}`).setAttribute("aria-pressed", String(tab === chosen));
  }
}

/** Offers the log of each program, and opens the first. */
function renderLogs(/** @type {NodeLog[]} */ logs) {
  for (const symbol of document.querySelectorAll("[data-without-programs]")) symbol.remove();
  byId("show-logs").hidden = logs.length === 0;

  const buttons = logs.map((log) => add(byId("log-nodes"), "button", nameOf(log.lane)));
  logs.forEach(({ text, omitted }, index) => {
    buttons[index].onclick = () => {
      for (const button of buttons) button.setAttribute("aria-pressed", String(button === buttons[index]));
      byId("log").textContent = omitted ? `${omitted} earlier lines are omitted; replay --logs has all.\n${text}` : text;
    };
  });
  buttons[0]?.click();
}

function listen() {
  for (const tab of TABS) byId(`show-${tab}`).onclick = () => showTab(tab);
  byId("zoom-in").onclick = () => zoom(1.5);
  byId("zoom-out").onclick = () => zoom(1 / 1.5);
  byId("focus").onclick = showViolation;
  byId("fit").onclick = () => show(0, 0, MARGIN);
  byId("close").onclick = () => select(null);
  for (const id of ["key", "show", "nodes", "text"]) byId(id).oninput = refilter;
  byId("axis").oninput = () => {
    refilter();
    showViolation();
  };
  view.onscroll = render;
  canvas.onclick = (event) => select(itemAt(shapes, event.offsetX, event.offsetY));
  canvas.onmousemove = (event) => (canvas.style.cursor = itemAt(shapes, event.offsetX, event.offsetY) ? "pointer" : "");
  view.addEventListener("wheel", (event) => {
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    zoom(Math.exp(-event.deltaY / 300), event.clientY - view.getBoundingClientRect().top);
  }, { passive: false });
  document.onkeydown = (event) => {
    if (event.key === "Escape") select(null);
    if (event.target instanceof HTMLInputElement || event.ctrlKey || event.metaKey) return;
    if (["+", "=", "-"].includes(event.key)) zoom(event.key === "-" ? 1 / 1.5 : 1.5);
  };
  matchMedia("(prefers-color-scheme: dark)").onchange = render;
  let size = `${view.clientWidth} ${view.clientHeight}`;
  new ResizeObserver(() => {
    const next = `${view.clientWidth} ${view.clientHeight}`;
    if (view.clientHeight === 0 || next === size) return;
    size = next;
    columns = placeLanes(layout.items, chosenLanes(), view.clientWidth);
    zoom(1, 0);
  }).observe(view);
}

renderSummary();
if (run.logs) renderLogs(run.logs);
if (run.names) input("nodes").placeholder = run.names.slice(0, 2).join(" ");
for (const key of keys) add(keyMenu, "option", key.slice(0, 80));
const markedKeys = new Set(marked.flatMap((item) => item.key ?? []));
if (markedKeys.size <= 1) keyMenu.selectedIndex = keys.findIndex((key) => key === run.violation?.key) + 1;
const unrelated = run.items.filter((item) => item.relevance === "unrelated").length;
const hasRelated = run.items.some((item) => item.kind === "message" && item.relevance !== "unrelated");
if (unrelated <= FEW_UNRELATED || (!hasRelated && !run.violation?.key && !run.logs)) input("show").value = "all";
byId("focus").hidden = !failure;
refilter();
showViolation();
listen();
