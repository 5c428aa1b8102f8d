// Keeps the verdict, the tabs' counts and each element with data-refresh="SECONDS" current.
// A hidden tab asks for nothing.

import { all, copyResult, currentAddress, isInUse, load, replace, setText, updateTimes } from "./page.mjs";
import { panel, panelAddress, updateRow } from "./panel.mjs";

const VERDICT_SECONDS = 5;
const TICK_MS = 500;
/** How long the list of events stays still after the pointer has moved over it. */
const POINTER_REST_MS = 2000;

let updatedAt = Date.now();
let pointerMovedAt = 0;
/** Why the page is not current, if it is not. */
let trouble = "";

document.addEventListener("pointermove", ({ target }) => {
  if (target instanceof Element && target.closest("#events")) pointerMovedAt = Date.now();
});

/** @type {(list: HTMLElement) => Map<number, Element | null>} */
const rowsBySeq = (list) => new Map(all("[data-seq]", list).map((link) => [Number(link.dataset.seq), link.closest("tr")]));

/**
 * Shows the newest events. While the user reads the list or aims at a row, no row moves, and a link
 * counts the new ones instead.
 * @type {(old: HTMLElement, newer: HTMLElement) => void}
 */
const updateEvents = (old, newer) => {
  const [oldRows, newerRows] = [rowsBySeq(old), rowsBySeq(newer)];
  const hasSameRows = [...oldRows.keys()].join() === [...newerRows.keys()].join();
  const isScrolled = old.getBoundingClientRect().top < 0;
  const mustStayStill = panel.isConnected || isScrolled || Date.now() - pointerMovedAt < POINTER_REST_MS || isInUse(old);

  let waiting = 0;
  if (hasSameRows || mustStayStill) {
    for (const [seq, row] of newerRows) {
      const twin = oldRows.get(seq);
      if (row && twin) copyResult(row, twin);
      else waiting++;
    }
  } else {
    for (const [seq, row] of newerRows) row?.classList.toggle("new", !oldRows.has(seq));
    replace(old, newer);
  }

  const more = waiting === newerRows.size && newer.querySelector("[rel=next]") ? "+" : "";
  for (const link of all("#new-events")) {
    setText(link, `${waiting}${more} new event${waiting === 1 ? "" : "s"}`);
    link.hidden = waiting === 0;
  }
};

/** @type {(root: HTMLElement, page: Document) => void} */
const updateRegions = (root, page) => {
  const marked = all("[data-refresh]", page);
  for (const [index, old] of all("[data-refresh]", root).entries()) {
    const newer = old.id ? page.getElementById(old.id) : marked[index];
    if (!newer) {
      // A page that has no such element any more has reached its final state.
      const main = all("main", page)[0];
      if (main && root.matches("main") && !isInUse(root)) replace(root, main);
      return;
    }
    if (old.id === "events") updateEvents(old, newer);
    else if (!isInUse(old)) replace(old, newer);
  }
};

/** @type {(page: Document) => void} */
const updateHeader = (page) => {
  const [old, newer] = [all("#verdict")[0], all("#verdict", page)[0]];
  if (old && newer && !isInUse(old)) replace(old, newer);
  for (const count of all("[data-count]")) {
    const twin = page.querySelector(`[data-count="${count.dataset.count}"]`);
    if (twin) Object.assign(count, { className: twin.className, textContent: twin.textContent });
  }
};

/**
 * Updates the page, and the event that is open beside it. Returns why that failed, if it did.
 * @type {() => Promise<string>}
 */
const refresh = async () => {
  const address = currentAddress();
  const { page, path, isOk } = await load(document.querySelector("main [data-refresh]") ? address : "/verdict");
  if (path === "/login") return "logged out";
  if (!isOk) return "connection lost";
  updateHeader(page);
  // A filter may have changed meanwhile.
  if (address === currentAddress()) for (const main of all("main")) updateRegions(main, page);

  const event = panelAddress();
  const region = panel.querySelector("[data-refresh]");
  if (event && region) {
    const answer = await load(event);
    if (region.isConnected && event === panelAddress()) updateRegions(panel, answer.page);
    updateRow();
  }
  updatedAt = Date.now();
  return "";
};

/** @type {() => void} */
const showAges = () => {
  updateTimes(document);
  const updated = `updated ${Math.floor((Date.now() - updatedAt) / 1000)} s ago`;
  for (const label of all("#updated")) setText(label, trouble ? `${trouble}; ${updated}` : updated);
  document.body.classList.toggle("stale", trouble !== "");
};

/** @type {() => Promise<void>} */
export const keepCurrent = async () => {
  showAges();
  setInterval(showAges, 1000);

  let endedAt = Date.now();
  let tookMs = 0;
  while (document.querySelector("#verdict")) {
    await new Promise((resolve) => setTimeout(resolve, TICK_MS));
    const intervals = all("[data-refresh]").map((region) => Number(region.dataset.refresh));
    const seconds = intervals.length > 0 ? Math.min(...intervals) : VERDICT_SECONDS;
    // A slow page is polled less often, so that open tabs cannot keep the database busy.
    const pauseMs = Math.max(seconds * 1000, Math.min(tookMs * 10, 60_000));
    if (document.hidden || Date.now() - endedAt < pauseMs) continue;

    const beganAt = Date.now();
    trouble = await refresh().catch(() => "connection lost");
    endedAt = Date.now();
    tookMs = endedAt - beganAt;
    showAges();
  }
};
