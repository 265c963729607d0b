"""Finds text on a page in Chromium that a reader cannot see in full."""

_CUT_OFF = """(() => {
  const root = document.documentElement, found = [], range = document.createRange();
  if (root.scrollWidth > root.clientWidth) found.push(`the page is ${root.scrollWidth} px wide`);
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const text = texts.currentNode;
    range.selectNodeContents(text);
    const box = range.getBoundingClientRect();
    if (!text.data.trim() || !box.width || !text.parentElement.checkVisibility()) continue;
    let isCut = box.left < -1 || box.right > root.clientWidth + 1, scrolls = false;
    for (let frame = text.parentElement; frame !== document.body; frame = frame.parentElement) {
      const { overflowX, overflowY, contain } = getComputedStyle(frame);
      const edge = frame.getBoundingClientRect();
      scrolls ||= overflowY === "auto";
      if (overflowX === "visible" && contain !== "strict") continue;
      isCut ||= box.left < edge.left - 1 || box.right > edge.right + 1;
      isCut ||= !scrolls && (box.top < edge.top - 2 || box.bottom > edge.bottom + 2);
    }
    if (isCut) found.push(text.data);
  }
  return found;
})()"""

_ON_CANVAS = """(() => {
  page.layOut();
  const { context, width } = page.lanes.pen, written = [];
  context.fillText = (text, x) => {
    const isInside = x >= 0 && x + context.measureText(text).width <= width;
    written.push([text, isInside || context.textAlign === "center"]);
  };
  page.render();
  page.layOut();
  delete context.fillText;
  page.render();
  return written;
})()"""


def canvas_texts(browser):
    """What the run page's diagram says."""
    return [text for text, _ in browser.evaluate(_ON_CANVAS)]


def clipped(browser):
    """The texts of any page that are clipped, or need scrolling sideways."""
    return browser.evaluate(_CUT_OFF)


def cut_off(browser):
    """The texts of a run page or the playground that are clipped or shortened."""
    drawn = browser.evaluate(_ON_CANVAS)
    shortened = [text for text, is_inside in drawn if not is_inside or text.endswith("…")]
    return clipped(browser) + shortened
