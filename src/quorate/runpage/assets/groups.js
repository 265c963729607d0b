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
    const topic = isSettled ? "settled" : step === "committed" && who.startsWith("client") ? "transfer" : "";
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
      `of ${this.owner}`, `home: group ${this.home}`, this.outcome(line),
      ...this.locksAt(line).map(lock => `locks ${lock.paths} in group ${lock.group}`),
      finishers.size && !this.isOpen(line) && `finished by ${listed([...finishers])}`,
    ].filter(Boolean).join(" · ");
  }

  history() {
    return [`${this.name} ${this.describe(Infinity)}`,
      ...this.steps.map(({ at, text }) => `${seconds(at)}: ${text}.`)].join("\n");
  }
}

/** Draws each transaction as a whole below the clients, and its steps in the bands of the groups. */
class TransactionBars {
  constructor(lanes, top) {
    Object.assign(this, { lanes, top, end: top + TRANSACTION_ROWS * REQUEST_HEIGHT + 4 });
    const rows = Array(TRANSACTION_ROWS).fill({ end: -1 });
    this.bars = new Intervals([...lanes.run.transactions.values()].map(transaction => {
      const { at, end } = transaction;
      const row = rows.findIndex(each => each.end === Math.min(...rows.map(other => other.end)));
      return rows[row] = rows[row].next = { at, end, row, transaction };
    }));
  }

  draw(from, to) {
    const { lanes } = this, { run, view, pen, theme } = lanes;
    const bottomOf = group => lanes.above(run.idsIn(group)[0]), bars = this.bars.between(from, to);
    for (const group of run.groups) {
      pen.bar(theme.stripe, 0, view.width, bottomOf(group) - BAND_HEIGHT / 2, BAND_HEIGHT);
      pen.bar(theme.faint, 0, view.width, bottomOf(group) - BAND_HEIGHT + 0.5, 1);
    }
    for (const bar of lanes.thinned(bars)) {
      const { transaction, row, next } = bar, y = this.top + (row + 0.5) * REQUEST_HEIGHT;
      const { name, locks, steps } = transaction, limit = next ? view.x(next.at) : Infinity;
      const text = `${name} ${transaction.describe(Math.max(view.line, steps[0].line))}`;
      this.drawBar(transaction, bar, y, text, limit);
      for (const lock of locks) {
        this.drawBar(transaction, lock, bottomOf(lock.group) - 11, `${name} locks ${lock.paths}`);
      }
      const decision = steps.find(({ step }) => step === "committed" || step === "aborted");
      if (!decision) continue;
      const x = view.x(decision.at), level = bottomOf(decision.group) - 11;
      pen.bar(theme.ink, x - 5, x + 5, level, 10);
      pen.text(theme.ink, `${name} ${decision.step}`, x + 9, Infinity, level, theme.stripe);
      lanes.targets.push({ item: transaction, path: [x, level, x, level], describe: () => transaction.history() });
    }
  }

  /** Its text may run on to `limit`. */
  drawBar(transaction, period, y, text, limit) {
    const { view, pen, theme, targets, hovered } = this.lanes, [left, right] = this.lanes.edges(period);
    const outline = [left, y - 7, right, y - 7, right, y + 7, left, y + 7, left, y - 7];
    pen.bar(theme.panel, left, right, y, 14);
    pen.line(limit ? theme.faint : theme.ink, transaction === hovered ? 2.5 : 1, outline);
    pen.text(theme.ink, text, left + 5, Math.min(limit ?? right, view.width) - 4, y);
    targets.push({ item: transaction, path: [left, y, right, y], describe: () => transaction.history() });
  }
}
