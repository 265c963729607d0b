// The text around the diagram: caption, nodes, logs and the list of steps.
// Recorded text enters the page only as text nodes.

const CELL_WIDTH_MIN = 54, CELL_WIDTH_MAX = 112, STEPS_LISTED = 60;
const ROLE_NAMES = { L: "leader", C: "candidate", P: "pre-candidate" };
/** "#" stands for the engine's word for "committed". */
const ENTRY_STATUS = {
  stored: "not #",
  committed: "#, not yet applied on this node",
  applied: "# and applied on this node",
};

const $ = id => document.getElementById(id);

function element(tag, className, ...children) {
  const made = Object.assign(document.createElement(tag), { className });
  made.append(...children);
  return made;
}

function roleName(words, id, { line, isUp, isPaused, role, members }) {
  if (!isUp) return line < 0 ? "not started" : "down";
  if (isPaused) return "paused";
  if (role in ROLE_NAMES) return words[`${ROLE_NAMES[role]} role`];
  if (members.learners?.includes(id)) return "learner";
  if (members.witnesses?.includes(id)) return "witness";
  return votersOf(members).includes(id) ? words["follower role"] : "not a member";
}

/** What a node has promised, in one or two phrases. */
function promisesOf(words, { isUp, role, epoch, vote, accepted }) {
  if (!isUp) return [];
  if (accepted === undefined) return [`${words.epoch} ${epoch}`, ...vote && role === "F" ? [`voted for ${vote}`] : []];
  return [["promised", epoch], ["accepted", accepted]]
    .map(([verb, number]) => `${verb} ${number ? `${words.epoch} ${number}` : "nothing"}`);
}

/** The two lines of an entry's cell. */
function cellLines(label) {
  const [verb, ...rest] = (label || "no-op").replace(/; .*/s, " …").split(" ");
  return [verb, rest.join(" ")];
}

class Panels {
  shown = new Map();

  constructor(view, theme) {
    Object.assign(this, { view, theme, run: view.run });
  }

  /** Give an element one child per item, and rebuild only the children whose item has changed. */
  fill(id, items, build) {
    const parent = $(id), keys = items.map(item => JSON.stringify(item)), old = this.shown.get(id);
    this.shown.set(id, keys);
    if (old?.length !== keys.length) return parent.replaceChildren(...items.map(build));
    keys.forEach((key, i) => key === old[i] || parent.children[i].replaceWith(build(items[i])));
  }

  coloured(target, epoch) {
    const fill = this.theme.epoch(epoch);
    target.style.setProperty("--fill", fill);
    target.style.setProperty("--on-fill", this.theme.inkOn(fill));
    return target;
  }

  /** Use the engine's words, and make the cells of the logs as wide as their texts. */
  layOut(pen) {
    const { vocabulary, labels } = this.run;
    for (const each of document.querySelectorAll("[data-word]")) each.textContent = vocabulary[each.dataset.word];
    const lines = [...new Set(labels.values())].slice(-200).flatMap(cellLines);
    const width = clamp(Math.max(...lines.map(line => pen.widthOf(line))) * 1.1 + 9, CELL_WIDTH_MIN, CELL_WIDTH_MAX);
    $("logs").style.setProperty("--cell", `${Math.floor(width) - 3}px`);
    this.columns = Math.max(2, Math.floor(($("logs").clientWidth - 14) / width));
  }

  show() {
    const { run, view } = this, states = run.ids.map(id => run.state(id, view.line));
    const { nodes = [], entries = [] } = view.step ?? {};
    const isNewStep = this.position !== view.position || this.stepCount !== run.steps.length;
    if (isNewStep) this.showStep();
    this.showNodes(states, nodes);
    this.showLogs(nodes, entries);
    if (run.head.groups) this.showOpenTransactions();
    this.showTransport();
    if (isNewStep && !view.isPlaying && $("stage").scrollHeight > $("stage").clientHeight) {
      $("nodes").querySelector(".named")?.scrollIntoView({ block: "nearest" });
    }
  }

