// Shortens and copies commands, shows times in the reader's zone, refreshes the list of clusters,
// and marks a page that is out of date.
"use strict";

const STALE_AFTER_MS = 5 * 60 * 1000;
const TIMEOUT_MS = 10 * 1000;
// The options that name the backup and its keys, which all commands of a cluster share.
const SHARED = /^--(from|cluster|keys|recovery-key-file|credentials|config|encryption-config|etcd-prefix)$/;
const SHELL_WORD = / *(?:'[^']*'|\\.|[^ '\\])+/g;
const TIME = /\b\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ/g;
const ownZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
const zone = document.cookie.split("; ").includes("holdfast-utc=1") ? "UTC" : ownZone;
let loadedAt = Date.now();

function shorten(code) {
  const words = code.textContent.match(SHELL_WORD) ?? [];
  const end = words.includes(" --") ? words.indexOf(" --") : words.length;
  const isOption = (at) => at >= 0 && at < end && SHARED.test(words[at].trim());
  const isShared = (at) => isOption(at) || isOption(at - 1);
  if (words.join("") !== code.textContent || !words.some((_, at) => isShared(at))) return;
  const parts = [];
  words.forEach((word, at) => {
    if (at === 0 || isShared(at) !== isShared(at - 1)) parts.push(document.createElement("span"));
    parts.at(-1).className = isShared(at) ? "shared" : "";
    parts.at(-1).append(word);
  });
  code.replaceChildren(...parts);
  const button = Object.assign(document.createElement("button"), { type: "button", textContent: "Show all" });
  button.addEventListener("click", () => {
    code.parentElement.classList.add("whole");
    button.remove();
  });
  code.after(button);
}

function format(time, parts) {
  return new Intl.DateTimeFormat("en-GB", { timeZone: zone, hourCycle: "h23", ...parts }).format(time);
}

function localTimes(text) {
  const [day, clock] = [{ day: "numeric", month: "short", year: "numeric" }, { timeStyle: "long" }];
  return text.replace(TIME, (utc) => {
    const time = new Date(utc.replace(" ", "T"));
    return isNaN(time) ? utc : `${format(time, day)}, ${format(time, clock)}`;
  });
}

// Names and values stay as they were written.
function showTimes(root) {
  const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const [node, utc] = [texts.currentNode, texts.currentNode.data.match(TIME)];
    if (!utc || node.parentElement.closest("code, pre, h1, [data-verbatim]")) continue;
    node.parentElement.title = utc.join(", ");
    node.data = localTimes(node.data);
  }
}

function setUpZone() {
  for (const tick of document.querySelectorAll("[data-ms]")) {
    const time = Number(tick.dataset.ms);
    const clock = format(time, { timeStyle: tick.textContent.length > 6 ? "medium" : "short" });
    const day = format(time, { day: "numeric", month: "short" });
    const isDay = !tick.textContent.includes(":");
    tick.textContent = clock === "00:00" ? day : isDay ? `${day} ${clock}` : clock;
  }
  for (const input of document.querySelectorAll(".kept")) input.placeholder = localTimes(input.placeholder);
  for (const name of document.querySelectorAll("[data-zone]")) name.textContent = zone;
  const value = zone === "UTC" ? "" : `${zone},${-new Date().getTimezoneOffset()}`;
  for (const form of document.querySelectorAll("[data-times]")) {
    form.append(Object.assign(document.createElement("input"), { type: "hidden", name: "zone", value }));
  }
  const button = document.getElementById("zone");
  button.hidden = ownZone === "UTC";
  button.textContent = zone === "UTC" ? "Local time" : "UTC";
  button.addEventListener("click", () => {
    const path = new URL(".", document.querySelector("script[src]").src).pathname;
    document.cookie = `holdfast-utc=${Number(zone !== "UTC")}; Path=${path}; Max-Age=31536000; SameSite=Lax`;
    location.reload();
  });
}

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
  const url = new URL(location.href);
  url.searchParams.set("again", "1");
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.status === 401) return setStale("The login has ended. Reload the page.");
  if (!response.ok) throw new Error(response.statusText);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  showTimes(page.body);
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

document.querySelectorAll(".command code").forEach(shorten);
showTimes(document.body);
setUpZone();
scheduleRefresh();
setInterval(() => {
  const isCurrent = document.getElementById("stale").hidden;
  if (isCurrent && Date.now() - loadedAt > STALE_AFTER_MS) setStale("Reload it.");
}, 1000);
