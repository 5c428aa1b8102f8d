// Keeps the verdict, the tabs' counts and each element with data-refresh="SECONDS" current.
// What cannot be replaced says that it is out of date. A hidden tab asks for nothing.

import { all, copyResult, create, currentAddress, isInUse, isSame, load, replace, setText, updateTimes, wording } from "./page.mjs";
import { findOpenEvent, panel, panelAddress, updateRow } from "./panel.mjs";

const VERDICT_SECONDS = 5;
const TICK_MS = 500;
/** How long the list of events stays still after the pointer has moved over it. */
const POINTER_REST_MS = 2000;

let updatedAt = Date.now();
let pointerMovedAt = 0;
/** Why the page is not current, if it is not. */
let trouble = "";
/** Whether the page refreshes itself, or did until it reached its final state. */
let hasRefreshed = false;

document.addEventListener("pointermove", ({ target }) => {
  if (target instanceof Element && target.closest("#events")) pointerMovedAt = Date.now();
});

/** @type {(list: HTMLElement) => Map<number, Element | null>} */
const rowsBySeq = (list) => new Map(all("[data-seq]", list).map((link) => [Number(link.dataset.seq), link.closest("tr")]));

/**
 * Keeps the rows of the list in place, and updates their results.
 * Returns the text of the link to the current list, or nothing if this is it.
 * @type {(old: HTMLElement, newer: HTMLElement) => string}
 */
const updateInPlace = (old, newer) => {
  const [oldRows, newerRows] = [rowsBySeq(old), rowsBySeq(newer)];
  const hasOlder = newer.querySelector("[rel=next]") !== null;
  const [top, bottom] = [Math.max(0, ...oldRows.keys()), hasOlder ? Math.min(...newerRows.keys()) : 0];

  for (const [seq, row] of oldRows) {
    const twin = newerRows.get(seq);
    if (row && twin) copyResult(twin, row);
    // The row of the open event gets its result from the panel.
    if (twin || seq < bottom || row?.querySelector("[aria-current]")) continue;
    row?.querySelector(".status")?.replaceWith(create("span", { className: "status quiet" }, "changed"));
    row?.querySelector(".prose")?.replaceChildren("no longer matches the filter");
  }

  const arrived = [...newerRows.keys()].filter((seq) => seq > top).length;
  const more = arrived === newerRows.size && hasOlder ? "+" : "";
  if (arrived > 0) return `${arrived}${more} new event${arrived === 1 ? "" : "s"}`;
  return [...oldRows.keys()].join() === [...newerRows.keys()].join() ? "" : "This list is out of date. Refresh";
};

/**
 * Shows the newest events. While the user reads the list or aims at a row, no row moves, and a link
 * says what has changed instead.
 * @type {(old: HTMLElement, newer: HTMLElement) => void}
 */
const updateEvents = (old, newer) => {
  const [oldRows, newerRows] = [rowsBySeq(old), rowsBySeq(newer)];
  const hasSameRows = [...oldRows.keys()].join() === [...newerRows.keys()].join();
  const isScrolled = old.getBoundingClientRect().top < 0;
  const mustStayStill = panel.isConnected || isScrolled || Date.now() - pointerMovedAt < POINTER_REST_MS || isInUse(old);

  const [actions, newerActions] = [all("#list-actions")[0], newer.ownerDocument.getElementById("list-actions")];
  if (actions && newerActions && wording(actions) !== wording(newerActions)) {
    if (mustStayStill || isInUse(actions)) actions.classList.add("outdated");
    else replace(actions, newerActions);
  }

  let notice = "";
  if (hasSameRows || mustStayStill) {
    notice = updateInPlace(old, newer);
  } else {
    for (const [seq, row] of newerRows) row?.classList.toggle("new", seq > Math.max(0, ...oldRows.keys()));
    replace(old, newer);
  }
  for (const link of all("#new-events")) {
    setText(link, notice);
    link.hidden = notice === "";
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
    else if (isInUse(old)) old.classList.toggle("outdated", wording(old) !== wording(newer));
    // A click is lost if its button is replaced.
    else if (!isSame(old, newer)) replace(old, newer);
  }
  findOpenEvent();
};

/** Returns what the header says about problems. @type {() => string} */
const problems = () => all('#verdict p, header [data-count="/failures"]').map(wording).join();
const problemsAtLoad = problems();

/** Tells the user if a page that does not refresh itself has been overtaken. @type {() => void} */
const warnIfOutdated = () => {
  const hasUnfinished = document.querySelector('main .status:is([title="waiting"], [title="retrying"])');
  if (document.querySelector("#outdated") || !(hasUnfinished || problems() !== problemsAtLoad)) return;
  const reload = create("button", { className: "primary", onclick: () => location.reload() }, "This page may be out of date. Reload");
  document.body.append(create("div", { id: "outdated", role: "status" }, reload));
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
  const live = all("main [data-refresh]")[0];
  const { page, path, isOk } = await load(live ? (live.dataset.from ?? address) : "/verdict");
  if (path === "/login") return "logged out";
  if (!isOk) return "connection lost";
  updateHeader(page);
  hasRefreshed ||= live !== undefined;
  // A filter may have changed meanwhile.
  if (address === currentAddress()) for (const main of all("main")) updateRegions(main, page);
  if (!hasRefreshed) warnIfOutdated();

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
