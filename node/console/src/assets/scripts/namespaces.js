// Lists the namespaces in their chooser. Without this script, it has "All namespaces" and a field for a name.

const chooser = document.getElementById("namespaces");

/** @param {Element} list */
async function fill(list) {
  const answer = await fetch("namespaces").catch(() => null);
  /** @type {string[] | null} */
  const names = answer?.ok ? await answer.json().catch(() => null) : null;
  const current = list.getAttribute("data-current");
  const button = (/** @type {string} */ name) =>
    Object.assign(document.createElement("button"), {
      name: "namespace",
      value: name,
      textContent: name,
      ariaCurrent: name === current ? "true" : null,
    });
  if (names) list.replaceChildren(...names.map(button));
  else list.textContent = "The namespaces can't be listed now. Type a name.";
}

chooser?.addEventListener("toggle", () => {
  const list = chooser.querySelector("[data-current]");
  if (list && chooser.matches(":popover-open")) fill(list);
});
