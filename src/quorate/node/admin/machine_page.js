// Polls a machine's /status, and draws all machines and groups. It inserts all text as text nodes.

const MARKS = { leads: "★", up: "✓", down: "✕", joining: "↓", leaving: "↑" };

function showSummary(own) {
  const down = own.groups.filter((group) => !group.has_majority);
  const short = own.groups.filter((group) => group.up < group.wanted);
  const names = (groups) => `${groups.length > 1 ? "Groups" : "Group"} ${groups.map(({ group }) => group).join(", ")} ${groups.length > 1 ? "are" : "is"}`;
  const running = own.machines.filter(({ is_up: isUp }) => isUp).length;
  const details = `${running} of ${count(own.machines.length, "machine")} up · ${own.coordinator ? `${own.coordinator} coordinates` : "no coordinator"}`;
  const notes = [own.why_not_ready, ...own.doing].filter(Boolean);
  if (!own.is_current) showVerdict("failed", `Machine ${own.machine} does not reach group 1.`, "Its nodes keep running. Below is what it knew last.", [own.why_not_ready]);
  else if (down.length) showVerdict("failed", `${names(down)} without a majority.`, details, notes);
  else if (short.length) showVerdict("risk", `${names(short)} short of replicas.`, details, notes);
  else showVerdict("", `All ${own.groups.length} groups are whole.`, details, notes);
}

function showGrid({ machines, groups }) {
  const cell = (machine, group) => group.replicas.filter((each) => each.machine_id === machine.id).map(({ state, node_id: id }) => (
    make("span", { className: state, title: `node ${id}: ${state}` }, MARKS[state], make("i", {}, ` node ${id}`))));
  const heading = ({ group, up, wanted }) => [
    make("b", {}, make("i", {}, "group "), group), make("small", { className: up < wanted ? "trouble" : "" }, `${up}/${wanted}`)];
  fillTable("grid", ["machine", ...groups.map(heading)], machines.map((machine) => [
    [make("b", {}, machine.name), " ", machine.is_up ? machine.state : trouble(machine.state),
      make("small", {}, machine.zone && `zone ${machine.zone} `, make("i", {}, machine.address))],
    ...groups.map((group) => cell(machine, group)),
  ]));
}

function showNodes({ nodes }) {
  const link = (port) => make("a", { href: Object.assign(new URL("/", location), { port }) }, "details");
  fillTable("nodes", ["group", "node", "state", "pid", "restarts", ""], nodes.map((node) => [
    node.group, node.node_id, node.why_not_ready ? trouble(node.why_not_ready) : "✓ serves", node.pid || "", node.restarts, link(node.admin_port),
  ]));
}

async function refresh() {
  const own = await get("status");
  document.body.classList.toggle("stale", !own?.is_current);
  if (!own) {
    showVerdict("failed", `${newest ? `Machine ${newest.machine}` : "This machine"} does not answer.`,
      "This page comes from that machine and keeps trying. Every other machine serves it too.");
    await moveToAnotherNode();
    return;
  }
  newest = own;
  fill("facts", `version ${own.version} · seen from machine ${own.machine} at ${clock(Date.now())}`);
  showSummary(own);
  showGrid(own);
  showNodes(own);
}

poll();
