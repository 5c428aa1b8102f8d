// Refreshes elements marked with data-refresh="SECONDS". Pages also work without this script.
for (const part of document.querySelectorAll("[data-refresh]")) {
  const every = Number(part.dataset.refresh) * 1000;
  const refresh = async () => {
    // Skip the refresh if the tab is hidden or the focus is inside the element.
    if (!document.hidden && !part.contains(document.activeElement)) {
      try {
        const answer = await fetch(location.href, { headers: { accept: "text/html" } });
        const page = new DOMParser().parseFromString(await answer.text(), "text/html");
        const index = [...document.querySelectorAll("[data-refresh]")].indexOf(part);
        const newer = page.querySelectorAll("[data-refresh]")[index];
        if (answer.ok && newer) part.replaceChildren(...newer.childNodes);
      } catch {
        // The server may be restarting. The next refresh tries again.
      }
    }
    setTimeout(refresh, every);
  };
  setTimeout(refresh, every);
}
