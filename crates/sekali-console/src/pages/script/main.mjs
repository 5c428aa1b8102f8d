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

// A fragment never reaches the server.
// With this, a link to an open event still has it after the login.
for (const form of document.querySelectorAll("form")) if (form.matches(".login")) form.action = form.action.split("#")[0] + location.hash;

enhance(document);
keepCurrent();
