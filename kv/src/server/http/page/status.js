// The status page. Polls status.json, and updates the page in place so that focus and selected text survive.

/**
 * @typedef {object} Vitals
 * @property {number} commands_per_second
 * @property {number} records
 * @property {number} dataset_bytes
 * @property {number} max_memory 0 means no limit.
 * @property {number} records_behind
 * @property {number} peers_to_compare
 * @property {number} hints
 * @property {number} slots_to_pull
 * @property {number} slots_to_hand_over
 *
 * @typedef {object} Member
 * @property {string} id
 * @property {string} address
 * @property {string | null} client
 * @property {"Joining" | "Active" | "Leaving" | "Evicted"} state
 * @property {"alive" | "suspect" | "down" | null} seems
 * @property {string} health
 * @property {boolean} slow
 * @property {number | null} clock_offset_us
 * @property {number} slots
 * @property {number} share
 * @property {string | null} zone
 * @property {number} weight
 * @property {Vitals | null} vitals Null if the member is unreachable.
 *
 * @typedef {object} Ring
 * @property {string} cluster
 * @property {string} node
 * @property {number} epoch
 * @property {number} replication
 * @property {number} size
 * @property {[number, string][]} ranges The first slot and the owner of each range, sorted by slot.
 * @property {{slots_total: number, slots_remaining: number} | null} change
 * @property {{message: string, command: string | null} | null} blocked
 * @property {Member[]} members
 * @property {boolean} rebalancing
 * @property {boolean} survives_zone_loss
 * @property {string | null} zone_summary Null if the members have no zones.
 *
 * @typedef {object} Status
 * @property {string} version
 * @property {number} uptime_seconds
 * @property {string} health
 * @property {boolean} ready
 * @property {string | null} not_ready
 * @property {Ring | null} ring
 *
 * @typedef {"good" | "warn" | "bad" | ""} Tone
 */

const POLL_INTERVAL_MS = 1000;
const POLL_TIMEOUT_MS = 3000;
/** Above this many members, rows are compact and the members that need attention come first. */
const DENSE_MEMBERS = 12;
const MEMORY_WARNING_RATIO = 0.9;
const CLOCK_WARNING_US = 250_000;
/** The inner and outer radius of a member's arcs. */
const RADII = { up: [69, 91], joining: [69, 102], down: [58, 67] };
const UNKNOWN = "–";

/** @type {Map<string, {row: HTMLElement, arc: SVGPathElement}>} */
const views = new Map();
/** @type {Ring | null} */
let ring = null;
/** @type {Date | null} */
let lastAnswer = null;
/** @type {string | undefined} */
let hovered;

/** @param {string} selector @param {ParentNode} parent */
function find(selector, parent = document) {
  return /** @type {HTMLElement} */ (parent.querySelector(selector));
}

/** Sets an element's text and tone. @param {Element} element @param {string} text @param {Tone} [tone] */
function write(element, text, tone) {
  if (element.textContent !== text) element.textContent = text;
  if (tone === undefined) return;
  for (const name of ["good", "warn", "bad"]) element.classList.toggle(name, name === tone);
}

/** Shows a banner, or hides it if the text is empty. @param {string} selector @param {string} text */
function banner(selector, text) {
  write(find(selector), text);
  find(selector).hidden = !text;
}

