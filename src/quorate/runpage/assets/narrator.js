// Turns the events of a run into steps: a sentence on what happened, and the reason.
// It checks the rules "one vote" and "up to date" only if the engine's vocabulary has them.

const MAJOR = 1, MINOR = 2;
/** An engine's vocabulary replaces these words and reasons by its own. */
const WORDS = {
  epoch: "epoch",
  entry: "entry",
  entries: "entries",
  logs: "logs at this moment",
  "leader role": "leader",
  "candidate role": "candidate",
  "pre-candidate role": "pre-candidate",
  "follower role": "follower",
  "campaigns for": "campaigns for",
  "votes for": "votes for",
  appends: "appends",
  commits: "commits",
  committed: "committed",
};
const REASONS = {
  start: "There is no leader yet. The ring around each node shows the time until it campaigns.",
  candidate: "It needs the support of a majority.",
  leader: "Only the leader adds entries to the log.",
  append: "The entry is not committed until a majority has it on disk.",
  commit: "A majority has it on disk, so every later leader will have it.",
  "leader down": "The others notice when its connections close or their timers expire.",
  down: "Its memory is lost. What it synced to disk survives.",
  paused: "The other nodes cannot tell a pause from a crash.",
  cut: "Only nodes that reach a majority can elect a leader and commit.",
  calm: "The cluster must now elect a leader, repair all logs and answer every request.",
  unknown: "The request may or may not have taken effect.",
};
/** Without a violation, the page opens at the first step with the first of these topics. */
const OPENING_TOPICS = ["settled", "transfer", "split", "truncate", "leader down", "leader"];

const seconds = us => `${(us / 1e6).toFixed(3)} s`;
const listed = items => [items.slice(0, -1).join(", "), items.at(-1)].filter(Boolean).join(" and ");

function describeMessage({ text, epoch, values }) {
  return text.replace(/\{(\w+)\}/g, (_, name) => {
    const value = name === "epoch" ? epoch : values[name];
    return value === true ? "yes" : value === false ? "no" : value;
  });
}

class Narrator {
  steps = [];
  notes = [];
  elections = new Map();  // by "group/epoch"
  hasStarted = new Set();
  violation = null;

  constructor(run) {
    this.run = run;
  }

  narrate(level, headline, topic = "", more = {}) {
    const { at, line, vocabulary } = this.run;
    const step = { at, line, level, headline, topic, reason: vocabulary[topic] ?? "", ...more };
    this.steps.push(step);
    return step;
  }

  sayBroken(headline, topic, nodes, entries = []) {
    this.narrate(MAJOR, headline, topic, { isBad: true, nodes, entries });
  }

  note(headline, reason, where) {
    this.notes.push(this.narrate(MAJOR, headline, "", { reason, ...where }));
  }

  named(epoch) {
    return `${this.run.vocabulary.epoch} ${epoch}`;
  }

  range(first, last = first) {
    const { entry, entries } = this.run.vocabulary;
    return first === last ? `${entry} ${last}` : `${entries} ${first} to ${last}`;
  }

  /** The election for an epoch in a node's group. */
  election(id, epoch) {
    const key = `${groupOf(id)}/${epoch}`;
    if (!this.elections.has(key)) {
      this.elections.set(key, {
        epoch,
        next: `${groupOf(id)}/${epoch + 1}`,
        candidates: new Set(),
        logEnds: new Map(),  // by candidate
        votes: new Map(),  // by voter
        outdated: new Set(),  // "voter/candidate"
        leader: 0,
      });
    }
    return this.elections.get(key);
  }

  up(id, state) {
    const previous = this.steps.at(-1);
    if (this.hasStarted.has(id) || state.last) {
      const verb = this.hasStarted.has(id) ? "restarts" : "starts";
      const log = state.last ? `a log up to ${this.range(state.last)}` : "an empty log";
      this.narrate(MAJOR, `Node ${id} ${verb} in ${this.named(state.epoch)} with ${log}.`);
    } else if (previous?.topic === "start" && previous.at === state.at) {
      this.steps.pop();
      this.narrate(MAJOR, `Nodes ${listed([...this.hasStarted, id])} start.`, "start");
    } else {
      this.narrate(MAJOR, `Node ${id} starts.`, this.hasStarted.size ? "" : "start");
    }
    this.hasStarted.add(id);
  }

