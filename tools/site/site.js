// Marks what site.css cannot select: short names, and tables of sentences with their headings.

for (const code of document.querySelectorAll(".md-typeset :is(p, li, td) code")) {
  // An option must not break after its dashes.
  if (code.textContent.length <= 24 && !code.closest("pre")) code.dataset.short = "";
}

for (const table of document.querySelectorAll(".md-typeset table")) {
  const cells = [...table.querySelectorAll("td")];
  if (!cells.some(cell => cell.textContent.length > 50)) continue;
  table.dataset.wordy = "";
  const headings = [...table.querySelectorAll("th")].map(heading => heading.textContent);
  for (const cell of cells) {
    if (headings[cell.cellIndex]) cell.dataset.label = headings[cell.cellIndex];
  }
}