const count = (/** @type {number} */ value) => Math.round(value).toLocaleString("en-US");
const percent = (/** @type {number} */ ratio) => `${(100 * ratio).toFixed(1)}%`;
const plural = (/** @type {number} */ value, /** @type {string} */ noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
const number = (/** @type {Member} */ member) => Number(member.id.slice(1));
const isDown = (/** @type {Member} */ member) => member.seems === "down" || member.health === "unreachable";

/** @param {number} value */
function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  const scaled = value / 1024 ** power;
  return `${Number(scaled.toFixed(scaled < 100 ? 1 : 0))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} seconds */
function duration(seconds) {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** @param {number} microseconds */
function offset(microseconds) {
  const size = Math.abs(microseconds);
  if (size < 50) return "0 ms";
  const text = size < 1e6 ? `${(size / 1e3).toFixed(size < 1e4 ? 1 : 0)} ms` : `${(size / 1e6).toFixed(1)} s`;
  return (microseconds < 0 ? "−" : "+") + text;
}

/** @param {Member} member @returns {keyof RADII} */
function shape(member) {
  if (isDown(member)) return "down";
  return member.state === "Joining" ? "joining" : "up";
}

/** @param {Member} member @returns {[string, Tone]} */
function health(member) {
  if (isDown(member)) return [member.seems === "down" ? "down" : "unreachable", "bad"];
  if (member.health !== "ok") return [member.health.replaceAll("_", " "), member.health === "loading" ? "warn" : "bad"];
  if (member.seems === "suspect") return ["suspect", "warn"];
  if (memoryTone(member) === "bad") return ["memory full", "bad"];
  return member.slow ? ["slow", "warn"] : ["ok", "good"];
}

/** @param {Member} member @returns {Tone} */
function memoryTone({ vitals }) {
  const ratio = vitals?.max_memory ? vitals.dataset_bytes / vitals.max_memory : 0;
  if (ratio >= 1) return "bad";
  return ratio >= MEMORY_WARNING_RATIO ? "warn" : "";
}

/** @param {Member} member @returns {Tone} */
function clockTone(member) {
  return Math.abs(member.clock_offset_us ?? 0) >= CLOCK_WARNING_US ? "warn" : "";
}

/** Returns a rank that is lower for members that need attention sooner. @param {Member} member */
function urgency(member) {
  const tones = [health(member)[1], memoryTone(member), clockTone(member)];
  return [isDown(member), tones.includes("bad"), member.state !== "Active", tones.includes("warn"), true].indexOf(true);
}

/** Returns a member's row and arc, which are created on first use. @param {Member} member */
function viewOf(member) {
  const known = views.get(member.id);
  if (known) return known;

  const template = /** @type {HTMLTemplateElement} */ (find("#row"));
  const row = document.importNode(find("tr", template.content), true);
  const arc = document.createElementNS("http://www.w3.org/2000/svg", "path");
  for (const element of [row, arc]) {
    element.dataset.member = member.id;
    // Steps of the golden angle keep the hues of consecutive ids far apart.
    element.style.setProperty("--hue", String((115 + number(member) * 137.508) % 360));
    element.style.setProperty("--shade", String([0, -0.08, 0.08][number(member) % 3]));
  }

  find("#arcs").append(arc);
  views.set(member.id, { row, arc });
  return { row, arc };
}

/** @param {HTMLElement} row @param {Member} member */
function drawIdentity(row, member) {
  const { vitals } = member;
  find("i", row).className = shape(member);
  write(find(".id", row), member.id);
  find(".self", row).hidden = member.id !== ring?.node;

  write(find(".address", row), member.client ?? member.address);
  find(".address", row).title = `client ${member.client ?? "unknown"}\npeer ${member.address}`;

  const weight = ring?.members.some((other) => other.weight > 1) ? `weight ${member.weight}` : "";
  write(find(".placement", row), [member.zone && `zone ${member.zone}`, weight].filter(Boolean).join(" · "));
  find(".placement", row).title = find(".placement", row).textContent ?? "";

  write(find(".state", row), member.state);
  find(".state", row).classList.toggle("changing", member.state !== "Active");
  const handover = vitals?.slots_to_hand_over ? `${count(vitals.slots_to_hand_over)} to hand over` : "";
  write(find(".moving", row), vitals?.slots_to_pull ? `${count(vitals.slots_to_pull)} to pull` : handover);

  write(find(".health", row), ...health(member));
  write(find(".share", row), percent(member.share));
}

/** @param {HTMLElement} row @param {Member} member */
function drawVitals(row, member) {
  const { vitals, clock_offset_us: clock } = member;
  write(find(".rate", row), vitals ? count(vitals.commands_per_second) : UNKNOWN);
  write(find(".records", row), vitals ? count(vitals.records) : UNKNOWN);

  const limit = vitals?.max_memory ? ` / ${bytes(vitals.max_memory)}` : "";
  write(find(".memory", row), vitals ? bytes(vitals.dataset_bytes) + limit : UNKNOWN, memoryTone(member));
  find(".gauge", row).hidden = !limit;
  if (vitals?.max_memory) find(".gauge span", row).style.width = percent(Math.min(1, vitals.dataset_bytes / vitals.max_memory));

  // Until a member has compared with every peer, it may be missing more records than it knows of.
  const behind = vitals ? (vitals.peers_to_compare ? "≥ " : "") + count(vitals.records_behind) : UNKNOWN;
  write(find(".behind", row), behind, vitals?.records_behind ? "warn" : "");
  find(".behind", row).title = vitals?.peers_to_compare ? `${plural(vitals.peers_to_compare, "peer")} still to compare with` : "";

  write(find(".hints", row), vitals ? count(vitals.hints) : UNKNOWN, vitals?.hints ? "warn" : "");
  write(find(".clock", row), clock === null ? UNKNOWN : offset(clock), clockTone(member));
}

/** @param {Member[]} members */
function drawTable(members) {
  for (const [id, { row, arc }] of views) {
    if (members.some((member) => member.id === id)) continue;
    row.remove();
    arc.remove();
    views.delete(id);
  }

  const body = find("tbody");
  const focused = document.activeElement;
  const dense = members.length > DENSE_MEMBERS;
  body.classList.toggle("dense", dense);

  const sorted = members.toSorted((a, b) => (dense ? urgency(a) - urgency(b) : 0) || number(a) - number(b));
  sorted.forEach((member, index) => {
    const { row } = viewOf(member);
    drawIdentity(row, member);
    drawVitals(row, member);
    if (body.children[index] !== row) body.insertBefore(row, body.children[index] ?? null);
  });

  // A row loses the focus when it moves.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/** Returns the outline of a ring segment. @param {number} from @param {number} to In turns. @param {number[]} radii */
function segment(from, to, [inner, outer]) {
  const point = (/** @type {number} */ turns, /** @type {number} */ radius) =>
    [Math.sin, (/** @type {number} */ angle) => -Math.cos(angle)].map((axis) => (radius * axis(2 * Math.PI * turns)).toFixed(2));

  // One SVG arc cannot draw a full circle, so each side has two.
  const middle = (from + to) / 2;
  const outward = [middle, to].map((turns) => `A${outer},${outer} 0 0 1 ${point(turns, outer)}`).join("");
  const inward = [middle, from].map((turns) => `A${inner},${inner} 0 0 0 ${point(turns, inner)}`).join("");
  return `M${point(from, outer)}${outward}L${point(to, inner)}${inward}Z`;
}

/** @param {Ring} ring */
function drawRing({ members, ranges, size }) {
  /** @type {Map<string, number[][]>} */
  const spans = new Map(members.map((member) => [member.id, []]));
  ranges.forEach(([first, owner], index) => spans.get(owner)?.push([first / size, (ranges[index + 1]?.[0] ?? size) / size]));

  for (const member of members) {
    const { arc } = viewOf(member);
    const outline = (spans.get(member.id) ?? []).map(([from, to]) => segment(from, to, RADII[shape(member)])).join("");
    if (arc.getAttribute("d") !== outline) arc.setAttribute("d", outline);
    for (const name of Object.keys(RADII)) arc.classList.toggle(name, name === shape(member));
  }
}

/** Returns the id of the member whose row or arc contains an element. @param {EventTarget | null} target */
function memberAt(target) {
  return (target instanceof Element && target.closest("[data-member]")?.getAttribute("data-member")) || undefined;
}

/** Highlights the member under the pointer, or else the focused one, and describes it in the ring's center. */
function drawSelection() {
  if (!ring) return;
  const selected = hovered ?? memberAt(document.activeElement);
  for (const [id, { row, arc }] of views) {
    for (const element of [row, arc]) element.classList.toggle("selected", id === selected);
  }

  const member = ring.members.find(({ id }) => id === selected);
  const lines = member
    ? [member.id, `${member.state}, ${health(member)[0]}`, `replica of ${plural(member.slots, "slot")}`]
    : [`Epoch ${ring.epoch}`, plural(ring.members.length, "member"), `replication ${ring.replication}`];
  ["#center-title", "#center-first", "#center-second"].forEach((selector, index) => write(find(selector), lines[index]));
}

/** @param {Member[]} members */
function drawSummary(members) {
  const sum = (/** @type {keyof Vitals} */ field) => members.reduce((total, { vitals }) => total + (vitals?.[field] ?? 0), 0);
  const up = members.filter((member) => !isDown(member)).length;
  write(find("#up"), `${up} of ${members.length}`, up < members.length ? "bad" : "");
  write(find("#rate"), count(sum("commands_per_second")));
  write(find("#memory"), bytes(sum("dataset_bytes")));
  write(find("#behind"), count(sum("records_behind")), sum("records_behind") ? "warn" : "");
}

/** @param {Ring} ring */
function drawZones({ zone_summary: summary, survives_zone_loss: survives }) {
  find("#zones-tile").hidden = !summary;
  find("#zones-tile").title = summary ? `The cluster ${summary}.` : "";
  write(find("#zones"), survives ? "survived" : "not survived", survives ? "good" : "warn");
  banner("#zone-risk", summary && !survives ? `The cluster ${summary}.` : "");
}

/** @param {Ring} ring */
function drawChange({ change, members, rebalancing }) {
  find("#change").hidden = !change;
  if (!change) return;

  const causes = members.filter(({ state }) => state !== "Active").map(({ id, state }) => `${id} ${state.toLowerCase()}`);
  const title = rebalancing ? "Rebalance" : "Membership change";
  write(find("#change-title"), causes.length ? `${title}: ${causes.join(", ")}` : title);

  const moved = Math.max(0, change.slots_total - change.slots_remaining);
  const ratio = change.slots_total ? moved / change.slots_total : 1;
  write(find("#change-count"), `${count(moved)} of ${plural(change.slots_total, "slot")} moved (${Math.floor(100 * ratio)}%)`);
  find("#progress").setAttribute("value", String(ratio));
}

/** Returns what an operator must know about the node that serves this page, if anything. @param {Status} status */
function notice(status) {
  const reason = status.not_ready ? ` Reason: ${status.not_ready}` : "";
  if (!status.ring) return `This node is not in a ring yet.${reason}`;
  if (!status.ready) return `This node is not ready.${reason}`;
  return status.health === "ok" ? "" : `This node cannot serve requests: ${status.health.replaceAll("_", " ")}.`;
}

/** @param {Status} status */
function draw(status) {
  ring = status.ring;
  document.title = ring ? `Orrery ${ring.node}` : "Orrery";
  write(find("#node"), ring?.node ?? "");
  write(find("#readiness"), status.ready ? "ready" : "not ready", status.ready ? "good" : "warn");
  const facts = [ring && `cluster ${ring.cluster}`, `version ${status.version}`, `up ${duration(status.uptime_seconds)}`];
  write(find("#about"), facts.filter(Boolean).join(" · "));

  banner("#notice", notice(status));
  banner("#blocked", ring?.blocked ? `Blocked: ${ring.blocked.message}` : "");

  find("main").hidden = !ring;
  if (!ring) return;
  drawChange(ring);
  drawSummary(ring.members);
  drawZones(ring);
  drawTable(ring.members);
  drawRing(ring);
  drawSelection();
}

/** Returns the node's status, or a sentence that says why there is none. @returns {Promise<Status | string>} */
async function fetchStatus() {
  // fetch rejects a URL with credentials, which a relative URL would inherit from the page's.
  const url = new URL("status.json", location.origin + location.pathname);
  try {
    const response = await fetch(url, { cache: "no-store", signal: AbortSignal.timeout(POLL_TIMEOUT_MS) });
    if (response.ok) return await response.json();
    const denied = response.status === 401 || response.status === 403;
    return `This node answers with HTTP ${response.status}.${denied ? " Log in as a user with +info and +ring." : ""}`;
  } catch {
    return "This node is not answering.";
  }
}

async function poll() {
  const status = await fetchStatus();
  setTimeout(poll, POLL_INTERVAL_MS);

  document.body.classList.toggle("stale", typeof status === "string");
  if (typeof status === "string") {
    banner("#offline", status + (lastAnswer ? ` The page shows its state at ${lastAnswer.toLocaleString()}.` : ""));
    write(find("#readiness"), "no data", "bad");
    return;
  }

  lastAnswer = new Date();
  banner("#offline", "");
  draw(status);
}

for (const type of ["pointerover", "pointerleave"]) {
  find("main").addEventListener(type, (event) => {
    hovered = memberAt(event.target);
    drawSelection();
  });
}
for (const type of ["focusin", "focusout"]) find("main").addEventListener(type, drawSelection);
poll();
