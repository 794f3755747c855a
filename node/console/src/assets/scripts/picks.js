// The checkboxes of runs. A selection survives updates of the page, also if newer runs push its runs off the list.

const form = document.getElementById("picked");
/** The values of the selected checkboxes by their names. @type {Map<string, string>} */
const picked = new Map();

const boxes = () => [...document.querySelectorAll("input")].filter((box) => box.matches("[form=picked]"));

/** @param {HTMLInputElement} box @param {boolean} isPicked */
const pick = (box, isPicked) => (isPicked ? picked.set(box.name, box.value) : picked.delete(box.name));

function show() {
  const listed = boxes();
  for (const box of listed) box.checked = picked.has(box.name);
  const gone = [...picked].filter(([name]) => !listed.some((box) => box.name === name));
  const hidden = gone.map(([name, value]) =>
    Object.assign(document.createElement("input"), { type: "hidden", name, value }),
  );
  form?.querySelector(".gone")?.replaceChildren(...hidden);
  const count = form?.querySelector("output");
  if (count) count.value = `${picked.size} selected${gone.length ? `, ${gone.length} of them no longer listed` : ""}`;
  const all = document.getElementById("pick-all");
  if (!(all instanceof HTMLInputElement)) return;
  all.hidden = false;
  all.checked = listed.every((box) => box.checked);
  all.indeterminate = !all.checked && picked.size > 0;
}

if (form) {
  document.addEventListener("change", ({ target }) => {
    if (!(target instanceof HTMLInputElement)) return;
    if (target.id === "pick-all") for (const box of boxes()) pick(box, target.checked);
    else if (target.matches("[form=picked]")) pick(target, target.checked);
    show();
  });
  form.addEventListener("reset", () => {
    picked.clear();
    show();
  });
  document.addEventListener("quorus:update", show);
  // After a step back, the browser has restored the checkboxes.
  addEventListener("pageshow", () => {
    for (const box of boxes()) pick(box, box.checked);
    show();
  });
}
