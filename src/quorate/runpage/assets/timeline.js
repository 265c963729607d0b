// Connects buttons, keys and the pointer to the view of a run. The run page and the playground
// extend it with `advance`, `readAddress` and `writeAddress`, and set `run` and `view`.

const KEYS = {
  " ": "play", arrowleft: "back", arrowright: "next", home: "start", end: "verdict", v: "verdict",
  "+": "in", "=": "in", "-": "out", 0: "all", "[": "slower", "]": "faster",
  e: "axis", d: "theme", "?": "help", u: "undo",
};
const NARROW = matchMedia("(max-width: 759px)");  // as in page.css
const NARROW_LANE_HEIGHT = 104;

/** Move a fixed box to a point, as far as the window allows. */
function placeNear(box, x, y) {
  const { clientWidth, clientHeight } = document.documentElement;
  box.style.left = 0;  // its width depends on the room to its right
  box.style.top = `${clamp(y, 4, clientHeight - box.offsetHeight - 4)}px`;
  box.style.left = `${clamp(x, 4, clientWidth - box.offsetWidth - 4)}px`;
}

class Timeline {
  isFramePending = false;

  /** By the id of their button, or their name in KEYS. */
  actions = {
    cause: () => this.goTo(this.run.violation.cause),
    in: () => this.view.zoomBy(1.5),
    out: () => this.view.zoomBy(1 / 1.5),
    all: () => this.view.zoomBy(0),
    slower: () => this.view.speed = Math.max(this.view.speed / 2, SPEEDS[0]),
    faster: () => this.view.speed = Math.min(this.view.speed * 2, SPEEDS.at(-1)),
    speed: () => this.view.speed = SPEEDS.find(each => each > this.view.speed) ?? SPEEDS[0],
    axis: () => this.setScale(this.view.scale === "clock" ? "stretched" : "clock"),
    older: () => this.view.logShift -= this.panels.columns - 1,
    newer: () => this.view.logShift += this.panels.columns - 1,
    theme: () => this.setTheme(this.theme.isDark ? "light" : "dark"),
    help: () => $("keys").showModal(),
  };

  /** For the lanes and what is above them. A narrow page scrolls instead. */
  get heightAvailable() {
    return NARROW.matches ? NARROW_LANE_HEIGHT * (Math.min(this.run.ids.length, 4) + 1) : $("stage").clientHeight;
  }

  layOut() {
    document.body.classList.toggle("groups", !!this.run.head.groups);
    this.theme = new Theme();
    this.view.width = $("lanes").clientWidth;
    this.lanes = new Lanes(this.view, this.theme, $("picture"), this.heightAvailable);
    this.panels = new Panels(this.view, this.theme);
    this.panels.layOut(this.lanes.pen);
    $("stage").style.setProperty("--top", `${this.lanes.top}px`);
    $("stage").style.setProperty("--lane", `${this.lanes.laneHeight}px`);
    $("stage").style.setProperty("--band", `${this.lanes.bandHeight}px`);
    drawOverview(this.run, this.theme, $("map"));
  }

  /** Give the run more lines. A reader who rests at its end stays at the end. */
  extend(head, lines, end) {
    const { run, view } = this, nodes = run.ids.length, isAtEnd = view.now >= run.end && !view.isPlaying;
    run.add(head, lines, end);
    view.measure();
    if (isAtEnd) view.goToTime(run.end);
    if (run.ids.length !== nodes) return this.layOut();
    this.lanes.refresh();
    if (lines.some(line => line[1] === "e")) this.panels.layOut(this.lanes.pen);
    drawOverview(run, this.theme, $("map"));
  }

  render() {
    this.view.fit();
    this.lanes.draw();
    this.panels.show();
    $("hint").textContent = this.lanes.hint;
  }

  /** Draw in the next frame, and keep drawing while playing. An idle page uses no CPU. */
  requestFrame(previousMs) {
    if (this.isFramePending) return;
    this.isFramePending = true;
    requestAnimationFrame(nowMs => {
      this.isFramePending = false;
      if (this.view.isPlaying) this.advance(Math.min(100, nowMs - (previousMs ?? nowMs)) / 1000);
      this.render();
      clearTimeout(this.addressTimer);  // browsers limit how often the address may change
      if (this.view.isPlaying) this.requestFrame(nowMs);
      else this.addressTimer = setTimeout(() => this.writeAddress(), 200);
    });
  }

  // ---- actions ----

  paused() {
    this.view.isPlaying = false;
    return this.view;
  }

  /** Go to a step, or without one to the end. */
  goTo(step) {
    if (step) this.paused().goToStep(step);
    else this.paused().goToTime(this.run.end);
  }

