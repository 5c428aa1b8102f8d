// Opens an event beside the list that links to it.
// The URL's fragment names the event, so a reload or Back shows it again.

import { all, copyResult, create, currentAddress, enhance, isPlainClick, isShortcut, load, noAnswer, replace } from "./page.mjs";
import { linkPreviousPage, rememberPage } from "./paging.mjs";

const EVENT_PATH = /^\/events\/(\d+)$/;
/** On a screen this narrow, the panel covers the list. The style sheet has the same width. */
const narrowScreen = matchMedia("(max-width: 58rem)");

/** @type {(label: string, key: string, onclick: () => void) => HTMLButtonElement} */
const button = (label, key, onclick) => create("button", { type: "button", onclick }, `${label} `, create("kbd", {}, key));

const previous = button("Previous", "k", () => step(-1));
const next = button("Next", "j", () => step(1));
const pageLink = create("a", {}, "Own page");
const bar = create("div", { className: "panel-bar" }, previous, next, pageLink, button("Close", "Esc", () => close()));
const content = create("div", {});
export const panel = create("aside", { id: "panel", ariaLabel: "Event", tabIndex: -1 }, bar, content);

/** The link in the list whose event is open. @type {HTMLAnchorElement | undefined} */
let current;
/** Counts the requests, so that a slow answer cannot replace a later one. */
let requests = 0;
/** Whether a form was sent from the panel, so that the list may be out of date. */
let hasActed = false;

/** @type {() => string} */
export const panelAddress = () => (panel.isConnected ? pageLink.pathname : "");

/** @type {(root?: ParentNode | null) => HTMLAnchorElement[]} */
const eventLinks = (root) => [...(root?.querySelectorAll("a") ?? [])].filter((link) => EVENT_PATH.test(link.pathname) && !link.hash);

/**
 * Returns the links of the page's list of events, or else those of its other tables.
 * @type {() => HTMLAnchorElement[]}
 */
const listedLinks = () => {
  const links = all("main table").flatMap(eventLinks);
  return links.some((link) => link.dataset.seq) ? links.filter((link) => link.dataset.seq) : links;
};

/** @type {(path: string) => number} */
const seqOf = (path) => Number(path.match(EVENT_PATH)?.[1]);

/**
 * Returns the nearest link to another event in the same table.
 * If the open event has left the list, its number tells where it was.
 * @type {(offset: number) => HTMLAnchorElement | undefined}
 */
const neighbour = (offset) => {
  const isListed = current?.isConnected && current.closest("table");
  const links = isListed ? eventLinks(current?.closest("table")) : listedLinks();
  if (offset < 0) links.reverse();
  if (current && isListed) return links.slice(links.indexOf(current)).find((link) => link.pathname !== current?.pathname);
  return links.find((link) => (seqOf(panelAddress()) - seqOf(link.pathname)) * offset > 0);
};

/**
 * Returns the link to the next or the previous page of the list.
 * It is in the element after the table.
 * @type {(offset: number) => HTMLAnchorElement | undefined}
 */
const otherPage = (offset) => {
  const pager = (current?.isConnected ? current : listedLinks()[0])?.closest(".scroll")?.nextElementSibling;
  const link = offset > 0 ? pager?.querySelector("[rel=next]") : (pager?.querySelector("[rel=prev]") ?? pager?.querySelector("[rel=first]"));
  return link instanceof HTMLAnchorElement ? link : undefined;
};

/** @type {() => void} */
const updateButtons = () => {
  previous.disabled = !neighbour(-1) && !otherPage(-1);
  next.disabled = !neighbour(1) && !otherPage(1);
};

/** @type {(link: HTMLAnchorElement | undefined) => void} */
const select = (link) => {
  current?.removeAttribute("aria-current");
  current = link;
  current?.setAttribute("aria-current", "true");
  updateButtons();
};

/** Marks the open event in the list, after the list was replaced. @type {() => void} */
export const findOpenEvent = () => {
  linkPreviousPage();
  select(listedLinks().find((link) => link.pathname === panelAddress()));
};

/** Returns the fragment that names the open event. @type {() => string} */
const fragment = () => pageLink.pathname.replace(EVENT_PATH, "#event-$1");

