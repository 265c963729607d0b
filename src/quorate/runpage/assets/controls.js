// Connects buttons, keys, the pointer and the address bar to the view, and starts the page.

const KEYS = {
  " ": "play", arrowleft: "back", arrowright: "next", home: "start", end: "verdict", v: "verdict",
  "+": "in", "=": "in", "-": "out", 0: "all", "[": "slower", "]": "faster",
  e: "axis", d: "theme", "?": "help",
};

class Page {
  texts = [...document.querySelectorAll("script[type='application/jsonl']")].map(each => each.text);
  runs = [];  // read when their tab is first selected
  isFramePending = false;

  /** By the id of their button, or their name in KEYS. */
  actions = {
    play: () => this.togglePlay(),
    back: event => this.step(-1, event),
    next: event => this.step(1, event),
    start: () => this.paused().goToTime(0),
    verdict: () => this.goTo(this.run.violation),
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
    more: () => $("details").showModal(),
  };

  constructor() {
    this.texts.forEach((text, number) => {
      const head = JSON.parse(text.trimStart().split("\n", 1)[0]);
      const tab = element("button", "", head.tab || head.title || `Run ${number + 1}`);
      this.on(tab, "click", () => this.select(number));
      $("tabs").append(tab);
    });
    $("tabs").hidden = this.texts.length < 2;
    this.readAddress();
    this.listen();
    this.listenToLanes();
    this.render();
  }

  select(number) {
    this.number = number;
    this.run = this.runs[number] ??= new Run(this.texts[number]);
    this.view = new View(this.run);
    [...$("tabs").children].forEach((tab, i) => tab.ariaCurrent = i === number);
    const { head, opening } = this.run;
    if (Number.isFinite(head.open_at_us)) this.view.goToTime(head.open_at_us);
    else this.goTo(opening);
    this.layOut();
  }

  layOut() {
    document.body.classList.toggle("groups", !!this.run.head.groups);
    this.theme = new Theme();
    this.panels = new Panels(this.view, this.theme);
    this.panels.showHeader();
    this.view.width = $("lanes").clientWidth;
    this.lanes = new Lanes(this.view, this.theme, $("picture"), $("stage").clientHeight);
    $("stage").style.setProperty("--top", `${this.lanes.top}px`);
    $("stage").style.setProperty("--lane", `${this.lanes.laneHeight}px`);
    $("stage").style.setProperty("--band", `${this.lanes.bandHeight}px`);
    drawOverview(this.run, this.theme, $("map"));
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
      if (this.view.isPlaying) this.view.advance(Math.min(100, nowMs - (previousMs ?? nowMs)) / 1000);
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

  togglePlay() {
    const view = this.view;
    if (!view.isPlaying && Math.ceil(view.now) >= this.run.end) view.goToTime(0);
    view.isPlaying = !view.isPlaying;
    view.waitSeconds = 0;
  }

  /** A story continues in the neighbouring tab. */
  step(direction, { shiftKey }) {
    if (this.paused().stepBy(direction, shiftKey ? MAJOR : MINOR)) return;
    if (!this.run.isStory || !this.texts[this.number + direction]) return;
    this.select(this.number + direction);
    if (direction < 0) this.goTo(this.run.steps.at(-1));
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

  // ---- the address ----

  readAddress() {
    const given = new URLSearchParams(location.hash.slice(1));
    const number = name => parseFloat(given.get(name));
    this.select(this.texts[number("run") - 1] ? number("run") - 1 : 0);
    const step = this.run.steps[(number("step") || number("note")) - 1];
    if (step) this.goTo(step);
    else if (number("t") >= 0) this.view.goToTime(Math.round(number("t") * 1e6));
    if (given.get("zoom") === "all") this.view.zoomBy(0);
    if (number("zoom") > 0) this.view.zoomBy(number("zoom") / this.view.zoom);
    if (["dark", "light"].includes(given.get("theme"))) this.setTheme(given.get("theme"));
    this.setScale(given.get("time") === "clock" ? "clock" : "stretched");
    this.toggleFocus(given.get("node"));
  }

  writeAddress() {
    const view = this.view;
    const fields = {
      run: this.number && this.number + 1,
      t: (view.now / 1e6).toFixed(6),
      step: view.isAtStep && view.position + 1,
      zoom: view.isZoomChosen && +view.zoom.toPrecision(3),
      time: view.scale === "clock" && "clock",
      node: view.focus,
      theme: document.documentElement.dataset.theme,
    };
    const fragment = new URLSearchParams(Object.entries(fields).filter(([, value]) => value));
    history.replaceState(null, "", `#${fragment}`);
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
    this.on(window, "hashchange", () => this.readAddress());
    this.on(window, "resize", () => this.layOut());
    this.on(matchMedia("(prefers-color-scheme: dark)"), "change", () => this.layOut());
    new ResizeObserver(() => {  // a scroll bar has appeared or gone
      if (this.view.width === $("lanes").clientWidth) return;
      requestAnimationFrame(() => dispatchEvent(new Event("resize")));
    }).observe($("lanes"));
  }

  press(event) {
    const { key, target, ctrlKey, metaKey, altKey } = event;
    if (ctrlKey || metaKey || altKey || target.closest("dialog[open], select")) return;
    if (key === " " && target.matches("button")) return;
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
      if (drag && !drag.hasMoved) this.paused().goToTime(Math.round(this.view.timeAt(event.offsetX)));
      this.view.follows = false;
      drag = null;
    });
    this.on(picture, "pointerleave", event => {
      drag = null;
      this.showTip(null, event);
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
    Object.assign($("tip").style, { left: `${clientX + 14}px`, top: `${clientY + 16}px` });
  }
}

const page = new Page();