  showStep() {
    const { steps, isStory } = this.run, { position, step } = this.view;
    Object.assign(this, { position, stepCount: steps.length });
    $("count").textContent = isStory && step ? `step ${position + 1} of ${steps.length}` : "";
    $("headline").textContent = step?.headline;
    $("reason").textContent = step?.reason;
    $("headline").className = $("stage").className = step?.isBad ? "bad" : "";
    $("cause").hidden = !step?.cause;
    if (step?.cause) $("cause").textContent = `At ${seconds(step.cause.at)}: ${step.cause.headline}`;
    const page = STEPS_LISTED / 3, first = Math.max(0, Math.floor(position / page) - 1) * page;
    const numbers = steps.slice(first, first + STEPS_LISTED).map((_, i) => first + i);
    this.fill("steps", numbers.map(number => [number, steps[number].line]), ([number]) => {
      const { at, headline, level, isBad } = steps[number];
      const row = element("li", isBad ? "bad" : level === MAJOR ? "major" : "",
        element("time", "", seconds(at)), element("span", "", isBad ? "✕ " : "", headline));
      row.dataset.step = number;
      return row;
    });
    const list = $("steps"), current = list.children[position - first];
    list.querySelector(".now")?.classList.remove("now");
    current?.classList.add("now");
    list.scrollTop = current ? current.offsetTop - list.clientHeight / 2 : 0;
  }

  showNodes(states, named) {
    const { run, view } = this;
    const rows = run.ids.map((id, lane) => {
      const state = states[lane], { isUp, role, epoch } = state;
      const classes = { node: true, down: !isUp, leader: role === "L", named: named.includes(id),
        focus: id === view.focus };
      return {
        id, epoch, role: roleName(run.vocabulary, id, state), votes: this.votesOf(id, state),
        detail: promisesOf(run.vocabulary, state),
        className: Object.keys(classes).filter(name => classes[name]).join(" "),
      };
    });
    const headed = group => [{ group }, ...rows.filter(row => groupOf(row.id) === group)];
    const items = run.head.groups ? run.groups.flatMap(headed) : rows;
    this.fill("nodes", items, ({ group, id, epoch, role, votes, detail, className }) => {
      if (group) {
        return element("div", "band", element("b", "", `Group ${group}`),
          element("span", "", "faults"), element("span", "", "locks, decisions"));
      }
      const row = element("div", className,
        element("div", "timer", element("b", "", id)),
        element("div", "", element("div", "role", role),
          element("div", "epoch", ...detail.map(phrase => element("span", "", phrase))),
          element("div", "votes", ...votes.map(([voter, vote]) => element("span", vote, voter)))));
      row.dataset.node = id;
      return this.coloured(row, epoch);
    });
    const timers = $("nodes").querySelectorAll(".timer");
    states.forEach(({ due, timeout }, lane) => {
      const isRunning = due && isVoter(run.ids[lane], states[lane]);
      const share = isRunning ? clamp((due - view.now) / timeout, 0, 1) : 0;
      timers[lane].style.setProperty("--left", `${Math.round(share * 100)}%`);
    });
  }

  /** Each voter's reply to a candidate so far: "yes", "no" or "". */
  votesOf(id, { role, epoch, members }) {
    if (role !== "C") return [];
    const replies = new Map([[id, "yes"]]);
    for (const { line, voter, isGranted } of this.run.votesFor(id, epoch)) {
      if (line <= this.view.line) replies.set(voter, isGranted ? "yes" : "no");
    }
    return votersOf(members).map(voter => [voter, replies.get(voter) ?? ""]);
  }

  showLogs(nodes, entries) {
    const { run, view } = this, numbered = index => element("span", "", index);
    const logs = run.groups.map(group => {
      const isNamed = !group || nodes.some(id => groupOf(id) === group);
      return this.logsOf(group, nodes, isNamed ? entries : []);
    });
    view.logShift = logs.reduce((most, { shift }) => Math.abs(shift) > Math.abs(most) ? shift : most, 0);
    if (!run.head.groups) this.fill("indexes", logs[0]?.indexes ?? [], numbered);
    const items = logs.flatMap(({ indexes, rows }) => run.head.groups ? [{ indexes }, ...rows] : rows);
    this.fill("cells", items, ({ indexes, who, isUp, endsAt, cells }) => indexes
      ? element("div", "band", ...indexes.map(numbered))
      : element("div", isUp ? "log" : "log down", element("div", "who", who),
        ...endsAt ? [`‹ ends at ${run.vocabulary.entry} ${endsAt}`] : cells.map(cell => this.buildCell(cell))));
  }