/** @type {() => void} */
const updateCover = () => {
  for (const element of all("header, main")) element.inert = panel.isConnected && narrowScreen.matches;
};

/** Shows the open event's result in its row too, for example after a retry. @type {() => void} */
export const updateRow = () => {
  const [result, row] = [content.querySelector("#result"), current?.closest("tr")];
  if (result && row && current?.dataset.seq && current.pathname === panelAddress()) copyResult(result, row);
};

/** @type {(address: string, options?: RequestInit) => Promise<void>} */
const show = async (address, options) => {
  const request = ++requests;
  content.setAttribute("aria-busy", "true");
  const answer = await load(address, options).catch(() => undefined);
  if (request !== requests) return;
  if (answer?.path === "/login") {
    location.reload();
    return;
  }

  // A form may lead to another event.
  if (answer && EVENT_PATH.test(answer.path)) {
    pageLink.href = answer.path;
    history.replaceState(history.state, "", fragment());
  }
  const parts = answer ? all("main > :not(nav)", answer.page) : [];
  // Repeating a replay that did run would apply its event once more.
  const advice = options?.method === "POST" ? "Your action may have run. Open the event, and read its timeline before you repeat it." : "Open the event again.";
  content.replaceChildren(...(parts.length > 0 ? parts : [noAnswer(advice)]));
  content.removeAttribute("aria-busy");
  enhance(content);
  panel.scrollTop = 0;
  panel.focus({ preventScroll: true });
  updateRow();
};

/** @type {(address: string, link?: HTMLAnchorElement) => void} */
const open = (address, link) => {
  pageLink.href = address;
  // A panel that covers the list looks like a page, so Back must lead to the list.
  const isNewPage = narrowScreen.matches && !location.hash.startsWith("#event-");
  if (isNewPage) history.pushState({ coversList: true }, "", fragment());
  else history.replaceState(history.state, "", fragment());

  if (!panel.isConnected) document.body.append(panel);
  select(link);
  updateCover();
  show(address);
};

/** @type {(link: HTMLAnchorElement | undefined) => void} */
const moveTo = (link) => {
  if (!link) return;
  link.closest("tr")?.scrollIntoView({ block: "nearest" });
  open(link.href, link);
};

/**
 * Returns the listed event that has the focus, or else the first one on the screen.
 * @type {() => HTMLAnchorElement | undefined}
 */
const startingLink = () => {
  const links = listedLinks();
  return links.find((link) => link === document.activeElement) ?? links.find((link) => link.getBoundingClientRect().top >= 0);
};

/** @type {(offset: number) => void} */
const step = (offset) => {
  // A link outside of the list, such as a group's sample, has no place in it.
  const isInList = panel.isConnected && (!current?.isConnected || current.closest("table"));
  const link = isInList ? neighbour(offset) : startingLink();
  const page = otherPage(offset);
  if (link || !page || !isInList) {
    moveTo(link);
  } else if (offset > 0) {
    rememberPage(page);
    location.assign(`${page.pathname}${page.search}#event-first`);
  } else {
    location.assign(`${page.pathname}${page.search}#event-above-${seqOf(panelAddress())}`);
  }
};

/** Fetches the list again, with its counts and buttons. @type {() => Promise<void>} */
const reloadList = async () => {
  const address = currentAddress();
  const { page, isOk } = await load(address);
  const selector = document.querySelector("#filtered") ? "#filtered" : "main";
  const [old, newer] = [all(selector)[0], all(selector, page)[0]];
  if (!isOk || !old || !newer || !page.querySelector("#verdict") || address !== currentAddress()) return;
  replace(old, newer);
  updateCover();
  findOpenEvent();
};

/** @type {() => void} */
const hide = () => {
  if (!panel.isConnected) return;
  const link = current;
  const hadFocus = panel.contains(document.activeElement);
  requests++;
  panel.remove();
  content.replaceChildren();
  updateCover();
  select(undefined);

  if (hadFocus) link?.focus({ preventScroll: true });
  if (hasActed) reloadList().catch(() => {});
  hasActed = false;
};

/**
 * Keeps an event's row on the screen. Call it at `popstate`: right after that, the browser restores
 * the place at which the panel was opened, but the user may have moved on.
 * @type {(link: HTMLAnchorElement | undefined) => void}
 */
