// Comfort for the forms of offer.rs and start.rs, which also work without it: commands follow the fields and can be
// copied, a dialog shows a refusal without leaving the page, and it keeps what was typed when it is closed.

/** @typedef {HTMLInputElement | HTMLTextAreaElement | HTMLSelectElement} Field */

const CONFIRMATION = "quorus-confirmation";
const CONFIRMATION_MS = 4000;
const COPIED_MS = 1500;

/** @param {Element} part @returns {Field[]} */
const fieldsOf = (part) =>
  [...part.querySelectorAll("input"), ...part.querySelectorAll("textarea"), ...part.querySelectorAll("select")].filter(
    (field) => field.type !== "hidden",
  );

/** The value as the form sends it. @param {Field} field */
const valueOf = (field) =>
  field instanceof HTMLInputElement && field.type === "checkbox" && !field.checked ? "" : field.value;

/** @param {string} text */
const linesOf = (text) => text.split("\n").flatMap((line) => line.trim() || []);

/** A text as one word of a shell command. @param {string} text */
const shellWord = (text) => (/^[\w./:@+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** The part of a command for a value. question.rs has the same rules. @param {string} option @param {string} value */
function argument(option, value) {
  const beginsWithDash = value.startsWith("-");
  if (!option) return `${beginsWithDash ? " --" : ""} ${shellWord(value)}`;
  return ` ${option}${beginsWithDash ? "=" : " "}${shellWord(value)}`;
}

/** The JSON text of a field of the start form. Empty if the field is. @param {Field} field */
function jsonOf(field) {
  const [value, type] = [valueOf(field), field.dataset.type];
  if (type === "check") return String(value !== "");
  if (!value.trim()) return field.required ? '"..."' : "";
  if (field instanceof HTMLSelectElement) return field.selectedOptions[0]?.dataset.json ?? "";
  if (type === "secret") return '"..."';
  if (type === "lines") return JSON.stringify(linesOf(value));
  // Numbers and JSON are not parsed, which would round large numbers. A line break is never inside of a JSON string.
  return type === "text" ? JSON.stringify(value) : linesOf(value).join("");
}

/** The input of the run that the start form would start. @param {Field[]} fields */
function inputOf(fields) {
  const whole = fields.find((field) => field.name === "input");
  if (whole) return jsonOf(whole);
  const members = fields.filter((field) => field.name.startsWith("input.") && jsonOf(field));
  return `{${members.map((field) => `${JSON.stringify(field.name.slice("input.".length))}:${jsonOf(field)}`).join(",")}}`;
}

/** JSON with escapes for the characters that are invisible, or that change the direction of a text. @param {string} json */
const visible = (json) =>
  json.replace(/[\p{Cf}\p{Zl}\p{Zp}]/gu, (found) =>
    found.replace(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`),
  );

/** Writes the values of a form into its commands. @param {Element} form */
function followFields(form) {
  const fields = fieldsOf(form);
  for (const part of form.querySelectorAll(".command-line span[data-field]")) {
    if (!(part instanceof HTMLElement)) continue;
    const { field: name, option = "", placeholder } = part.dataset;
    const field = fields.find((one) => one.name === name);
    const value = name === "input" ? visible(inputOf(fields)) : field ? valueOf(field).trim() : "";
    if (!value) part.textContent = placeholder ? argument(option, placeholder) : "";
    else if (name === "input") part.textContent = argument(option, value);
    else if (field?.type === "checkbox") part.textContent = ` ${option}`;
    else if (field?.dataset.type === "lines")
      part.textContent = linesOf(value)
        .map((line) => argument(option, line))
        .join("");
    else part.textContent = argument(option, value);
  }
}

/** What was typed into each dialog. A closed dialog can be replaced by an update. @type {Map<string, Map<string, string>>} */
const drafts = new Map();

document.addEventListener("input", ({ target }) => {
  const form = target instanceof Element && target.closest("form");
  if (!form) return;
  followFields(form);
  const dialog = form.closest("dialog.offer");
  if (dialog) drafts.set(dialog.id, new Map(fieldsOf(form).map((field) => [field.name, valueOf(field)])));
});

// This event does not bubble.
document.addEventListener(
  "beforetoggle",
  ({ target }) => {
    const draft = target instanceof HTMLDialogElement && drafts.get(target.id);
    if (!draft) return;
    for (const field of fieldsOf(target)) {
      const value = draft.get(field.name) ?? "";
      if (field instanceof HTMLInputElement && field.type === "checkbox") field.checked = value !== "";
      else field.value = value;
    }
    followFields(target);
  },
  true,
);

/** @param {Element} button @param {Element} code */
async function copy(button, code) {
  const label = button.querySelector("span");
  try {
    await navigator.clipboard.writeText(code.textContent ?? "");
    if (label) label.textContent = "Copied";
    setTimeout(() => label && (label.textContent = "Copy"), COPIED_MS);
  } catch {
    // Browsers offer the clipboard only to pages that come by HTTPS or from the same machine.
    getSelection()?.selectAllChildren(code);
  }
}

document.addEventListener("click", (event) => {
  const button = event.target instanceof Element && event.target.closest("button");
  if (!button) return;
  const code = button.closest(".command-line")?.querySelector("code");
  if (code) copy(button, code);
  // A dialog that opens from a menu would keep the menu open.
  const [menu, dialog] = [button.closest(".offer-menu"), button.popoverTargetElement];
  if (menu instanceof HTMLElement && dialog instanceof HTMLElement) {
    event.preventDefault();
    menu.hidePopover();
    dialog.showPopover();
  }
});

/** Sends the form of a dialog. Returns why it was refused. @param {HTMLFormElement} form @param {HTMLElement | null} button */
async function send(form, button) {
  const body = new URLSearchParams([...new FormData(form, button)].map(([name, value]) => [name, String(value)]));
  const answer = await fetch(form.action, { method: "POST", body }).catch(() => null);
  if (!answer) return `${location.host} does not answer. The change may have been made. It is safe to send it again.`;
  if (answer.ok) {
    const title = form.closest("dialog")?.ariaLabel;
    if (title && !("asksAgain" in form.dataset)) sessionStorage.setItem(CONFIRMATION, `Done: ${title}`);
    location.assign(answer.redirected ? answer.url : location.pathname + location.search);
    return "";
  }
  if (answer.status === 401) return "Your login has ended. Log in again in another tab, and then send this again.";
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  return page.querySelector("main p")?.textContent || `${location.host} answers ${answer.status}.`;
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  const refusal = form instanceof HTMLFormElement && form.closest("dialog.offer")?.querySelector(".refusal");
  if (!(refusal instanceof HTMLElement && form instanceof HTMLFormElement)) return;
  event.preventDefault();
  if (form.ariaBusy) return;
  [form.ariaBusy, refusal.hidden] = ["true", true];
  const why = await send(form, event.submitter).catch(String);
  if (!why) return;
  [form.ariaBusy, refusal.textContent, refusal.hidden] = [null, why, false];
  // The visitor may have closed the dialog meanwhile.
  if (form.isConnected) form.closest("dialog")?.togglePopover(true);
  refusal.scrollIntoView({ block: "nearest" });
});

/** Says that the change of the page before was made. */
function confirmChange() {
  const text = sessionStorage.getItem(CONFIRMATION);
  if (!text) return;
  sessionStorage.removeItem(CONFIRMATION);
  const note = Object.assign(document.createElement("p"), {
    className: "confirmation",
    role: "status",
    textContent: text,
  });
  document.body.append(note);
  setTimeout(() => note.remove(), CONFIRMATION_MS);
}

addEventListener("pageshow", (event) => {
  const [visit] = performance.getEntriesByType("navigation");
  const isBack = event.persisted || (visit instanceof PerformanceNavigationTiming && visit.type === "back_forward");
  // A second click on a button repeats the request with the same id, so the change is made once. If the visitor
  // returns to the form later, it gets a new id, for a new change.
  const request = document.getElementById("request");
  if (isBack && request instanceof HTMLInputElement)
    request.value = crypto.getRandomValues(new Uint32Array(4)).join("-");
  for (const form of document.querySelectorAll("form[aria-busy]")) {
    form.ariaBusy = null;
    form.closest("dialog")?.togglePopover(false);
  }
  // The browser may have restored the values of fields.
  if (isBack) document.querySelectorAll("form").forEach(followFields);
  confirmChange();
});
