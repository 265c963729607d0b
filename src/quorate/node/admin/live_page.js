// Polls /status, /cluster, /locks, /jobs, /actors and in a group /shards, and draws them. It sends
// only GET requests, and inserts all text as text nodes.

const SAMPLES_MAX = 11;
const ABSENCES_MAX = 200;
const SHOWN_MS_MAX = 600_000;
const STUCK_MS = 5000;
const ACTORS_SEARCH_MS = 10_000;
const RANGES = 256;
const STAGES = {
  read: "other input",
  gather: "the previous log write",
  peers: "a majority's disks",
  apply: "its batch to be applied",
  reply: "replies to be sent",
};
const FAULTS = { // by kind of weakness or ill health
  disk_full: "disk full",
  disk_stalled: "disk stalled",
  files_lost: "files lost",
  repairing: "repairing",
  lagging: "behind",
  stuck: "stuck",
  blocked: "cannot commit",
  unreported: "no report",
  link: "link missing",
};

const samples = new Map(); // by node: its latest statuses
const absences = []; // { node, from, to }; `to` is null while the node is unreachable
const openHistories = new Set(); // by the job's path, since the table is redrawn
let actorsDue = 0; // without actors, the page seldom makes the node search for them

const whyNot = (path) => (refused.has(path)
  ? `/${path} is shown only on the node's own machine, or with a credential.`
  : `The node did not answer /${path}.`);

function remember(status) {
  const known = (samples.get(status.node_id) ?? []).filter(
    (old) => old.incarnation === status.incarnation && old.date_ms > status.date_ms - 30_000,
  );
  samples.set(status.node_id, [...known, status].slice(-SAMPLES_MAX));
}

function showSummary(own, leader) {
  const group = own.group ? `group ${own.group.number} of ${own.group.count} · ` : "";
  fill("facts", `${group}cluster ${own.cluster_id.slice(0, 8)} · ${own.engine} · version ${own.version} · seen from node ${own.node_id} at ${clock(own.date_ms)}`);
  const first = samples.get(own.node_id)[0];
  const seconds = (own.date_ms - first.date_ms) / 1000;
  const view = leader ?? own;
  const details = [
    own.why_not_serving,
    view.change_under_way && `membership change: ${view.change_under_way}`,
    count(view.sessions, "session"),
    count(view.znodes, "znode"),
    seconds > 0 && `${count(Math.round((own.zxid - first.zxid) / seconds), "write")} per second`,
  ].filter(Boolean).join(" · ");
  // With an expired certificate /cluster fails, but the verdict still comes over the old link.
  if (leader || (own.tolerates !== null && !own.missing.includes(own.leader))) {
    const left = view.tolerates;
    const whole = view.failures_tolerated_when_whole;
    const reasons = view.weaknesses.map(({ message }) => message);
    const notes = [...reasons, ...(view.warnings ?? own.warnings)];
    const tolerance = left ? `can lose ${count(left, "more node")}` : "cannot lose another node";
    const level = !left && whole ? "risk" : notes.length ? "weak" : "";
    showVerdict(level, `Node ${view.leader} leads. ${own.group ? `Group ${own.group.number}` : "The cluster"} ${tolerance}.`, details, notes);
    return;
  }
  const missing = own.missing.map((id) => (
    [`no link to node ${id} at ${own.cluster[id] ?? "an unknown address"}`, own.missing_reasons[id]].filter(Boolean).join(": ")));
  const verdict = own.leader ? `Waiting for the leader, node ${own.leader}.` : `Node ${own.node_id} knows no leader. Its writes wait.`;
  // One node cannot tell a cluster that is down from being cut off.
  const isCutOff = !own.leader && [own.voters, own.outgoing].some((voters) => (
    voters.length && 2 * voters.filter((id) => own.missing.includes(id)).length >= voters.length));
  const advice = isCutOff ? ["this node reaches no quorum; the others may be working: ask them before `quorate cluster recover`"] : [];
  showVerdict("failed", verdict, details, [...advice, ...missing, ...own.warnings]);
}