const keepInView = (link) => {
  if (narrowScreen.matches) setTimeout(() => link?.closest("tr")?.scrollIntoView({ block: "nearest" }));
};

/** @type {() => void} */
const close = () => {
  if (!panel.isConnected) return;
  const link = current;
  hide();
  if (history.state?.coversList) {
    addEventListener("popstate", () => keepInView(link), { once: true });
    history.back();
  } else {
    history.replaceState(null, "", currentAddress());
  }
};

/** Returns the path of the event that the URL's fragment names. @type {() => string | undefined} */
const namedEvent = () => {
  const [, above, seq] = location.hash.match(/^#event-(above-)?(\d+)$/) ?? [];
  const paths = listedLinks().map((link) => link.pathname);
  if (location.hash === "#event-first") return paths[0];
  if (above) return paths.findLast((path) => seqOf(path) > Number(seq)) ?? paths.at(-1);
  return seq && `/events/${seq}`;
};

/** Opens the event that the URL names, or else closes the panel. @type {() => void} */
const followUrl = () => {
  const path = namedEvent();
  if (!path) {
    keepInView(current);
    hide();
    return;
  }

  // New events may have pushed it off the page. Then the list starts at it instead.
  const links = listedLinks();
  const isFurtherDown = location.pathname === "/events" && otherPage(1) && seqOf(path) < seqOf(links.at(-1)?.pathname ?? "");
  const moved = new URL(location.href);
  moved.searchParams.delete("after");
  moved.searchParams.set("before", String(seqOf(path) + 1));
  if (isFurtherDown && moved.search !== location.search) {
    location.replace(moved);
    return;
  }

  const link = links.find((one) => one.pathname === path);
  const showRow = () => link?.closest("tr")?.scrollIntoView({ block: "nearest" });
  showRow();
  // After a reload, the browser returns to where the row used to be.
  addEventListener("pageshow", () => setTimeout(showRow), { once: true });
  // This leaves out the link's query, so that a reload does not open the body again.
  open(path, link);
};

/**
 * Returns the link to the event that a click means: the link itself, or its row's.
 * @type {(target: Element) => HTMLAnchorElement | undefined}
 */
const clickedLink = (target) => {
  const control = target.closest("a, button, input, label");
  if (control) return eventLinks(target.closest("main")).find((link) => link === control);
  return getSelection()?.type === "Range" ? undefined : eventLinks(target.closest("main tr"))[0];
};

/** @type {(event: MouseEvent) => void} */
const onClick = (event) => {
  const link = event.target instanceof Element && isPlainClick(event) && clickedLink(event.target);
  if (!link) return;
  event.preventDefault();
  open(link.href, link);
};

/** @type {(event: KeyboardEvent) => void} */
const onKey = (event) => {
  if (event.key === "Escape" && document.activeElement?.matches("input, select")) {
    all(":focus")[0]?.blur();
    return;
  }
  if (!isShortcut(event)) return;
  if (event.key === "Escape") close();

  // The arrows scroll the page until an event is open, and they scroll a body that has the focus.
  const hasArrows = panel.isConnected && !document.activeElement?.closest(".json, pre");
  const isDown = event.key === "j" || (event.key === "ArrowDown" && hasArrows);
  const isUp = event.key === "k" || (event.key === "ArrowUp" && hasArrows);
  if (!isDown && !isUp) return;
  event.preventDefault();
  step(isDown ? 1 : -1);
};

/** @type {(event: SubmitEvent) => void} */
const onSubmit = (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement)) return;
  event.preventDefault();
  hasActed = true;
  const body = new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, String(value)]));
  show(form.action, { method: "POST", body });
};

// The login page has no verdict, and an event's own page needs no panel.
if (document.querySelector("#verdict") && !EVENT_PATH.test(location.pathname)) {
  document.addEventListener("click", onClick);
  document.addEventListener("keydown", onKey);
  panel.addEventListener("submit", onSubmit);
  narrowScreen.addEventListener("change", updateCover);
  addEventListener("popstate", followUrl);
  for (const hint of all("#keys")) hint.hidden = false;
  linkPreviousPage();
  followUrl();
}
