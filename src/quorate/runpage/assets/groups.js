// Several groups: the names of their nodes, and transactions across them, as text and as bars.

const GROUP_STRIDE = 100, BAND_HEIGHT = 42, TRANSACTION_ROWS = 3;

/** By step: what the group does, and why. "#" stands for the transaction. */
const TRANSACTION_STEPS = {
  prepared: ["prepares #", "It has checked its part, and keeps the locks until it learns the home's decision."],
  refused: ["refuses #", "A lock is in the way, a condition does not hold, or it is too late. The client may try again."],
  committed: ["commits # as its home", "This entry is the decision. The other groups must now apply their parts."],
  confirmed: ["answers that # is committed", "Its locks are overdue, so a supervisor asks the home."],
  aborted: ["answers that # is aborted", "The home has no record of a commit, and will not accept one later."],
  applied: ["finishes #: it applies its part", "The locks are free, and requests that waited for them continue."],
  discarded: ["finishes #: it discards its part", "The locks are free, and nothing has changed."],
};

/** Replace the node numbers in a line, such as 203, or 3 within group 2, by "2.3". */
function nameNodes(line) {
  const [, kind, first, second] = line;
  const named = (id, group = Math.floor(id / GROUP_STRIDE)) => id && `${group}.${id % GROUP_STRIDE}`;
  for (const field of { n: [2], up: [2], down: [2], halt: [2], go: [2], m: [2, 3], i: [3] }[kind] ?? []) {
    line[field] = named(line[field]);
  }
  if (kind === "cut") line[2] = first.map(link => link.map(id => named(id)));
  if (kind === "say" || kind === "!") line.at(-1).nodes = line.at(-1).nodes.map(id => named(id));
  if (kind !== "n") return;
  const peer = id => named(id, groupOf(line[2]));
  for (const key of ["v", "l"]) second[key] &&= peer(second[key]);
  for (const key in second.m) second.m[key] = second.m[key].map(peer);
}

class Transaction {
  steps = [];
  locks = [];  // one for each group that has prepared it

  constructor(run, name, home) {
    Object.assign(this, { run, name, home, at: run.at });
  }

  get end() { return Math.max(this.steps.at(-1).at, ...this.locks.map(lock => lock.end)); }

  get isHandOver() { return this.owner.startsWith("supervisor"); }

  read(group, step, who, written, read) {
    const { at, line, narrator } = this.run, before = this.outcome(line);
    const [action, reason] = TRANSACTION_STEPS[step];
    let text = `Group ${group} ${action.replace("#", this.name)}`;
    this.owner ??= who;
    if (step === "prepared") {
      const paths = [...written, ...read.map(path => `${path} (shared)`)].join(", ");
      this.locks.push({ group, paths, at, line, end: Infinity, endLine: Infinity });
      text += ` and locks ${paths}`;
    }
    const isFinish = step === "applied" || step === "discarded";
    if (isFinish) {
      Object.assign(this.locks.find(lock => lock.group === group), { end: at, endLine: line, step, who });
    }
    text += `, at the request of ${who}`;
    this.steps.push({ at, line, group, step, who, text });
    const isBad = step === "discarded" ? before === "committed" : step === "committed" && before === "aborted";
    const isSettled = isFinish && who !== this.owner;
    const topic = isSettled ? "settled" : step === "committed" && !this.isHandOver ? "transfer" : "";
    if (isBad) narrator.sayBroken(`${text}, although it is ${before}.`, "", []);
    else narrator.narrate(isSettled || step === "committed" ? MAJOR : MINOR, `${text}.`, topic, { reason });
  }

  outcome(line) {
    const steps = this.steps.filter(each => each.line <= line).map(each => each.step);
    if (steps.includes("committed")) return "committed";
    if (steps.includes("aborted") || steps.includes("discarded")) return "aborted";
    return steps.includes("refused") ? "refused" : "undecided";
  }

  locksAt(line) {
    return this.locks.filter(lock => lock.line <= line && line < lock.endLine);
  }

  isOpen(line) {
    return this.locksAt(line).length > 0;
  }

