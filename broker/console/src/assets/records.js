// Opens records in their list, continues long searches, follows a live tail, and shows local times.
{
  const TAIL_MS = 1000;
  const RETRY_MS = 5000;
  const TAIL_ROWS = 500;
  const PAGE_ROWS = 50;
  const list = document.getElementById("record-list");
  const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const isLocal = () => document.querySelector("select.zone")?.value === "local" || (!list && storedZone() === "local");

  // Browsers may refuse access to localStorage.
  const storedZone = (zone) => {
    try {
      if (zone) localStorage.setItem("zone", zone);
      return localStorage.getItem("zone");
    } catch {
      return null;
    }
  };

  const showTimes = () => {
    const local = isLocal();
    for (const cell of document.querySelectorAll("[data-ms]")) {
      const ms = Number(cell.dataset.ms);
      const shifted = new Date(ms - (local ? new Date(ms).getTimezoneOffset() * 60000 : 0));
      if (ms >= 0 && shifted.getUTCFullYear() <= 9999) cell.textContent = shifted.toISOString().slice(0, -1).replace("T", " ");
    }
    for (const label of document.querySelectorAll("span.zone")) label.textContent = local ? "local" : "UTC";
  };

  // The fragment behind a link or a form.
  const load = async (control) => {
    const isForm = control instanceof HTMLFormElement;
    const body = isForm ? new URLSearchParams([...new FormData(control), ["fragment", "1"]]) : undefined;
    const response = await fetch(isForm ? control.action : `${control.href}&fragment=1`, { method: isForm ? "POST" : "GET", body });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (response.ok) return page.body.firstElementChild;
    throw new Error(response.status === 401 ? "Log in again." : (page.querySelector("[role=alert]")?.textContent ?? `Status ${response.status}`));
  };

  const open = async ({ target }) => {
    const link = target.matches(".record[open]") && target.querySelector(".record-body > a");
    if (!link) return;
    const body = link.parentElement;
    await load(link).then((record) => body.replaceChildren(record), (error) => body.replaceChildren(link, ` ${error.message}`));
    showTimes();
  };

  const offerZones = () => {
    const select = Object.assign(document.createElement("select"), { className: "zone", ariaLabel: "Time zone" });
    select.append(new Option("UTC", "UTC"), new Option("local", "local", false, storedZone() === "local"));
    select.addEventListener("change", () => {
      storedZone(select.value);
      showTimes();
    });
    list.querySelector(".zone").replaceWith(select);
    // The broker takes a time without a zone as UTC.
    document.querySelector(".record-search").addEventListener("formdata", ({ formData }) => {
      const [, date, time] = formData.get("at").trim().match(/^(\d{4}-\d\d-\d\d)(?:[ T]([\d:.]+))?$/) ?? [];
      const at = new Date(`${date}T${time ?? "00:00"}`);
      if (isLocal() && date && !Number.isNaN(at.getTime())) formData.set("at", at.toISOString());
    });
  };

  const add = (fresh, isTail) => {
    const rows = list.querySelector(".record-rows");
    rows[isTail ? "prepend" : "append"](...fresh.querySelectorAll(".record"));
    for (const old of [...rows.children].slice(TAIL_ROWS)) if (!old.open) old.remove();
    if (rows.children.length) fresh.querySelector(".record-none")?.remove();
    for (const part of [".record-notes", ".record-status", ".record-next"]) {
      const [shown, next] = [list.querySelector(part), fresh.querySelector(part)];
      if (!shown.isEqualNode(next)) shown.replaceChildren(...next.childNodes);
    }
    list.toggleAttribute("data-continues", "continues" in fresh.dataset && (isTail || rows.children.length < PAGE_ROWS));
    showTimes();
  };

  const follow = async () => {
    const isTail = "tail" in list.dataset;
    const pause = Object.assign(document.createElement("button"), { textContent: "Pause" });
    const isPaused = () => pause.textContent !== "Pause";
    pause.addEventListener("click", () => (pause.textContent = isPaused() ? "Pause" : "Resume"));
    list.querySelector(".record-state").append(pause);
    while (isTail || "continues" in list.dataset) {
      if (isPaused() || (isTail && document.hidden) || !("continues" in list.dataset)) await sleep(TAIL_MS);
      if (isPaused() || (isTail && document.hidden)) continue;
      try {
        add(await load(list.querySelector(".record-next :is(a, form)")), isTail);
      } catch (error) {
        list.querySelector(".record-status").textContent = `Not up to date: ${error.message}`;
        await sleep(RETRY_MS);
      }
    }
    pause.remove();
  };

  if (list) {
    offerZones();
    list.addEventListener("toggle", open, true);
    if ("tail" in list.dataset || "continues" in list.dataset) follow();
  }
  if (list || document.querySelector(".record-detail")) showTimes();
}