  /** The part of a group's logs that is shown, and how far the reader has moved it. */
  logsOf(group, nodes, entries) {
    const { run, view, columns } = this, ids = run.idsIn(group);
    const states = ids.map(id => run.state(id, view.line));
    const newest = Math.max(1, ...states.map(state => state.last - columns + 1));
    const usual = clamp(Math.min(...entries) - (columns >> 1), 1, newest);
    const first = clamp(usual + view.logShift, 1, newest);
    const indexes = Array.from({ length: columns }, (_, i) => first + i);
    const rows = states.map((state, lane) => ({
      who: [`${ids[lane]} ${roleName(run.vocabulary, ids[lane], state)}`, ...promisesOf(run.vocabulary, state)]
        .join(" · "),
      isUp: state.isUp,
      endsAt: state.last < first && state.last,
      cells: indexes.map(index => ({
        ...this.entryOf(group, state, index),
        isNamed: entries.includes(index) && (index <= state.last || nodes.includes(ids[lane])),
      })),
    }));
    return { indexes, rows, shift: first - usual };
  }

  showOpenTransactions() {
    const { run, view } = this;
    const open = [...run.transactions.values()].filter(each => each.isOpen(view.line));
    this.fill("open", open.map(each => [each.name, each.describe(view.line)]),
      ([name, text]) => element("li", "", element("b", "", name), ` ${text}`));
  }

  /** An entry counts as committed once any node knows it, since a restart resets a commit index. */
  entryOf(group, state, index) {
    if (index > state.last) return { index, status: "absent" };
    if (index <= state.base) return { index, status: "snapshot" };
    const epoch = epochAt(state.log, index), commit = this.run.commits.get(`${group}/${index}`);
    const isCommitted = commit?.epoch === epoch && commit.line <= this.view.line;
    const status = index <= state.applied ? "applied" : isCommitted ? "committed" : "stored";
    return { index, epoch, status, key: `${group}/${index}/${epoch}` };
  }

  buildCell({ index, epoch, status, key, isNamed }) {
    const cell = element("div", `cell ${status}${isNamed ? " named" : ""}`);
    if (status === "absent") {
      cell.append(isNamed ? "missing" : "");
    } else if (status === "snapshot") {
      cell.append("snapshot");
    } else {
      const label = (this.run.labels.get(key) ?? "withheld") || "no-op";
      const words = this.run.vocabulary, [verb, rest] = cellLines(label), idName = words["entry id"];
      const id = idName ? `${epoch}:${index}` : `${words.epoch[0]}${epoch}`;
      cell.append(element("b", "", verb), element("span", "", rest), element("span", "", id));
      const name = idName ? `${idName} ${id}` : `${words.entry} ${index}, first proposed in ${words.epoch} ${epoch}`;
      cell.title = `${label}\n${name}\n${ENTRY_STATUS[status].replace("#", words.committed)}`;
    }
    return this.coloured(cell, epoch);
  }

  showTransport() {
    const { run, view } = this, percent = at => `${at / run.end * 100}%`;
    const from = view.timeAt(0), to = view.timeAt(view.width);
    Object.assign($("window").style, { left: percent(from), width: percent(to - from) });
    $("future").style.left = `${Math.round(clamp(view.x(view.now), -9, view.width + 9))}px`;
    $("future").className = view.now < run.end ? "dimmed" : "";
    $("cursor").style.left = percent(view.now);
    $("clock").textContent = $("overview").ariaValueText = seconds(view.now);
    $("overview").ariaValueMax = run.end / 1e6;
    $("overview").ariaValueNow = view.now / 1e6;
    $("play-icon").setAttribute("d", view.isPlaying ? "M3 2h4v12H3zM9 2h4v12H9z" : "M4 2v12l10-6z");
    $("speed").textContent = `${view.speed}×`;
    $("scale").value = view.scale;
  }
}
