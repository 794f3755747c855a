// Draws the diagrams of a page. Only pages that have one load the library, which is large.
const blocks = document.querySelectorAll("code.language-mermaid");
if (blocks.length > 0) {
  for (const block of blocks) {
    const diagram = Object.assign(document.createElement("div"), { className: "mermaid", textContent: block.textContent });
    block.parentElement.replaceWith(diagram);
  }
  const script = document.createElement("script");
  // mdBook sets `path_to_root` in each page.
  script.src = `${path_to_root}mermaid.min.js`;
  script.addEventListener("load", () => {
    const isLight = ["light", "rust"].some((theme) => document.documentElement.classList.contains(theme));
    mermaid.initialize({ startOnLoad: false, theme: isLight ? "neutral" : "dark" });
    void mermaid.run();
  });
  document.head.append(script);
}
