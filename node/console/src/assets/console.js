"use strict";
// Updates the page, shows times as ages, and moves between rows by keys. All pages also work without this script.
(() => {
  const LOOK_EVERY_MS = 2000;
  const LOOK_LATER_MS = 10000;
  const main = document.getElementById("main");
  const lost = document.getElementById("lost");
  const keys = document.getElementById("keys");

  const span = (ms) => {
    const seconds = Math.max(0, Math.floor(ms / 1000));
    const two = (number) => String(number).padStart(2, "0");
    if (seconds < 60) return seconds + "s";
    if (seconds < 3600) return Math.floor(seconds / 60) + "m" + two(seconds % 60) + "s";
    if (seconds < 86400) return Math.floor(seconds / 3600) + "h" + two(Math.floor((seconds % 3600) / 60)) + "m";
    return Math.floor(seconds / 86400) + "d" + two(Math.floor((seconds % 86400) / 3600)) + "h";
  };
  const tellAges = () => {
    for (const time of document.querySelectorAll("time[datetime]")) {
      const at = new Date(time.dateTime);
      const away = Date.now() - at.getTime();
      time.title = at.toLocaleString();
      time.textContent = away < -999 ? "in " + span(-away) : span(away) + ("going" in time.dataset ? " so far" : " ago");
    }
  };

  // The text of each block as the node sent it. The page itself can't be compared with a new answer, because this
  // script changes the times in it.
  const blocksOf = (page) => new Map([...page.querySelectorAll("main > [data-live]")].map((block) => [block.id, block]));
  const texts = new Map([...blocksOf(document)].map(([id, block]) => [id, block.outerHTML]));
  const isInUse = (block) =>
    [...block.querySelectorAll("input, textarea, select")].some((field) => field === document.activeElement || field.value !== (field.defaultValue ?? field.value));

  const replace = (old, fresh) => {
    const focused = old.contains(document.activeElement) ? document.activeElement : null;
    const address = focused && focused.getAttribute("href");
    const scrolled = [...old.querySelectorAll(".scroll")].map((box) => [box.scrollLeft, box.scrollTop]);
    old.replaceWith(fresh);
    [...fresh.querySelectorAll(".scroll")].forEach((box, index) => {
      if (scrolled[index]) [box.scrollLeft, box.scrollTop] = scrolled[index];
    });
    if (!focused) return;
    const same = [...fresh.querySelectorAll("a, button, [tabindex]")].find((one) => (address ? one.getAttribute("href") === address : one.outerHTML === focused.outerHTML));
    if (same) same.focus({ preventScroll: true });
  };
  const update = (text) => {
    const page = new DOMParser().parseFromString(text, "text/html");
    const [here, there] = [blocksOf(document), blocksOf(page)];
    if ([...here.keys()].join() !== [...there.keys()].join()) {
      if (isInUse(main)) return false;
      const fresh = document.adoptNode(page.getElementById("main"));
      texts.clear();
      for (const [id, block] of there) texts.set(id, block.outerHTML);
      const focused = main.contains(document.activeElement) && document.activeElement.getAttribute("href");
      main.replaceChildren(...fresh.childNodes);
      document.title = page.title;
      const same = focused && [...main.querySelectorAll("a")].find((link) => link.getAttribute("href") === focused);
      if (same) same.focus({ preventScroll: true });
      return true;
    }
    let isWhole = true;
    for (const [id, block] of there) {
      const fresh = block.outerHTML;
      if (texts.get(id) === fresh) continue;
      if (isInUse(here.get(id))) {
        isWhole = false;
        continue;
      }
      texts.set(id, fresh);
      replace(here.get(id), document.adoptNode(block));
    }
    return isWhole;
  };

  let version = "";
  // The newest answer, while one of its blocks can't be shown because the visitor is typing there.
  let waiting = "";
  let since = Date.now();
  const look = async () => {
    let next = LOOK_EVERY_MS;
    try {
      // The result of a form has no live blocks, and is not updated.
      if (document.hidden || !texts.size) return;
      const answer = await fetch(location.href, { headers: version ? { "If-None-Match": version } : {}, cache: "no-store" }).catch(() => {
        throw new Error(location.host + " does not answer. You can open the same page at any other node of the cluster.");
      });
      if (answer.status !== 304) {
        const text = await answer.text();
        // A proxy may respond with another page, such as its login.
        if (answer.status === 401) throw new Error("your login has ended. Load the page again.");
        if (!answer.ok || !text.includes('id="lost"')) throw new Error(location.host + " answers " + answer.status + ".");
        version = answer.headers.get("ETag") || "";
        waiting = text;
      }
      if (waiting && update(waiting)) waiting = "";
      since = Date.now();
      lost.hidden = true;
    } catch (error) {
      next = LOOK_LATER_MS;
      lost.textContent = "This page shows the state of " + new Date(since).toLocaleTimeString() + ": " + error.message;
      lost.hidden = false;
    } finally {
      tellAges();
      setTimeout(look, next);
    }
  };

  const move = (step) => {
    const links = [...document.querySelectorAll("tbody tr")].map((row) => row.querySelector("a")).filter(Boolean);
    const row = document.activeElement.closest && document.activeElement.closest("tbody tr");
    const at = row ? links.indexOf(row.querySelector("a")) : -1;
    const next = links[at < 0 ? (step > 0 ? 0 : links.length - 1) : Math.min(links.length - 1, Math.max(0, at + step))];
    if (next) next.focus();
  };
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, textarea, select")) return;
    const actions = {
      "/": () => (document.getElementById("filter") || document.getElementById("namespace")).focus(),
      f: () => main.querySelector("form[method=post] :is(input:not([type=hidden]), select, textarea)")?.focus(),
      j: () => move(1),
      k: () => move(-1),
      "?": () => (keys.open ? keys.close() : keys.showModal()),
    };
    if (!actions[event.key]) return;
    event.preventDefault();
    actions[event.key]();
  });

  const [visit] = performance.getEntriesByType("navigation");

  // A second click on a button repeats the request with the same id, so the change is made once. If the visitor
  // returns to the form later, it gets a new id, for a new change.
  addEventListener("pageshow", (event) => {
    const request = document.getElementById("request");
    if (request && (event.persisted || visit?.type === "back_forward")) request.value = crypto.getRandomValues(new Uint32Array(4)).join("-");
  });

  // Links inside of a run lead to one of its views. On a small screen, the views are far below the status of the run.
  const views = main.querySelector(".tabs");
  const isChosen = /[?&](tab|step|items)=/.test(location.search) && visit?.type === "navigate";
  if (views && isChosen && views.getBoundingClientRect().top > innerHeight * 0.6) views.scrollIntoView();

  tellAges();
  setTimeout(look, LOOK_EVERY_MS);
})();
