// Makes the console quicker to use. Every page works without it.

import "./body.mjs";
import "./filters.mjs";
import { keepCurrent } from "./live.mjs";
import { all, enhance, isShortcut } from "./page.mjs";

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || !isShortcut(event)) return;
  event.preventDefault();
  all("#search")[0]?.focus();
});

enhance(document);
keepCurrent();
