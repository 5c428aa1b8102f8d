// Keeps a page current, and adds local times, copy buttons and the search key. Every page works without it.

const POLL_SECONDS = 5;
/** How far the server's clock is ahead of the browser's. */
const clockOffset = Number(document.documentElement.dataset.now) - Date.now();
let updatedAt = Date.now();
/** Why the page is not current, if it is not. */
let trouble = "";

/** @type {(selector: string, root?: ParentNode) => HTMLElement[]} */
const all = (selector, root = document) => [...root.querySelectorAll(selector)].filter((one) => one instanceof HTMLElement);

/** @type {(element: Element, text: string) => void} */
const setText = (element, text) => {
  if (element.textContent !== text) element.textContent = text;
};

/** @type {(at: Date) => string} */
const relative = (at) => {
  const age = Math.trunc((Date.now() + clockOffset - at.getTime()) / 1000);
  const seconds = Math.abs(age);
  if (seconds === 0) return "now";
  if (seconds >= 86400) return at.toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
  let span = `${seconds} s`;
  if (seconds >= 60) span = `${Math.floor(seconds / 60)} min`;
  if (seconds >= 7200) span = `${Math.floor(seconds / 3600)} h`;
  return age > 0 ? `${span} ago` : `in ${span}`;
};

/** @type {() => void} */
const tick = () => {
  for (const time of document.querySelectorAll("time")) {
    if (!time.matches(".clock")) setText(time, relative(new Date(time.dateTime)));
  }
  const updated = `updated ${Math.floor((Date.now() - updatedAt) / 1000)} s ago`;
  for (const label of all("#updated")) setText(label, trouble ? `${trouble}; ${updated}` : updated);
  document.body.classList.toggle("stale", trouble !== "");
};

/** @type {(element: HTMLElement) => HTMLButtonElement} */
const copyButton = (element) => {
  const button = Object.assign(document.createElement("button"), { type: "button", className: "copy", textContent: "Copy" });
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(element.dataset.copy || element.textContent || "");
      button.textContent = "Copied";
    } catch {
      // Without HTTPS there is no clipboard.
      getSelection()?.selectAllChildren(element);
      button.textContent = document.execCommand("copy") ? "Copied" : "Selected";
    }
    setTimeout(() => setText(button, "Copy"), 1500);
  });
  return button;
};

/** @type {(root: ParentNode) => void} */
const enhance = (root) => {
  for (const element of all("[data-copy]", root)) element.after(copyButton(element));
  for (const time of root.querySelectorAll("time")) {
    const at = new Date(time.dateTime);
    const weekday = time.matches(".weekday") ? "short" : undefined;
    time.title = `${time.dateTime} (UTC)\n${at.toLocaleString()} (local)`;
    if (time.matches(".clock")) setText(time, at.toLocaleString([], { weekday, hour: "2-digit", minute: "2-digit", hourCycle: "h23" }));
  }
};

/**
 * Replaces an element, unless the user is using a form or selecting text in it. The focus stays on the same link.
 * @type {(old: HTMLElement, newer: HTMLElement) => void}
 */
const replace = (old, newer) => {
  const selection = getSelection();
  const isTyping = [...old.querySelectorAll("input")].some((input) => input.value !== input.defaultValue);
  if (isTyping || old.querySelector("form :focus") || (selection?.type === "Range" && selection.containsNode(old, true))) return;
  const link = old.querySelector("a:focus")?.getAttribute("href");
  const scrolled = all(".scroll", old).map((table) => table.scrollLeft);
  old.replaceWith(newer);
  enhance(newer);
  for (const [index, table] of all(".scroll", newer).entries()) table.scrollLeft = scrolled[index] ?? 0;
  if (link) [...newer.querySelectorAll("a")].find((one) => one.getAttribute("href") === link)?.focus({ preventScroll: true });
};

/** @type {(page: Document) => void} */
const announceNewEvents = (page) => {
  const newest = Number(all("[data-seq]")[0]?.dataset.seq ?? 0);
  const listed = all("[data-seq]", page);
  const count = listed.filter((event) => Number(event.dataset.seq) > newest).length;
  const more = count === listed.length && page.querySelector("[rel=next]") ? "+" : "";
  for (const link of all("#new-events")) {
    setText(link, `${count}${more} new event${count === 1 ? "" : "s"}`);
    link.hidden = count === 0;
  }
};

/**
 * Updates the verdict, and the element marked with data-refresh="SECONDS". Returns why that failed, if it did.
 * @type {() => Promise<string>}
 */
const refresh = async () => {
  const address = document.querySelector("[data-refresh], #new-events") ? location.href : "/verdict";
  const answer = await fetch(address, { signal: AbortSignal.timeout(8000) });
  if (answer.redirected) return "logged out";
  if (!answer.ok) return "connection lost";
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  announceNewEvents(page);
  // A page that has no such element any more has reached its final state.
  const isFinal = document.querySelector("[data-refresh]") && !page.querySelector("[data-refresh]");
  for (const selector of ["#verdict", isFinal ? "main" : "[data-refresh]"]) {
    const newer = all(selector, page);
    for (const [index, old] of all(selector).entries()) if (newer[index]) replace(old, newer[index]);
  }
  updatedAt = Date.now();
  return "";
};

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || document.activeElement?.matches("input, select, textarea")) return;
  event.preventDefault();
  all("#search")[0]?.focus();
});

/** @type {() => Promise<void>} */
const poll = async () => {
  let tookMs = 0;
  while (document.querySelector("#verdict")) {
    const seconds = Number(all("[data-refresh]")[0]?.dataset.refresh ?? POLL_SECONDS);
    // A slow page is polled less often, so that open tabs cannot keep the database busy.
    await new Promise((resolve) => setTimeout(resolve, Math.max(seconds * 1000, Math.min(tookMs * 10, 60_000))));
    if (document.hidden) await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    const began = Date.now();
    trouble = await refresh().catch(() => "connection lost");
    tookMs = Date.now() - began;
    tick();
  }
};

enhance(document);
tick();
setInterval(tick, 1000);
poll();