  down(id, why) {
    const leads = this.run.state(id).role === "L";
    const headline = `${leads ? "Leader" : "Node"} ${id} is down${why ? `: ${why}` : ""}.`;
    this.narrate(MAJOR, headline, leads ? "leader down" : "down");
  }

  paused(id, { isPaused }) {
    this.narrate(MAJOR, `Node ${id} ${isPaused ? "is paused" : "resumes"}.`, isPaused ? "paused" : "");
  }

  replied({ client, text, answer }) {
    if (answer === null) this.narrate(MINOR, `Client ${client} gets no reply to “${text}”.`, "unknown");
    else this.narrate(MINOR, `Client ${client} completes “${text}”${answer && `: ${answer}`}.`);
  }

  changed(id, old, state, keep) {
    const isNewEpoch = state.epoch !== old.epoch;
    // Check a vote when it is cast: the log may grow before the reply leaves.
    if ((isNewEpoch || state.vote !== old.vote) && this.isAhead(state, state.vote, state.epoch)) {
      this.election(id, state.epoch).outdated.add(`${id}/${state.vote}`);
    }
    if (isNewEpoch || state.role !== old.role) this.roleChanged(id, old, state);
    if (keep !== undefined) this.logChanged(id, old, state, keep);
    if (state.role === "L" && state.commit > old.commit) {
      const range = this.range(old.commit + 1, state.commit);
      this.narrate(MINOR, `Leader ${id} ${this.run.vocabulary.commits} ${range}.`, "commit");
    }
  }

  /** Whether a voter's log is newer than the one that a candidate announced. */
  isAhead(voter, candidate, epoch) {
    const end = this.election(candidate, epoch).logEnds.get(candidate), own = voter.log.at(-1)?.[0] ?? 0;
    return end && (own - end[1] || voter.last - end[0]) > 0;
  }

  roleChanged(id, old, { role, epoch }) {
    const election = this.election(id, epoch), name = this.named(epoch);
    if (old.role === "L") {
      this.narrate(MAJOR, `Leader ${id} steps down${epoch > old.epoch ? `: it sees ${name}` : ""}.`);
    }
    if (role === "P") {
      this.narrate(MINOR, `Node ${id} hears no leader and asks whether it could win.`, "pre-vote");
    } else if (role === "C") {
      election.candidates.add(id);
      election.voters = votersOf(old.members).length;
      this.narrate(MAJOR, `Node ${id} ${this.run.vocabulary["campaigns for"]} ${name}.`, "candidate");
    } else if (role === "L") {
      const other = election.leader;
      const too = other && other !== id ? `, which node ${other} has already won` : "";
      election.leader = id;
      this.narrate(MAJOR, `Node ${id} becomes leader of ${name}${too}.`, "leader");
    }
  }

  logChanged(id, old, state, keep) {
    if (keep < state.base) {
      this.narrate(MAJOR, `Node ${id} installs a snapshot up to ${this.range(state.base)}.`);
    } else if (keep < old.last) {
      this.truncated(id, old, state, keep + 1);
    } else if (state.role === "L") {
      const label = this.run.labels.get(`${groupOf(id)}/${state.last}/${epochAt(state.log, state.last)}`);
      const range = this.range(keep + 1, state.last);
      const headline = `Leader ${id} ${this.run.vocabulary.appends} ${range}: ${label || "no-op"}.`;
      this.narrate(state.members === old.members ? MINOR : MAJOR, headline, "append");
    }
  }

  truncated(id, old, state, first) {
    const commit = this.run.commits.get(`${groupOf(id)}/${first}`);
    // A node that has not seen the committing epoch may have to delete the entry for an older leader.
    const isLoss = commit && commit.inEpoch <= state.epoch
      && commit.epoch === epochAt(old.log, first) && commit.epoch !== epochAt(state.log, first);
    const where = { nodes: [id], entries: [first] };
    const lost = `${this.run.vocabulary.committed} ${this.range(first)}`;
    if (isLoss) this.sayBroken(`Node ${id} deletes ${lost}.`, "", [id], [first]);
    else this.narrate(MAJOR, `Node ${id} discards its ${this.range(first, old.last)}.`, "truncate", where);
  }

