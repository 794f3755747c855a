// A second click on a button repeats the request with the same id, so the change is made once. If the visitor
// returns to the form later, it gets a new id, for a new change.
addEventListener("pageshow", (event) => {
  const [visit] = performance.getEntriesByType("navigation");
  const isBack = event.persisted || (visit instanceof PerformanceNavigationTiming && visit.type === "back_forward");
  const request = document.getElementById("request");
  if (isBack && request instanceof HTMLInputElement)
    request.value = crypto.getRandomValues(new Uint32Array(4)).join("-");
});