// The members as the leader sees them, or as this node does if there is no leader.
function membersOf(own, leader) {
  const view = leader ?? own;
  const ids = new Set([own.node_id, ...view.voters, ...view.outgoing, ...view.learners]);
  return [...ids].sort((a, b) => a - b).map((id) => {
    const peer = leader?.members.find((member) => member.node_id === id);
    const status = [leader, own].find((each) => each?.node_id === id);
    const isUp = id === view.node_id || (view.linked.includes(id) && (peer?.active ?? true));
    let role = status?.role.replace("_", "-") ?? (leader && isUp ? "follower" : "voter");
    if (view.learners.includes(id)) role = "learner";
    if (view.witnesses.includes(id)) role = "witness";
    const kinds = [
      ...view.unhealthy.filter(({ node_id: node }) => node === id),
      ...view.weaknesses.filter(({ nodes }) => nodes.includes(id)),
    ].map(({ kind }) => kind);
    const fault = status?.disk_full ? FAULTS.disk_full : kinds.map((kind) => FAULTS[kind]).find(Boolean);
    return { id, peer, status, isUp, fault, role, address: view.cluster[id] ?? "" };
  });
}

function showNodes(members) {
  fillTable("nodes", ["node", "role", "state", "last entry", "lag", "peer address"],
    members.map(({ id, peer, status, isUp, fault, role, address }) => [
      id,
      make(role === "leader" ? "b" : "span", {}, role),
      !isUp ? trouble("unreachable") : fault ? trouble(fault) : "✓ up",
      (peer?.match_index || status?.last_index)?.toLocaleString("en") ?? "unknown",
      peer?.match_index ? count(peer.lag_entries, "entry", "entries") : "",
      address,
    ]));
}

function noteAbsences(members, now) {
  for (const { id, isUp } of members) {
    const open = absences.find((absence) => absence.node === id && absence.to === null);
    if (open && isUp) open.to = now;
    if (!open && !isUp) absences.push({ node: id, from: now, to: null });
  }
  absences.splice(0, absences.length - ABSENCES_MAX);
}

function showLanes(own, members) {
  const now = own.date_ms;
  const periods = own.leaders.map((change, at) => (
    { ...change, from: change.since_ms, to: own.leaders[at + 1]?.since_ms ?? now }));
  const span = Math.min(SHOWN_MS_MAX, Math.max(20_000, now - (periods[0]?.from ?? now)));
  const place = (ms) => Math.min(100, (100 * (now - ms)) / span);
  const isShown = ({ to }) => (to ?? now) > now - span;
  const bar = ({ from, to }, words, className, colour) => make("div", {
    className,
    title: `${words}: from ${clock(from)} for ${duration((to ?? now) - from)}`,
    style: `right: ${place(to ?? now)}%; width: ${place(from) - place(to ?? now)}%; border-color: var(--${colour})`,
  }, make("span", {}, words));
  const shown = periods.filter(isShown);
  const ids = new Set([...members.map(({ id }) => id), ...shown.map(({ leader }) => leader), 0]);
  const lanes = [...ids].flatMap((id) => [
    make("span", {}, id ? `node ${id}` : "no leader"),
    make("div", { className: "lane" },
      ...shown.filter(({ leader }) => leader === id).map((period) => (id
        ? bar(period, `epoch ${period.epoch}`, "", `epoch-${(period.epoch - 1) % 6}`)
        : bar(period, "\u00a0no leader", "", "bad"))),
      ...absences.filter((absence) => absence.node === id && isShown(absence))
        .map((absence) => bar(absence, "\u00a0unreachable", "absent", "bad"))),
  ]);
  const marks = [1, 0.75, 0.5, 0.25, 0].map((part) => make("small", {}, clock(now - part * span)));
  fill("lanes", ...lanes, make("span", {}), make("div", { className: "axis" }, ...marks));
  fill("changes", periods.slice(-5).map(({ leader, from, to }) => (
    `${leader ? `node ${leader}` : "no leader"} for ${duration(to - from)}`)).join(" → "));
}

function showStages(statuses) {
  const growth = (stage, field) => statuses.reduce((sum, status) => (
    sum + status.write_stages[stage][field] - samples.get(status.node_id)[0].write_stages[stage][field]), 0);
  const means = (growth("apply", "count") ? Object.keys(STAGES) : []).map((stage) => (
    { stage, ms: (1000 * Math.max(0, growth(stage, "seconds"))) / Math.max(1, growth(stage, "count")) }));
  const slowest = [...means].sort((a, b) => b.ms - a.ms)[0];
  const nodes = statuses.map((status) => `node ${status.node_id}`).join(" and ");
  fill("slowest", slowest ? `Slowest stage of writes: ${slowest.stage}` : "Stages of writes");
  fillTable("stages", ["stage", "waits for", "mean", ""], means.map(({ stage, ms }) => [
    make(stage === slowest.stage ? "b" : "span", {}, stage),
    STAGES[stage],
    `${ms.toFixed(2)} ms`,
    make("div", { className: "meter", style: `width: ${(100 * ms) / slowest.ms}%` }),
  ]));
  fill("stages-note", `${slowest ? "Recent" : "No recent"} writes by clients of ${nodes}.`);
}

