// Renews a login before its token expires. The cookie `quorus-until` has the time for that, in seconds since 1970. It
// exists only if the login can be renewed. Without this script, people have to log in again.

const LOOK_EVERY_MS = 5000;
const RENEW_BEFORE_MS = 60000;

function isDue() {
  const until = /(?:^|; )quorus-until=(\d+)/.exec(document.cookie);
  return until !== null && Number(until[1]) * 1000 - Date.now() < RENEW_BEFORE_MS;
}

async function renew() {
  // Another window may have renewed the login. Some issuers end a login if the same refresh token is used twice.
  if (!isDue()) return;
  const answer = await fetch("login", { method: "POST", body: new URLSearchParams({ change: "renew" }) });
  const next = document.getElementById("login")?.dataset.next;
  if (answer.ok && next !== undefined) location.replace(next);
}

export async function keepLogin() {
  try {
    if (isDue()) await navigator.locks.request("quorus-login", renew);
  } catch {
    // The next round tries again.
  }
  setTimeout(keepLogin, LOOK_EVERY_MS);
}
