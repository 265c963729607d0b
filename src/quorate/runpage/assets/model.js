// The recorded run: reads its lines into node states, messages, requests and faults.
// Times are microseconds. Several lines can have the same time, so states also carry a line number.

/** Message ranks: when there are too many messages to draw, the lower ranks win. */
const ELECTION = 0, REPAIR = 1, DATA = 2, ROUTINE = 3;
const USUAL_DELAY = 12_000;  // until a message has arrived
const RANKS = { repair: REPAIR, data: DATA, routine: ROUTINE };
const STATE_FIELDS = {
  r: "role", t: "epoch", v: "vote", l: "leader", c: "commit", a: "applied", b: "base", m: "members",
  k: "accepted",
};
const NOT_STARTED = {
  at: 0, line: -1, role: "F", epoch: 0, vote: 0, leader: 0, commit: 0, applied: 0, base: 0,
  members: {}, log: [], last: 0, due: 0, timeout: 0, isUp: false, isPaused: false,
};

/** How many of the sorted items have a key of at most `limit`. */
function countUpTo(items, limit, keyOf = item => item.at) {
  let low = 0, high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (keyOf(items[middle]) <= limit) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** A log is a list of ranges [epoch, last index]. */
const epochAt = (log, index) => log[countUpTo(log, index - 1, range => range[1])]?.[0];

function changedLog(log, [keep, ...added]) {
  const ranges = log.filter(range => range[1] < keep);
  if (keep) ranges.push([epochAt(log, keep) ?? 0, keep]);
  for (let i = 0; i < added.length; i += 2) {
    if (ranges.at(-1)?.[0] === added[i]) ranges.pop();
    ranges.push([added[i], added[i + 1]]);
  }
  return ranges;
}

/** In a run of groups, a node's id is a text such as "2.3". A single cluster is group 0. */
const groupOf = id => typeof id === "string" ? parseInt(id) : 0;
const byId = (a, b) => String(a).localeCompare(b, "en", { numeric: true });

const isGranted = vote => vote.values[0] !== false;
const votersOf = ({ voters = [], outgoing = [] }) =>
  [...new Set([...voters, ...outgoing])].sort(byId);

const isVoter = (id, { members }) => votersOf(members).includes(id);

/** Items with `at` and `end`, sorted by `at`, for finding those that overlap a period. */
class Intervals {
  constructor(items) {
    let end = 0;
    this.items = items;
    this.ends = items.map(item => (end = Math.max(end, item.end)));
  }

  between(from, to) {
    const first = countUpTo(this.ends, from - 1, end => end);
    return this.items.slice(first, countUpTo(this.items, to)).filter(item => item.end >= from);
  }
}

class Run {
  at = 0;
  line = 0;
  times = [];  // by line
  states = new Map();  // by node
  labels = new Map();  // by "group/index/epoch"
  commits = new Map();  // by "group/index": when any node first knew it to be committed
  votes = new Map();  // by "candidate/epoch": the replies that arrived
  requestsByNumber = new Map();
  messages = [];
  duplicates = [];
  faults = [];
  cuts = [];
  transactions = new Map();  // by name
  ids = [];

  /** A live run may get more lines. */
  constructor(isLive = false) {
    this.isLive = isLive;
    this.narrator = new Narrator(this);
  }

  static parse(text) {
    const [head, ...lines] = JSON.parse(`[${text.trim().replaceAll("\n", ",")}]`), run = new Run();
    run.add(head, lines);
    return run;
  }

  /** Read the lines that follow those read so far. The run lasts at least until `end`. */
  add(head, lines, end = 0) {
    this.head = head;
    this.vocabulary = { ...WORDS, ...REASONS, ...head.vocabulary };
    if (head.groups) lines.forEach(nameNodes);
    this.ids = [...new Set([...this.ids, ...lines.filter(line => line[1] === "n").map(line => line[2])])];
    this.groups = [...new Set(this.ids.sort(byId).map(groupOf))];
    for (const id of this.ids) if (!this.states.has(id)) this.states.set(id, [NOT_STARTED]);
    for (const line of lines) {
      this.line = this.times.push(this.at += line[0]) - 1;
      this.read(line[1], line.slice(2));
    }
    this.finish(Math.max(this.at, end, 1));
  }

  read(kind, fields) {
    const narrator = this.narrator;
    switch (kind) {
      case "n": return this.readState(...fields);
      case "m": return this.readMessage(...fields);
      case "a": return this.readFate(fields[0], "arrived");
      case "x": return this.readFate(...fields);
      case "e": return this.labels.set(`${fields[3] ?? 0}/${fields[0]}/${fields[1]}`, fields[2]);
      case "up": return narrator.up(fields[0], this.update(fields[0], { isUp: true }));
      case "down":
        narrator.down(...fields);
        return this.update(fields[0], { isUp: false, isPaused: false, role: "F", due: 0 });
      case "halt": case "go":
        return narrator.paused(fields[0], this.update(fields[0], { isPaused: kind === "halt" }));
      case "cut": return this.readCut(...fields);
      case "f": return this.readFault(...fields);
      case "t": return this.readTransaction(...fields);
      case "calm":
        this.faults.push({ at: this.at, end: this.at, text: "faults end" });
        return narrator.narrate(MAJOR, "All faults end.", "calm");
      case "q": return this.readRequest(...fields);
      case "w": return this.readReply(...fields);
      case "i": return narrator.narrate(MINOR, fields[0], "", { nodes: [fields[1]] });
      case "say": return narrator.note(...fields);
      case "!": return narrator.violated(...fields);
      case "end": return narrator.narrate(MAJOR, "The run ends.", "", { reason: fields[0] });
    }
  }

  idsIn(group) {
    return this.ids.filter(id => groupOf(id) === group);
  }

  /** A node's state after a line. */
  state(id, line) {
    const states = this.states.get(id) ?? [NOT_STARTED];
    if (line === undefined) return states.at(-1);
    return states[countUpTo(states, line, state => state.line) - 1];
  }

  update(id, change) {
    const state = Object.assign({ ...this.state(id) }, change);
    state.at = this.at;
    state.line = this.line;
    this.states.get(id)?.push(state);
    return state;
  }

  readState(id, change) {
    const old = this.state(id), state = this.update(id);
    for (const key in change) if (key in STATE_FIELDS) state[STATE_FIELDS[key]] = change[key];
    if ("d" in change) {
      state.timeout = change.d * 1000;
      state.due = change.d && this.at + state.timeout;
    }
    if (change.log) {
      state.log = changedLog(old.log, change.log);
      state.last = state.log.at(-1)?.[1] ?? 0;
    }
    const committed = Math.min(state.commit, state.last);
    for (let index = Math.max(old.commit, state.base) + 1; index <= committed; index++) {
      const key = `${groupOf(id)}/${index}`;
      if (this.commits.has(key)) continue;
      const epoch = epochAt(state.log, index);
      this.commits.set(key, { epoch, inEpoch: state.epoch, line: this.line });
    }
    if (state.isUp) this.narrator.changed(id, old, state, change.log?.[0]);
  }

  readMessage(from, to, kind, epoch, ...values) {
    const [purpose, text, name] = this.head.kinds[kind];
    const message = {
      at: this.at, end: this.at, from, to, epoch, values, purpose, text, name,
      number: this.messages.length + 1, line: this.line,
      rank: RANKS[purpose] ?? ELECTION, fate: "", breaksRule: false, walls: null,
    };
    this.messages.push(message);
    if (message.rank <= REPAIR) this.narrator.sent(message);
  }

  readFate(ago, fate) {
    let message = this.messages[this.messages.length - 1 - ago];
    if (!message) return;  // dropped from a long run
    if (message.fate) this.duplicates.push(message = { ...message, isDuplicate: true });
    message.end = this.at;
    message.fate = fate;
    message.walls = fate === "cut" ? this.lastCut(groupOf(message.from))?.walls : null;
    if (fate === "arrived" && message.purpose === "vote") {
      const vote = { line: this.line, voter: message.from, isGranted: isGranted(message) };
      this.votesFor(message.to, message.epoch).push(vote);
    }
  }

  votesFor(candidate, epoch) {
    const key = `${candidate}/${epoch}`;
    if (!this.votes.has(key)) this.votes.set(key, []);
    return this.votes.get(key);
  }

  lastCut(group) {
    return this.cuts.findLast(cut => cut.group === group);
  }

  readCut(links, group = 0) {
    const { at, line, cuts } = this, last = this.lastCut(group);
    if (last?.at === at) cuts.splice(cuts.indexOf(last), 1);  // one fault, made in several steps
    else if (last) Object.assign(last, { end: at, isOver: true });
    cuts.push({ at, line, group, links, ...describeCut(links, this.idsIn(group)) });
  }

  readFault(text, group) {
    const where = group ? ` in group ${group}` : this.head.groups ? " in every group" : "";
    this.faults.push({ at: this.at, end: this.at, text, group });
    this.narrator.narrate(MINOR, `Injected${where}: ${text}.`);
  }

  readTransaction(name, home, ...step) {
    if (!this.transactions.has(name)) this.transactions.set(name, new Transaction(this, name, home));
    this.transactions.get(name).read(...step);
  }

  readRequest(number, client, text) {
    this.requestsByNumber.set(number, { at: this.at, client, text, answer: null });
    this.narrator.narrate(MINOR, `Client ${client} requests “${text}”.`);
  }

  readReply(number, answer) {
    const request = this.requestsByNumber.get(number);
    this.narrator.replied(Object.assign(request, { end: this.at, answer, isOver: true }));
  }

  finish(end) {
    this.end = end;
    this.requests = [...this.requestsByNumber.values()];
    for (const each of [...this.requests, ...this.cuts]) if (!each.isOver) each.end = end;
    for (const message of this.messages) if (!message.fate) message.end = this.end;
    const drawable = this.messages.concat(this.duplicates)
      .filter(message => this.states.has(message.from) && this.states.has(message.to))
      .sort((a, b) => a.at - b.at);
    const arrived = drawable.filter(message => message.fate === "arrived").slice(0, 2000);
    const delays = Float64Array.from(arrived, message => message.end - message.at).sort();
    this.typicalDelay = delays[delays.length >> 1] || USUAL_DELAY;
    this.index = {
      messages: [ELECTION, REPAIR, DATA, ROUTINE]
        .map(rank => new Intervals(drawable.filter(message => message.rank === rank))),
      periods: this.ids.map(id => new Intervals(this.periodsOf(id))),
      requests: new Intervals(this.requests),
      faults: new Intervals(this.faults),
      cuts: new Intervals(this.cuts.filter(cut => cut.text)),
    };
    Object.assign(this, this.narrator.finish());
  }

  /** The periods in which a node keeps its role and epoch. */
  periodsOf(id) {
    const periods = [];
    let last;
    for (const state of this.states.get(id)) {
      if (last?.role === state.role && last.epoch === state.epoch
        && last.isUp === state.isUp && last.isPaused === state.isPaused) continue;
      if (last) last.end = state.at;
      periods.push(last = { ...state, end: this.end });
    }
    return periods.filter(period => period.end > period.at || period === last);
  }
}

/** Cut links as text, and the nodes above whose lanes no link crosses. */
function describeCut(links, ids) {
  links = links.filter(link => link.every(id => ids.includes(id)));
  const keys = new Set(links.map(String)), isCut = (a, b) => keys.has(`${a},${b}`);
  const isApart = (a, b) => isCut(a, b) && isCut(b, a);
  const walls = [...ids.keys()].slice(1)
    .filter(lane => ids.slice(0, lane).every(a => ids.slice(lane).every(b => isApart(a, b))))
    .map(lane => ids[lane]);
  const sides = [...new Set(ids.map(a => ids.filter(b => !isApart(a, b)).join(" ")))];
  const isPartition = sides.length > 1 && sides.join(" ").split(" ").length === ids.length
    && links.every(link => isApart(...link));
  if (isPartition) return { text: sides.join(" | "), walls };
  const text = links.filter(([a, b]) => a < b || !isCut(b, a))
    .map(([a, b]) => `${a}${isCut(b, a) ? "↔" : "→"}${b}`);
  return { text: text.join(", "), walls };
}
