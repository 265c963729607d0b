// The page of recorded runs: its tabs, its playback and its address.

function showHeader({ head, ids, end, messages, violation, isStory }) {
  const counted = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
  $("title").textContent = head.title || "Run";
  document.title = `${$("title").textContent} · quorate`;
  $("facts").textContent = [
    head.about, head.engine, head.groups && counted(head.groups, "group"), counted(ids.length, "node"),
    `${(end / 1e6).toFixed(1)} s`, counted(messages.length, "message"),
  ].filter(Boolean).join(" · ");
  $("verdict").hidden = !violation && !head.judged;
  $("verdict").className = violation ? "pill bad" : "pill";
  $("verdict").textContent = violation ? `✕ ${violation.name}` : "✓ no violation";
  $("caption").classList.toggle("tall", isStory || !!violation);
  const details = { seen: violation?.seen, again: head.again, scenario: head.scenario };
  $("more").hidden = !Object.values(details).some(Boolean);
  for (const [id, text] of Object.entries(details)) {
    $(id).textContent = text;
    $(id).parentElement.hidden = !text;
  }
}

class Page extends Timeline {
  texts = [...document.querySelectorAll("script[type='application/jsonl']")].map(each => each.text);
  runs = [];  // read when their tab is first selected

  actions = {
    ...this.actions,
    play: () => this.togglePlay(),
    back: event => this.step(-1, event),
    next: event => this.step(1, event),
    start: () => this.paused().goToTime(0),
    verdict: () => this.goTo(this.run.violation),
    more: () => this.showDetails(),
  };

  constructor() {
    super();
    this.texts.forEach((text, number) => {
      const head = JSON.parse(text.trimStart().split("\n", 1)[0]);
      const tab = element("button", "", head.tab || head.title || `Run ${number + 1}`);
      this.on(tab, "click", () => this.select(number));
      $("tabs").append(tab);
    });
    $("tabs").hidden = this.texts.length < 2;
    this.readAddress(location.hash);
    this.listen();
    this.render();
  }

  select(number) {
    this.number = number;
    this.run = this.runs[number] ??= Run.parse(this.texts[number]);
    this.view = new View(this.run);
    [...$("tabs").children].forEach((tab, i) => tab.ariaCurrent = i === number);
    const { head, opening } = this.run;
    if (Number.isFinite(head.open_at_us)) this.view.goToTime(head.open_at_us);
    else this.goTo(opening);
    this.layOut();
  }

  layOut() {
    showHeader(this.run);  // first, since its height decides that of the lanes
    super.layOut();
  }

  advance(elapsedSeconds) {
    this.view.advance(elapsedSeconds);
  }

  showDetails() {
    const { play, steps_before: before } = this.run.head;
    const told = this.run.steps.slice(0, this.view.position + 1).filter(step => !step.isBad).length;
    const step = before + Math.max(1, before ? told - 1 : told);  // a later tab starts with a preface
    $("take-over").textContent = `${play} --step ${step}`;
    $("take-over").parentElement.hidden = !play;
    $("details").showModal();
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

  // ---- the address ----

  readAddress(fragment) {
    const given = new URLSearchParams(fragment.slice(1));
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
}

const page = new Page();