function showGroups({ group }, found) {
  for (const section of document.querySelectorAll(".grouped")) section.hidden = false;
  const owned = (number) => (found?.shards ?? []).flatMap(({ path, group: owner, ranges }) => [
    ...(owner === number ? [path] : []),
    ...(ranges?.[number] ? [`${Math.round((100 * ranges[number]) / RANGES)}% of ${path}/*`] : []),
  ]);
  fillTable("groups", ["group", "owns"], group.servers.map((servers, at) => servers && [
    at + 1 === group.number ? [make("b", {}, at + 1), make("small", {}, "this\u00a0one")] : at + 1,
    [make("bdi", {}, owned(at + 1).join(", ") || (found && !found.truncated ? "nothing" : "")), make("small", {}, servers.replaceAll(",", ", "))],
  ]).filter(Boolean));
  fill("groups-note", found ? "" : `${whyNot("shards")} `, found?.truncated ? "Some shards are left out. " : "",
    "The rest of this page is about this group. For all of them: quorate groups show");
  const age = ({ age_ms: ms }) => (ms > STUCK_MS ? trouble(duration(ms)) : duration(ms));
  fillTable("transactions", ["transaction", "state", "age", "locks"], group.transactions.map((each) => [
    each.id,
    each.state === "prepared" ? `prepared; group ${each.home} decides` : "committed; other groups apply it",
    age(each),
    each.locks,
  ]));
  const open = group.transactions_prepared + group.transactions_unforgotten;
  fill("transactions-note", [
    open ? `${open.toLocaleString("en")} open` : "None is open",
    group.locked_paths && count(group.locked_paths, "locked path"),
    group.parked_sessions && `writes of ${count(group.parked_sessions, "session")} wait`,
    group.waiting_reads && count(group.waiting_reads, "read waits", "reads wait"),
    group.reshards && `${count(group.reshards, "path waits", "paths wait")} to be spread or placed`,
  ].filter(Boolean).join(" · "));
}

function showJobs(found, now) {
  const small = (...words) => make("small", {}, ...words);
  const text = (words) => make("bdi", {}, words);
  const when = (ms) => make("span", { title: new Date(ms).toString() },
    Math.abs(ms - now) < 2000 ? "now" : ms > now ? `in ${duration(ms - now)}` : `${duration(now - ms)} ago`);
  const state = ({ state, healthy, reason }) => (healthy === false ? trouble(state) : reason ? state : `✓ ${state}`);
  const lastRun = ({ last, state }) => [when(last.started_ms), `: ${state === "died" ? "unknown" : last.outcome}`,
    small(last.ended_ms === null ? "" : `took ${duration(last.ended_ms - last.started_ms)} `, "on ", text(last.by))];
  const nextRun = (job) => (job.paused ? "" : job.requested ? "requested"
    : job.retry_ms ? ["retry ", when(job.retry_ms)] : job.next_due_ms === null ? "" : when(job.next_due_ms));
  const pastRun = (run) => make("li", {}, `${new Date(run.started_ms).toLocaleString()}: `,
    run.error ? trouble(run.outcome) : run.outcome,
    run.attempt > 1 ? `, attempt ${run.attempt}` : "", run.cause === "request" ? ", on request" : "",
    run.error ? small(text(run.error.text), " ", text(run.error.where)) : "");
  const history = ({ path, history: runs }) => {
    const failures = runs.filter((run) => run.error).length;
    const summary = make("summary", {}, count(runs.length, "run"), failures ? `, ${failures} with an error` : "");
    const details = make("details", { open: openHistories.has(path) }, summary, make("ul", {}, ...runs.map(pastRun)));
    summary.onclick = () => (details.open ? openHistories.delete(path) : openHistories.add(path));
    return details;
  };
  fillTable("jobs", ["job", "state", "last run", "next run", "last error", "history"], (found?.jobs ?? []).map((job) => [
    [make("b", {}, job.path), small(job.schedule ?? "")],
    [state(job), small(job.reason || count(job.processes, "process", "processes"))],
    job.last ? lastRun(job) : job.schedule === null ? "" : "none yet",
    [...[nextRun(job)].flat(), small(job.missed ? `${count(job.missed, "occurrence")} missed so far` : "")],
    job.error ? [text(job.error.text), small(when(job.error.date_ms))] : "",
    job.history?.length ? history(job) : "",
  ]));
  let note = "";
  if (!found) note = whyNot("jobs");
  else if (found.truncated) note = "There are too many znodes to be sure of every job. Try: quorate jobs PATH";
  else if (!found.jobs.length) note = "There is no job. Try: quorate lock --once-per 1h /demo -- date";
  fill("jobs-note", note);
}

