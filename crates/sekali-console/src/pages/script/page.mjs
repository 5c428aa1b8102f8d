// What the other scripts share: fetching a page, and putting parts of it in place.

/** How far the server's clock is ahead of the browser's. */
const clockOffset = Number(document.documentElement.dataset.now) - Date.now();
const TIMEOUT_MS = 8000;

/** @type {(selector: string, root?: ParentNode) => HTMLElement[]} */
export const all = (selector, root = document) => [...root.querySelectorAll(selector)].filter((one) => one instanceof HTMLElement);

/** @type {<Tag extends keyof HTMLElementTagNameMap>(tag: Tag, properties: object, ...children: (Node | string)[]) => HTMLElementTagNameMap[Tag]} */
export const create = (tag, properties, ...children) => {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
};

/** @type {(element: Element, text: string) => void} */
export const setText = (element, text) => {
  if (element.textContent !== text) element.textContent = text;
};

/** @type {() => string} */
export const currentAddress = () => location.pathname + location.search;

/**
 * Returns whether a click is meant for this tab, and not for a new one.
 * @type {(event: MouseEvent) => boolean}
 */
export const isPlainClick = (event) => !(event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);

/**
 * Returns whether a key is a shortcut, and not part of what the user types.
 * A menu keeps the focus after a choice, so it leaves the letters to the shortcuts.
 * @type {(event: KeyboardEvent) => boolean}
 */
export const isShortcut = (event) => {
  const takesKey = event.key.startsWith("Arrow") ? "input, select" : "input:not([type=checkbox])";
  return !(event.ctrlKey || event.metaKey || event.altKey || document.activeElement?.matches(takesKey));
};

/**
 * Fetches a page of the console.
 * Parsing it runs no script, and the server has escaped every sender's text in it.
 * @type {(address: string, options?: RequestInit) => Promise<{ page: Document, path: string, isOk: boolean }>}
 */
export const load = async (address, options) => {
  const answer = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options });
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  return { page, path: new URL(answer.url).pathname, isOk: answer.ok };
};

/** @type {(advice: string) => HTMLElement} */
export const noAnswer = (advice) =>
  Object.assign(document.createElement("p"), { className: "problem", role: "alert", textContent: `The console did not answer. ${advice}` });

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

/** @type {(root: ParentNode) => void} */
export const updateTimes = (root) => {
  for (const time of root.querySelectorAll("time")) {
    if (!time.matches(".clock")) setText(time, relative(new Date(time.dateTime)));
  }
};

/** @type {(element: HTMLElement) => HTMLButtonElement} */
const copyButton = (element) => {
  const button = Object.assign(document.createElement("button"), { type: "button", className: "copy", textContent: "Copy" });
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(element.dataset.copy || element.textContent || "");
      button.textContent = "Copied";
    } catch {
      // Without HTTPS there is no clipboard. A selection leaves out what is folded.
      for (const fold of element.querySelectorAll("details")) fold.open = true;
      getSelection()?.selectAllChildren(element);
      button.textContent = document.execCommand("copy") ? "Copied" : "Selected";
    }
    setTimeout(() => setText(button, "Copy"), 1500);
  });
  return button;
};

/** @type {(at: Date, hasWeekday: boolean) => string} */
const clock = (at, hasWeekday) =>
  at.toLocaleString([], { weekday: hasWeekday ? "short" : undefined, hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

/**
 * Adds copy buttons and local times.
 * @type {(root: ParentNode) => void}
 */
export const enhance = (root) => {
  for (const element of all("[data-copy]", root)) element.after(copyButton(element));
  for (const time of root.querySelectorAll("time")) {
    const at = new Date(time.dateTime);
    time.title = `${time.dateTime} (UTC)\n${at.toLocaleString()} (local)`;
    if (time.matches(".clock")) setText(time, clock(at, time.matches(".weekday")));
  }
  for (const tooltip of root.querySelectorAll(".chart title")) {
    const local = clock(new Date(tooltip.getAttribute("data-at") ?? ""), Boolean(tooltip.closest(".chart")?.querySelector(".weekday")));
    setText(tooltip, tooltip.textContent.replace(/^.* UTC/, local));
  }
  updateTimes(root);
};

/**
 * Returns whether the user is using a form in an element, or selecting its text.
 * @type {(element: HTMLElement) => boolean}
 */
export const isInUse = (element) => {
  const selection = getSelection();
  const isSelected = selection?.type === "Range" && selection.containsNode(element, true);
  const isTyping = [...element.querySelectorAll("input")].some((input) => input.value !== input.defaultValue || input.checked !== input.defaultChecked);
  return isSelected || isTyping || element.querySelector("form :focus, details[open] form") !== null;
};

/**
 * Copies an element without what the scripts add or change, and what differs in every answer.
 * @type {(element: Element) => Element}
 */
const plainCopy = (element) => {
  const copy = /** @type {Element} */ (element.cloneNode(true));
  for (const part of copy.querySelectorAll(".copy, [data-added], [name=once], svg title")) part.remove();
  for (const time of copy.querySelectorAll("time")) Object.assign(time, { textContent: "", title: "" });
  for (const link of copy.querySelectorAll("td [aria-current]")) link.removeAttribute("aria-current");
  return copy;
};

/** Returns what an element says, without its times. @type {(element: Element) => string} */
export const wording = (element) => plainCopy(element).textContent;

/** @type {(old: Element, newer: Element) => boolean} */
export const isSame = (old, newer) => plainCopy(old).isEqualNode(plainCopy(newer));

/**
 * Replaces an element. The focus stays on the same link, and tables stay scrolled as they are.
 * @type {(old: HTMLElement, newer: HTMLElement) => void}
 */
export const replace = (old, newer) => {
  const link = old.querySelector("a:focus")?.getAttribute("href");
  const scrolled = all(".scroll", old).map((table) => table.scrollLeft);
  old.replaceWith(newer);
  enhance(newer);
  for (const [index, table] of all(".scroll", newer).entries()) table.scrollLeft = scrolled[index] ?? 0;
  if (link) [...newer.querySelectorAll("a")].find((one) => one.getAttribute("href") === link)?.focus({ preventScroll: true });
};

/**
 * Copies an event's result into the event's row of a list.
 * The row's links stay, so no click is lost.
 * @type {(from: Element, row: Element) => void}
 */
export const copyResult = (from, row) => {
  for (const selector of [".status", ".prose"]) {
    const [old, newer] = [row.querySelector(selector), from.querySelector(selector)];
    if (old && newer && old.textContent !== newer.textContent) old.replaceWith(newer.cloneNode(true));
  }
};