  sent(message) {
    const { from, to, epoch, purpose, values } = message;
    if (purpose === "vote request" && this.run.vocabulary["up to date"]) {
      this.election(from, epoch).logEnds.set(from, values);
    } else if (purpose === "vote") {
      if (isGranted(message)) this.granted(message);
      else this.refused(message);
    } else if (purpose === "election") {
      this.narrate(MINOR, `Node ${from} to node ${to}: ${describeMessage(message)}.`);
    }
  }

  granted(message) {
    const { from, to, epoch } = message, election = this.election(from, epoch);
    const earlier = election.votes.get(from) ?? to;
    const headline = `Node ${from} ${this.run.vocabulary["votes for"]} node ${to} in ${this.named(epoch)}`;
    election.votes.set(from, to);
    if (earlier !== to && this.run.vocabulary["one vote"]) {
      this.sayBroken(`${headline}, although it has voted for node ${earlier}.`, "one vote", [from]);
    } else if (election.outdated.has(`${from}/${to}`)) {
      this.sayBroken(`${headline}, although its own log is newer.`, "up to date", [from]);
    } else {
      this.narrate(MINOR, `${headline}.`, "vote");
    }
    message.breaksRule = !!this.steps.at(-1).isBad;
  }

  refused({ from, to, epoch }) {
    const voter = this.run.state(from);
    const headline = `Node ${from} refuses to vote for node ${to} in ${this.named(epoch)}`;
    if (voter.epoch === epoch && voter.vote && voter.vote !== to) {
      const chosen = voter.vote === from ? "itself" : `node ${voter.vote}`;
      const step = this.narrate(MINOR, `${headline}: it has voted for ${chosen}.`, "one vote");
      this.election(from, epoch).lastRefusal = step;
    } else if (this.isAhead(voter, to, epoch)) {
      this.narrate(MINOR, `${headline}: its own log is newer.`, "up to date");
    } else {
      this.narrate(MINOR, `${headline}.`);
    }
  }

  violated(name, claim, seen, where) {
    const inOwnWords = text => this.run.vocabulary.epoch === "epoch" ? text : text
      .replace(/\b([Aa])n epoch/g, "$1 epoch").replace(/\bepoch(?=s?\b)/g, this.run.vocabulary.epoch);
    const summary = seen.split("\n")[0].slice(0, 220);
    const more = summary === seen ? "" : this.run.isLive ? " …" : " … (see Details)";
    const reason = `Must hold: ${inOwnWords(claim)}\nSeen: ${inOwnWords(summary)}${more}`;
    const cause = this.steps.findLast(step => step.isBad);
    const fields = { reason, name, seen, cause, isBad: true, ...where };
    this.violation = this.narrate(MAJOR, `Violated: ${name}`, "", fields);
  }

  /** Add the steps that are known only afterwards, and choose where the page opens. */
  finish() {
    const { run, notes, violation } = this, told = this.steps.length;
    for (const { at, line, text, group } of run.cuts) {
      const headline = text ? `The network is cut: ${text}.` : `All links${group ? ` of group ${group}` : ""} work.`;
      this.narrate(MAJOR, headline, text && "cut", { at, line });
    }
    for (const { epoch, next, candidates, votes, voters, leader, lastRefusal } of this.elections.values()) {
      const hasMajority = id => 1 + [...votes.values()].filter(to => to === id).length > voters / 2;
      const isOver = this.elections.get(next)?.candidates.size;
      if (leader || !isOver || !lastRefusal || candidates.size < 2) continue;
      if ([...candidates].some(hasMajority)) continue;  // the votes came too late
      const headline = `Split vote: nodes ${listed([...candidates].sort(byId))} `
        + `compete for ${this.named(epoch)}, and none gets a majority.`;
      this.narrate(MAJOR, headline, "split", { at: lastRefusal.at, line: lastRefusal.line });
    }
    const later = this.steps.splice(told);  // more lines may change them
    let steps = this.steps.concat(later).sort((a, b) => a.line - b.line);
    if (notes.length && run.isLive) {  // a story that the reader has taken over
      steps = steps.filter(step => notes.includes(step) || step.line > notes.at(-1).line);
    } else if (notes.length) {
      const story = steps.filter(step => notes.includes(step) || step === violation);
      return { steps: story, isStory: true, violation, opening: notes[0] };
    }
    const from = run.head.messages_from_us ?? 0;
    const firsts = OPENING_TOPICS.map(topic => steps.find(s => s.topic === topic && s.at >= from));
    return { steps, isStory: false, violation, opening: violation ?? firsts.find(Boolean) };
  }
}
