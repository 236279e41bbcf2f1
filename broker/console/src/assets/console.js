// Keeps the parts with data-live up to date. All pages also work without this script.
"use strict";

const REFRESH_MS = 10000;

async function refresh() {
  const response = await fetch(location.href);
  if (!response.ok) throw new Error(response.status === 401 ? "log in again" : `status ${response.status}`);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");

  for (const part of document.querySelectorAll("[data-live]")) {
    const fresh = page.getElementById(part.id);
    // Replacing a part would take away its focus and selection, and close its open details.
    const hasFocus = part !== document.activeElement && part.contains(document.activeElement);
    const isSelected = !getSelection().isCollapsed && getSelection().containsNode(part, true);
    const isInUse = hasFocus || isSelected || part.querySelector("details[open]");
    if (fresh && !isInUse && !fresh.isEqualNode(part)) part.replaceChildren(...fresh.childNodes);
  }
  document.dispatchEvent(new Event("refreshed"));
}

async function keepFresh(live, staleness) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    if (document.hidden || !live.checked) continue;

    let text = "";
    try {
      await refresh();
    } catch (error) {
      text = `Not up to date: ${error.message}`;
    }
    if (staleness.textContent !== text) staleness.textContent = text;
  }
}

const live = document.getElementById("live");
if (live) keepFresh(live, document.getElementById("staleness"));
