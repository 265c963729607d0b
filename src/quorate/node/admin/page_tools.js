// What the pages of a node and of a machine share. Each defines `refresh`, and calls `poll`.
"use strict";

const POLL_MS = 1000;
const TIMEOUT_MS = 2000;
const options = new URLSearchParams(location.hash.slice(1));
const refused = new Set(); // paths that need a credential
let newest = null; // the last status of the node that serves this page

const byId = (id) => document.getElementById(id);
const count = (n, one, many = `${one}s`) => `${n.toLocaleString("en")} ${n === 1 ? one : many}`;
const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");

function duration(ms) {
  const units = [[86_400_000, "days"], [3_600_000, "h"], [60_000, "min"], [1000, "s"]];
  const [size, unit] = units.find(([size]) => ms >= 2 * size) ?? [1, "ms"];
  return `${Math.max(0, Math.round(ms / size))} ${unit}`;
}

function make(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

const trouble = (words) => make("span", { className: "trouble" }, `✕ ${words}`);

// Unchanged content stays, and with it the reader's selection.
function fill(id, ...children) {
  const old = byId(id);
  const fresh = old.cloneNode();
  fresh.append(...children);
  if (!fresh.isEqualNode(old)) old.replaceChildren(...fresh.childNodes);
}

function fillTable(id, headings, rows) {
  // On a phone, a cell shows its `abbr` in place of the row of headings.
  const abbr = (column) => (typeof headings[column] === "string" ? headings[column] : "");
  const row = (tag, cells) => make("tr", {}, ...cells.map((cell, column) => (
    make(tag, { abbr: abbr(column) }, ...[cell].flat()))));
  fill(id, ...(rows.length ? [row("th", headings)] : []), ...rows.map((cells) => row("td", cells)));
}

function showVerdict(level, verdict, details, notes = []) {
  byId("summary").className = `wide ${level}`;
  fill("verdict", verdict);
  fill("details", details);
  fill("notes", ...notes.map((note) => make("li", {}, note)));
  document.title = `${verdict} · quorate`;
}

function request(url, mode) {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  return fetch(url, { mode, signal, cache: "no-store" }).catch(() => null);
}

async function get(path) {
  const response = await request(path, "same-origin");
  refused[[401, 403].includes(response?.status) ? "add" : "delete"](path);
  return response?.ok ? response.json().catch(() => null) : null;
}

// `quorate up` lists its nodes in the link. Ports only, so that a link cannot lead to another host.
async function moveToAnotherNode() {
  for (const port of (options.get("ports") ?? "").split(",").slice(0, 9)) {
    const other = Object.assign(new URL(location), { port });
    if (port && other.port !== location.port && await request(new URL("live", other), "no-cors")) {
      location.replace(other);
      return;
    }
  }
}

async function poll() {
  try {
    if (!document.hidden || !newest) await refresh();
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

if (options.has("theme")) document.documentElement.dataset.theme = options.get("theme");
