// Opens an event beside the list that links to it. The URL's fragment names the event, so a reload or Back shows it again.

import { all, copyResult, currentAddress, enhance, isPlainClick, isShortcut, load } from "./page.mjs";

const EVENT_PATH = /^\/events\/(\d+)$/;
/** On a screen this narrow, the panel covers the list. The style sheet has the same width. */
const covers = matchMedia("(max-width: 58rem)");

/** @type {<Tag extends keyof HTMLElementTagNameMap>(tag: Tag, properties: object, ...children: (Node | string)[]) => HTMLElementTagNameMap[Tag]} */
const create = (tag, properties, ...children) => {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
};

/** @type {(label: string, key: string, onclick: () => void) => HTMLButtonElement} */
const button = (label, key, onclick) => create("button", { type: "button", onclick }, `${label} `, create("kbd", {}, key));

const previous = button("Previous", "k", () => step(-1));
const next = button("Next", "j", () => step(1));
const pageLink = create("a", {}, "Own page");
const bar = create("div", { className: "panel-bar" }, previous, next, pageLink, button("Close", "Esc", () => closePanel()));
const content = create("div", {});
export const panel = create("aside", { id: "panel", ariaLabel: "Event", tabIndex: -1 }, bar, content);

/** The link in the list whose event is open. @type {HTMLAnchorElement | undefined} */
let current;
/** Counts the requests, so that a slow answer cannot replace a later one. */
let requests = 0;

/** @type {() => string} */
export const panelAddress = () => (panel.isConnected ? pageLink.pathname : "");

/** @type {(root?: ParentNode | null) => HTMLAnchorElement[]} */
const eventLinks = (root) => [...(root?.querySelectorAll("a") ?? [])].filter((link) => EVENT_PATH.test(link.pathname) && !link.hash);

/** @type {(offset: number) => HTMLAnchorElement | undefined} */
const neighbour = (offset) => {
  const links = eventLinks(current?.closest("table"));
  return current && links[links.indexOf(current) + offset];
};

/** Returns the link to the next page of the list. @type {() => HTMLAnchorElement | undefined} */
const nextPage = () => {
  const link = current?.closest(".scroll")?.nextElementSibling?.querySelector("a[rel=next]");
  return link instanceof HTMLAnchorElement ? link : undefined;
};

/** @type {() => void} */
const updateCover = () => {
  for (const element of all("header, main")) element.inert = panel.isConnected && covers.matches;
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
  if (answer && EVENT_PATH.test(answer.path)) pageLink.href = answer.path;
  const parts = answer ? all("main > :not(nav)", answer.page) : [];
  const failure = create("p", { className: "problem", role: "alert" }, "The console did not answer. Open the event again.");
  content.replaceChildren(...(parts.length > 0 ? parts : [failure]));
  content.removeAttribute("aria-busy");
  enhance(content);
  panel.scrollTop = 0;
  panel.focus({ preventScroll: true });
  updateRow();
};

/** @type {(address: string, link?: HTMLAnchorElement) => void} */
const open = (address, link) => {
  current?.removeAttribute("aria-current");
  current = link;
  current?.setAttribute("aria-current", "true");
  previous.disabled = !neighbour(-1);
  next.disabled = !neighbour(1) && !nextPage();

  pageLink.href = address;
  if (!panel.isConnected) document.body.append(panel);
  updateCover();
  history.replaceState(null, "", `#event-${pageLink.pathname.replace(EVENT_PATH, "$1")}`);
  show(address);
};

/** @type {(link: HTMLAnchorElement | undefined) => void} */
const moveTo = (link) => {
  if (!link) return;
  link.closest("tr")?.scrollIntoView({ block: "nearest" });
  open(link.href, link);
};

/** @type {(offset: number) => void} */
const step = (offset) => {
  const link = neighbour(offset);
  const older = nextPage();
  if (!link && older && offset > 0) location.assign(`${older.pathname}${older.search}#event-first`);
  else moveTo(link);
};

/** @type {() => void} */
export const closePanel = () => {
  if (!panel.isConnected) return;
  const hadFocus = panel.contains(document.activeElement);
  requests++;
  panel.remove();
  content.replaceChildren();
  updateCover();
  history.replaceState(null, "", currentAddress());

  current?.removeAttribute("aria-current");
  if (hadFocus) current?.focus({ preventScroll: true });
  current = undefined;
};

/** Returns the listed event that has the focus, or else the first one on the screen. @type {() => HTMLAnchorElement | undefined} */
const startingLink = () => {
  const links = all("main table").flatMap(eventLinks);
  return links.find((link) => link === document.activeElement) ?? links.find((link) => link.getBoundingClientRect().top >= 0);
};

/** Returns the link to the event that a click in a list means. @type {(target: Element) => HTMLAnchorElement | undefined} */
const clickedLink = (target) => {
  const links = eventLinks(target.closest("main tr"));
  const control = target.closest("a, button, input, label");
  if (control) return links.find((link) => link === control);
  return getSelection()?.type === "Range" ? undefined : links[0];
};

document.addEventListener("click", (event) => {
  const link = event.target instanceof Element && isPlainClick(event) && clickedLink(event.target);
  if (!link) return;
  event.preventDefault();
  open(link.href, link);
});

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") closePanel();
  if (!isShortcut(event)) return;

  // The arrows scroll the page until an event is open, and they scroll a body that has the focus.
  const hasArrows = panel.isConnected && !document.activeElement?.closest(".json, pre");
  const isDown = event.key === "j" || (event.key === "ArrowDown" && hasArrows);
  const isUp = event.key === "k" || (event.key === "ArrowUp" && hasArrows);
  if (!isDown && !isUp) return;
  event.preventDefault();
  if (panel.isConnected) step(isDown ? 1 : -1);
  else moveTo(startingLink());
});

panel.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement)) return;
  event.preventDefault();
  const body = new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, String(value)]));
  show(form.action, { method: "POST", body });
});

covers.addEventListener("change", updateCover);

const named = location.hash.match(/^#event-(\d+|first)$/)?.[1];
if (named && !EVENT_PATH.test(location.pathname)) {
  const path = `/events/${named}`;
  const links = all("main table").flatMap(eventLinks);
  const link = named === "first" ? links[0] : links.find((one) => one.pathname === path);
  // Without the link's query, a reload does not open the body again.
  link?.closest("tr")?.scrollIntoView({ block: "nearest" });
  if (link || named !== "first") open(link?.pathname ?? path, link);
}
