// The choice between UTC and local time. The node converts the times of a page; a cookie tells it the zone.

const COOKIE = "quorus-zone";
// Browsers keep no cookie longer.
const KEPT_SECONDS = 400 * 86400;
const own = Intl.DateTimeFormat().resolvedOptions().timeZone;
/** The zone of this page. */
const shown = document.documentElement.dataset.zone ?? "UTC";

/** A time in the zone of the page, with its label. zone.rs has the same format. @param {Date} time */
export function timeText(time) {
  const minutes = shown === "UTC" ? 0 : -time.getTimezoneOffset();
  const text = new Date(time.getTime() + minutes * 60000).toISOString().slice(0, 19).replace("T", " ");
  if (!minutes) return `${text}Z`;
  const [hours, rest] = [Math.floor(Math.abs(minutes) / 60), Math.abs(minutes) % 60];
  return `${text} UTC${minutes < 0 ? "-" : "+"}${hours}${rest ? `:${rest}` : ""}`;
}

const stored = () => document.cookie.match(new RegExp(`(?:^|; )${COOKIE}=([^;]+)`))?.[1] ?? "";

/** @param {string} zone empty for UTC */
function store(zone) {
  document.cookie = `${COOKIE}=${zone}; SameSite=Lax; Max-Age=${zone ? KEPT_SECONDS : 0}`;
}

const choice = document.getElementById("zone");
if (choice instanceof HTMLSelectElement) {
  const isRefused = stored() === own && shown !== own;
  choice.add(new Option(isRefused ? `UTC: the node does not know ${own}` : "Local", own));
  choice.value = stored() ? own : "";
  choice.title = `Local time is that of ${own}`;
  choice.parentElement?.removeAttribute("hidden");
  // After a journey, the next page has the new zone.
  if (stored()) store(own);
  choice.addEventListener("change", () => {
    store(choice.value);
    // A reload would send a form again.
    const [address] = location.href.split("#");
    location.replace(address ?? "");
  });
}
