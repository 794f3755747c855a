// Shows times as ages, such as "5m03s ago".

/** @param {number} ms */
function span(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const two = (/** @type {number} */ number) => String(Math.floor(number)).padStart(2, "0");
  if (seconds < 60) return `${seconds}s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)}m${two(seconds % 60)}s`;
  if (seconds < 86400) return `${Math.floor(seconds / 3600)}h${two((seconds % 3600) / 60)}m`;
  return `${Math.floor(seconds / 86400)}d${two((seconds % 86400) / 3600)}h`;
}

function tellAges() {
  for (const time of document.querySelectorAll("time")) {
    if (!time.dateTime) continue;
    const at = new Date(time.dateTime);
    const away = Date.now() - at.getTime();
    const text = away < -999 ? `in ${span(-away)}` : span(away) + ("going" in time.dataset ? " so far" : " ago");
    time.title ||= time.textContent ?? "";
    if (time.textContent !== text) time.textContent = text;
  }
}

tellAges();
document.addEventListener("quorus:update", tellAges);
setInterval(() => document.hidden || tellAges(), 2000);
