// Copies commands, refreshes the list of clusters, and marks a page that is out of date.
"use strict";

const STALE_AFTER_MS = 5 * 60 * 1000;
const TIMEOUT_MS = 10 * 1000;
let loadedAt = Date.now();

document.addEventListener("click", async (event) => {
  const button = event.target.closest("[data-copy]");
  if (!button) return;
  const code = button.parentElement.querySelector("code");
  try {
    await navigator.clipboard.writeText(code.textContent);
    button.textContent = "Copied";
  } catch {
    getSelection().selectAllChildren(code);
    button.textContent = "Selected";
  }
  setTimeout(() => (button.textContent = "Copy"), 2000);
});

// An empty reason means that the page is current.
function setStale(reason) {
  const banner = document.getElementById("stale");
  const time = document.getElementById("clock").textContent;
  const text = reason && `Out of date: this page is from ${time}. ${reason}`;
  if (banner.textContent !== text) banner.textContent = text;
  banner.hidden = !reason;
  document.body.classList.toggle("stale", Boolean(reason));
}

async function refresh() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.status === 401) return setStale("The login has ended. Reload the page.");
  if (!response.ok) throw new Error(response.statusText);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const focused = document.activeElement.id;
  for (const part of document.querySelectorAll("[data-live]")) {
    part.replaceWith(page.getElementById(part.id));
  }
  if (focused) document.getElementById(focused)?.focus({ preventScroll: true });
  loadedAt = Date.now();
  setStale("");
}

function scheduleRefresh() {
  const seconds = document.querySelector("[data-reload]")?.dataset.reload;
  const failed = () => setStale("The console does not answer.");
  if (seconds) setTimeout(() => refresh().catch(failed).then(scheduleRefresh), seconds * 1000);
}

scheduleRefresh();
setInterval(() => {
  const isCurrent = document.getElementById("stale").hidden;
  if (isCurrent && Date.now() - loadedAt > STALE_AFTER_MS) setStale("Reload it.");
}, 1000);
