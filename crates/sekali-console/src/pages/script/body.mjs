// Shows an event's body in place.
// It is fetched only after the click, since the server audits each access.

import { all, isPlainClick, load, replace } from "./page.mjs";

/** @type {(link: HTMLAnchorElement) => Promise<void>} */
const showBody = async (link) => {
  const { page } = await load(link.href);
  // The user may have moved on to another event.
  if (!link.isConnected) return;
  if (!page.querySelector("#body")) throw new Error("the answer is not an event's page");

  for (const selector of ["#body", "#variants"]) {
    const [old, newer] = [all(selector)[0], all(selector, page)[0]];
    if (old && newer) replace(old, newer);
  }
  all(`${link.hash} [tabindex]`)[0]?.focus({ preventScroll: true });
};

document.addEventListener("click", (event) => {
  const link = event.target instanceof Element && event.target.closest("a[data-body]");
  if (!(link instanceof HTMLAnchorElement) || !isPlainClick(event)) return;
  event.preventDefault();
  showBody(link).catch(() => location.assign(link.href));
});
