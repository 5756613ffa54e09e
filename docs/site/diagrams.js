// Draws the Mermaid blocks in the colours of the page's theme. The script that mdbook-mermaid
// brings for this fails on the theme menu of mdBook 0.5.
(() => {
  const page = document.documentElement;
  const isDark = () => ["ayu", "coal", "navy"].some((theme) => page.classList.contains(theme));
  const wasDark = isDark();
  mermaid.initialize({ startOnLoad: true, theme: wasDark ? "dark" : "default" });
  // Mermaid draws only once, so another theme needs a reload.
  if (document.querySelector(".mermaid")) {
    new MutationObserver(() => isDark() !== wasDark && location.reload()).observe(page, { attributeFilter: ["class"] });
  }
})();