  describe(line) {
    const finishers = new Set(this.locks.filter(lock => lock.endLine <= line).map(lock => lock.who));
    return [
      `of ${this.owner}`, this.isHandOver && "changes the shard map",
      `home: group ${this.home}`, this.outcome(line),
      ...this.locksAt(line).map(lock => `locks ${lock.paths} in group ${lock.group}`),
      finishers.size && !this.isOpen(line) && `finished by ${listed([...finishers])}`,
    ].filter(Boolean).join(" · ");
  }

  /** What the band of a group shows: its locks, or its decision. */
  marksIn(group) {
    const isDecision = ({ step }) => step === "committed" || step === "aborted";
    return [
      ...this.locks.map(lock => ({ ...lock, text: `${this.name} locks ${lock.paths}` })),
      ...this.steps.filter(isDecision)
        .map(each => ({ ...each, end: each.at, text: `${this.name} ${each.step}`, isDecision: true })),
    ].filter(mark => mark.group === group).map(mark => ({ ...mark, transaction: this }));
  }

  history() {
    return [`${this.name} ${this.describe(Infinity)}`,
      ...this.steps.map(({ at, text }) => `${seconds(at)}: ${text}.`)].join("\n");
  }
}

/** Draws each transaction as a whole below the clients, and its steps in the bands of the groups. */
class TransactionBars {
  constructor(lanes, top) {
    Object.assign(this, { lanes, start: top, top: top + 3, end: top + TRANSACTION_ROWS * REQUEST_HEIGHT + 9 });
    const rows = Array(TRANSACTION_ROWS).fill({ end: -1 });
    this.bars = new Intervals([...lanes.run.transactions.values()].map(transaction => {
      const { at, end } = transaction;
      const row = rows.findIndex(each => each.end === Math.min(...rows.map(other => other.end)));
      return rows[row] = rows[row].next = { at, end, row, transaction };
    }));
  }

  draw(from, to) {
    const { lanes } = this, { run, view, pen, theme } = lanes;
    const bars = lanes.thinned(this.bars.between(from, to));
    pen.bar(theme.rule, 0, view.width, this.top + 0.5, 1);
    for (const bar of bars) {
      const { transaction, row, next } = bar, { name, steps } = transaction;
      const text = `${name} ${transaction.describe(Math.max(view.line, steps[0].line))}`;
      this.drawMark({ ...bar, text }, this.top + 3 + (row + 0.5) * REQUEST_HEIGHT, next, theme.stripe);
    }
    for (const group of run.groups) {
      const bottom = lanes.above(run.idsIn(group)[0]);
      pen.bar(theme.stripe, 0, view.width, bottom - BAND_HEIGHT / 2, BAND_HEIGHT);
      pen.bar(theme.faint, 0, view.width, bottom - BAND_HEIGHT + 0.5, 1);
      const marks = bars.flatMap(bar => bar.transaction.marksIn(group))
        .filter(mark => mark.end >= from).sort((a, b) => a.at - b.at);
      marks.forEach((mark, i) => this.drawMark(mark, bottom - 11, marks[i + 1], theme.panel));
    }
  }

  /** A bar, or a square for a decision. Its text may run on to the next mark. */
  drawMark({ transaction, at, end, text, isDecision }, y, next, fill) {
    const { view, pen, theme, targets, hovered } = this.lanes;
    const [left, right] = this.lanes.edges({ at, end });
    if (isDecision) {
      pen.bar(theme.ink, left - 5, left + 5, y, 10);
    } else {
      pen.bar(fill, left, right, y, 14);
      pen.line(fill === theme.panel ? theme.ink : theme.faint, transaction === hovered ? 2.5 : 1,
        [left, y - 7, right, y - 7, right, y + 7, left, y + 7, left, y - 7]);
    }
    const start = right - left < 60 ? right + (isDecision ? 9 : 4) : left + 5;
    const parts = text.split(" · "), shorter = parts.map((_, i) => parts.slice(0, parts.length - i).join(" · "));
    pen.firstText(theme.ink, [...shorter, transaction.name], start, (next ? view.x(next.at) : view.width) - 8, y);
    targets.push({ item: transaction, path: [left, y, right, y], describe: () => transaction.history() });
  }
}