function showActors(found, group) {
  const classes = found?.classes ?? [];
  const isShown = classes.length > 0 || Boolean(found?.truncated);
  byId("actors-panel").hidden = !isShown;
  actorsDue = isShown ? 0 : performance.now() + ACTORS_SEARCH_MS;
  const small = (...words) => make("small", {}, ...words);
  const number = (n) => n?.toLocaleString("en") ?? "hidden";
  const alarming = (n) => (n ? trouble(number(n)) : number(n));
  const holders = ({ workers, unheld, partitions }) => [
    ...Object.keys(workers).sort().map((worker) => make("div", {}, `${workers[worker]} on `, make("bdi", {}, worker))),
    unheld.length ? trouble(`${unheld.length} without a worker`) : "",
    small(unheld.length < partitions ? unheld.slice(0, 16).join(", ") + (unheld.length > 16 ? ", …" : "") : ""),
  ];
  fillTable("actors", ["class", "partitions", "records", "waiting messages", "late reminders", "set aside"], classes.map((each) => [
    [make("b", {}, each.name), small(make("bdi", {}, each.path))],
    holders(each),
    number(each.records),
    number(each.waiting),
    [alarming(each.late), small([each.late && `the oldest by ${duration(each.late_ms)}`, each.may_be_later && "not all were examined"].filter(Boolean).join("; "))],
    alarming(each.failed),
  ]));
  fill("actors-note", found?.truncated ? "Some classes are left out. " : "", group ? "Only this group's partitions are shown. " : "",
    "For more: quorate actors list, quorate actors failed");
}

function showLocks(found) {
  const contenders = (listed, total) => [
    ...listed.map((each) => make("div", {},
      make("bdi", {}, each.note || `session ${each.session}`), each.shared ? " (shared)" : "",
      make("small", { title: `session ${each.session}` },
        `${each.address} via node ${each.node} · fence ${each.fence} · asked at ${clock(each.queued_ms)}`))),
    total > listed.length ? `and ${total - listed.length} more` : "",
  ];
  fillTable("locks", ["path", "holds or leads", "waits, in order"], (found?.locks ?? []).map((lock) => [
    [make("b", {}, lock.path), make("small", {}, lock.permits > 1 ? `${lock.permits} permits` : "")],
    [...contenders(lock.holders, lock.holder_count),
      lock.delay_ms ? `withheld for ${duration(lock.delay_ms)} after its holder died` : ""],
    contenders(lock.waiters, lock.waiter_count),
  ]));
  let note = "";
  if (!found) note = whyNot("locks");
  else if (found.truncated) note = "There are too many znodes to list every lock.";
  else if (!found.locks.length) note = "No lock is held. Try: quorate lock /demo -- sleep 60";
  fill("locks-note", note);
}

async function refresh() {
  const own = await get("status");
  document.body.classList.toggle("stale", !own?.leaders);
  if (!own?.leaders) { // absent while a node waits to start
    showVerdict("failed", `${newest ? `Node ${newest.node_id}` : "This node"} does not answer.`,
      "This page comes from that node and keeps trying. Every other node serves it too, on its admin address.");
    await moveToAnotherNode();
    return;
  }
  newest = own;
  const follows = own.leader && own.leader !== own.node_id;
  const asksActors = performance.now() >= actorsDue;
  const [answer, locks, jobs, shards, actors] = await Promise.all([follows ? get("cluster") : own,
    get("locks"), get("jobs"), own.group && get("shards"), asksActors && get("actors")]);
  const leader = Number.isInteger(answer?.tolerates) ? answer : null;
  const statuses = leader && leader.node_id !== own.node_id ? [own, leader] : [own];
  const members = membersOf(own, leader);
  statuses.forEach(remember);
  noteAbsences(members, own.date_ms);
  showSummary(own, leader);
  if (own.group) showGroups(own, shards);
  showNodes(members);
  showLanes(own, members);
  showStages(statuses);
  if (asksActors) showActors(actors, own.group);
  showJobs(jobs, own.date_ms);
  showLocks(locks);
}

poll();
