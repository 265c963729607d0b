// For narrow screens: marks short names and tables of sentences for site.css, and links figures.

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
    if (headings.length > 2 && headings[cell.cellIndex]) {
      cell.dataset.label = headings[cell.cellIndex];
    }
  }
}

// A figure opens by itself, where it can be enlarged.
for (const figure of document.querySelectorAll(".md-typeset p > img")) {
  const link = Object.assign(document.createElement("a"), {href: figure.src});
  figure.replaceWith(link);
  link.append(figure);
}