  setScale(scale) {
    Object.assign(this.view, { scale, follows: true });
  }

  setTheme(name) {
    document.documentElement.dataset.theme = name;
    this.layOut();
  }

  toggleFocus(name) {
    const id = this.run.ids.find(each => String(each) === name) ?? 0;
    this.view.focus = id !== this.view.focus ? id : 0;
  }

  // ---- input ----

  on(target, type, handle) {
    target.addEventListener(type, event => {
      handle(event);
      this.requestFrame();
    }, { passive: false });
  }

  listen() {
    for (const [id, action] of Object.entries(this.actions)) if ($(id)) this.on($(id), "click", action);
    this.on($("scale"), "change", event => this.setScale(event.target.value));
    this.on($("nodes"), "click", ({ target }) => this.toggleFocus(target.closest(".node")?.dataset.node));
    this.on($("steps"), "click", ({ target }) => {
      if (target.closest("li")) this.goTo(this.run.steps[target.closest("li").dataset.step]);
    });
    for (const type of ["pointerdown", "pointermove"]) {
      this.on($("overview"), type, event => {
        if (type === "pointerdown") $("overview").setPointerCapture(event.pointerId);
        else if (!$("overview").hasPointerCapture(event.pointerId)) return;
        const { left, width } = $("overview").getBoundingClientRect();
        this.paused().goToTime(Math.round((event.clientX - left) / width * this.run.end));
      });
    }
    // A clicked button must not take the focus, or the space bar would press it again.
    this.on(window, "mousedown", event => event.target.closest("button") && event.preventDefault());
    this.on(window, "keydown", event => this.press(event));
    // By the time of this event, writeAddress may have replaced the new address.
    this.on(window, "hashchange", event => this.readAddress(new URL(event.newURL).hash));
    this.on(window, "resize", () => this.layOut());
    this.on(matchMedia("(prefers-color-scheme: dark)"), "change", () => this.layOut());
    new ResizeObserver(() => {  // a scroll bar has appeared or gone
      if (this.view.width === $("lanes").clientWidth) return;
      requestAnimationFrame(() => dispatchEvent(new Event("resize")));
    }).observe($("lanes"));
    this.on($("cells"), "click", event => {
      const text = event.target.closest(".cell")?.title;
      this.showTip(text && { describe: () => text }, event);
    });
    this.on($("cells"), "mouseleave", event => this.showTip(null, event));
    this.on(window, "scroll", event => this.showTip(null, event));
    this.listenToLanes();
  }

  press(event) {
    const { key, target, ctrlKey, metaKey, altKey } = event;
    if (ctrlKey || metaKey || altKey || target.closest("dialog[open], select, input")) return;
    if (key === " " && target.matches("button, summary, [role=button]")) return;
    const action = this.actions[KEYS[key.toLowerCase()]];
    if (action) {
      event.preventDefault();
      action(event);
    } else if (/^[1-9]$/.test(key)) {
      this.toggleFocus(this.run.head.groups ? this.run.ids[key - 1] : key);
    }
  }

  listenToLanes() {
    const picture = $("picture");
    let drag = null;
    this.on(picture, "pointerdown", event => {
      drag = { x: event.offsetX, hasMoved: false };
      picture.setPointerCapture(event.pointerId);
    });
    this.on(picture, "pointermove", event => {
      this.showTip(drag ? null : this.lanes.targetAt(event.offsetX, event.offsetY), event);
      if (!drag || !drag.hasMoved && Math.abs(event.offsetX - drag.x) < 4) return;
      this.paused().panBy(drag.x - event.offsetX);
      drag = { x: event.offsetX, hasMoved: true };
    });
    this.on(picture, "pointerup", event => {
      if (drag && !drag.hasMoved) {
        this.showTip(this.lanes.targetAt(event.offsetX, event.offsetY), event);  // a finger cannot hover
        this.paused().goToTime(Math.round(this.view.timeAt(event.offsetX)));
      }
      this.view.follows = false;
      drag = null;
    });
    this.on(picture, "pointerleave", event => {
      drag = null;
      if (event.pointerType === "mouse") this.showTip(null, event);
    });
    this.on(picture, "wheel", event => {
      const { deltaX, deltaY, shiftKey, offsetX } = event;
      event.preventDefault();
      if (shiftKey || Math.abs(deltaX) > Math.abs(deltaY)) this.view.panBy(deltaX || deltaY);
      else this.view.zoomBy(Math.exp(-deltaY / 600), offsetX);
    });
  }

  showTip(target, { clientX, clientY }) {
    this.lanes.hovered = target?.item;
    $("tip").hidden = !target;
    $("tip").textContent = target?.describe();
    if (target) placeNear($("tip"), clientX + 14, clientY + 16);
  }
}
