// Adds a link to the previous page of a list whose server knows only the way forward.
// The tab remembers through which page the user has come to each page.

import { all, create, currentAddress } from "./page.mjs";

/** @type {(address: string) => string} */
const storageKey = (address) => `page before ${address}`;

/** @type {(link: HTMLAnchorElement) => void} */
export const rememberPage = (link) => sessionStorage.setItem(storageKey(link.pathname + link.search), currentAddress());

/** @type {() => void} */
export const linkPreviousPage = () => {
  const href = sessionStorage.getItem(storageKey(currentAddress()));
  if (!href || document.querySelector("main [rel=prev]")) return;

  const link = create("a", { className: "button", rel: "prev", href, textContent: "Previous page" });
  link.dataset.added = "";
  const [first, next] = [all("main [rel=first]")[0], all("main [rel=next]")[0]];
  if (first) first.after(link);
  else if (next) next.before(link, " ");
  else all("main .scroll").at(-1)?.after(create("p", {}, link));
};

document.addEventListener("click", ({ target }) => {
  const link = target instanceof Element && target.closest("a[rel=next]");
  if (link instanceof HTMLAnchorElement) rememberPage(link);
});
