// Applies a page's filters as soon as they change, and keeps them in its URL.

import { all, currentAddress, load, noAnswer, replace } from "./page.mjs";
import { findOpenEvent } from "./panel.mjs";

const TYPING_PAUSE_MS = 300;

/** The address whose list is shown. */
let shown = currentAddress();
/** The address that the form last asked for. An answer for any other is out of date. */
let wanted = "";
/**
 * The field whose typing has added the last entry to the history.
 * More typing there replaces that entry.
 * @type {Element | null}
 */
let typedField = null;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;

/** @type {(form: HTMLFormElement) => string} */
const addressOf = (form) => {
  const query = new URLSearchParams();
  for (const [name, value] of new FormData(form)) if (value) query.set(name, String(value));
  // A field may be called "action", and then hides that property.
  return `${form.getAttribute("action")}${query.toString() ? `?${query}` : ""}`;
};

/** @type {(form: HTMLFormElement) => Promise<void>} */
const apply = async (form) => {
  const address = addressOf(form);
  if (address === wanted) return;
  wanted = address;
  all("#filtered")[0]?.setAttribute("aria-busy", "true");

  const answer = await load(address).catch(() => undefined);
  if (address !== wanted) return;
  const [old, newer] = [all("#filtered")[0], answer && all("#filtered", answer.page)[0]];
  if (!answer) {
    wanted = "";
    old?.replaceChildren(noAnswer("Reload the page."));
    old?.removeAttribute("aria-busy");
    return;
  }
  if (!old || !newer) {
    // The browser then shows the login page or the error.
    location.assign(address);
    return;
  }

  if (address !== shown) {
    const field = form.querySelector("input:focus");
    if (field && field === typedField) history.replaceState(null, "", address + location.hash);
    else history.pushState(null, "", address + location.hash);
    typedField = field;
  }
  shown = address;
  replace(old, newer);
  findOpenEvent();
};

/**
 * Keeps a menu and the field of the same name in step: a choice clears the field, and a typed value
 * resets the menu.
 * @type {(form: HTMLFormElement, changed: HTMLInputElement | HTMLSelectElement) => void}
 */
const updateTwin = (form, changed) => {
  const other = form.querySelector(`select[name="${changed.name}"] [data-other]`);
  if (!(other instanceof HTMLOptionElement)) return;

  if (changed instanceof HTMLSelectElement) {
    // A period from the menu ends now, so it clears "Until" too.
    const names = changed.name === "since" ? ["since", "until"] : [changed.name];
    for (const input of form.querySelectorAll("input")) if (names.includes(input.name)) input.value = "";
    other.hidden = true;
  } else {
    other.hidden = changed.value === "";
    const menu = other.closest("select");
    if (menu) menu.selectedIndex = other.hidden ? 0 : other.index;
  }
};

/** @type {(form: HTMLFormElement) => void} */
const watch = (form) => {
  /** @type {(delayMs: number) => void} */
  const applyAfter = (delayMs) => {
    clearTimeout(timer);
    timer = setTimeout(() => apply(form), delayMs);
  };

  for (const button of all("button", form)) button.hidden = true;
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    applyAfter(0);
  });
  form.addEventListener("change", ({ target }) => {
    if (target instanceof HTMLSelectElement) updateTwin(form, target);
    applyAfter(0);
  });
  form.addEventListener("input", ({ target }) => {
    if (!(target instanceof HTMLInputElement)) return;
    updateTwin(form, target);
    if (!target.matches("[data-on-enter]")) applyAfter(TYPING_PAUSE_MS);
  });

  // Going back leads to other filters, or only to another place on this page.
  addEventListener("popstate", () => {
    if (currentAddress() !== shown) location.reload();
  });
};

for (const form of all("#filters")) if (form instanceof HTMLFormElement) watch(form);
