// The picture of the cluster at one moment. Nodes, links and messages in flight are buttons.

const BOARD_HEIGHT = 340, RING_WIDTH_MIN = 270, NODE_RADIUS = 27;

const linkKey = (a, b) => `${a} ${b}`;

function button(className, label, ...children) {
  return Object.assign(element("button", className, ...children), { type: "button", ariaLabel: label });
}

class Board {
  places = new Map();  // by node
  nodes = new Map();
  links = [];
  packets = new Map();  // by the number of the message

  constructor({ view, panels }) {
    Object.assign(this, { view, panels, run: view.run });
    const { groups, ids } = this.run, width = $("board").clientWidth;
    const columns = clamp(Math.floor(width / RING_WIDTH_MIN), 1, groups.length || 1);
    $("board").style.height = `${Math.ceil(groups.length / columns || 1) * BOARD_HEIGHT}px`;
    groups.forEach((group, i) => this.placeRing(this.run.idsIn(group), width / columns,
      (i % columns + 0.5) * width / columns, (Math.floor(i / columns) + 0.5) * BOARD_HEIGHT));
    for (const id of ids) this.nodes.set(id, this.buildNode(id));
    ids.forEach((a, i) => ids.slice(i + 1).forEach(b => groupOf(a) === groupOf(b) && this.addLink(a, b)));
    $("board").replaceChildren(...this.nodes.values(), ...this.links.map(link => link.line));
  }

  /** Spread nodes over an ellipse, as wide and high as their labels allow. */
  placeRing(ids, width, x, y) {
    const angles = ids.map((_, i) => 2 * Math.PI * i / ids.length - (ids.length === 2 ? Math.PI / 2 : 0));
    const xs = angles.map(Math.sin), ys = angles.map(angle => -Math.cos(angle));
    const right = Math.max(...xs, 0.1), top = Math.min(...ys), bottom = Math.max(...ys);
    ids.forEach((id, i) => this.places.set(id, {
      x: x + xs[i] / right * Math.min(width / 2 - 52, 190),
      y: y + (ids.length < 3 ? 0 : (ys[i] - top) / (bottom - top) - 0.5) * (BOARD_HEIGHT - 130),
      isAbove: ys[i] < -0.1,
    }));
  }

  buildNode(id) {
    const { x, y, isAbove } = this.places.get(id);
    const node = button("peer", "", element("div", "timer", element("b", "", id)),
      element("div", isAbove ? "label above" : "label", element("b", ""), element("span", "")));
    Object.assign(node.style, { left: `${x}px`, top: `${y}px` });
    node.dataset.peer = id;
    node.ariaHasPopup = "dialog";
    return node;
  }

  addLink(a, b) {
    const from = this.places.get(a), to = this.places.get(b), line = button("link", "", element("span", ""));
    const length = Math.hypot(to.x - from.x, to.y - from.y);
    Object.assign(line.style, { left: `${from.x}px`, top: `${from.y}px`, width: `${length}px` });
    line.style.setProperty("--angle", `${Math.atan2(to.y - from.y, to.x - from.x)}rad`);
    line.dataset.link = linkKey(a, b);
    this.links.push({ a, b, line });
  }

  /** The messages that are under way, or held. */
  inFlight() {
    const { now, line } = this.view;
    return this.run.index.messages.flatMap(all => all.between(Math.floor(now), now))
      .filter(message => message.line <= line && (!message.fate || message.end > now));
  }

  /** `held` has the keys of the one-way links that hold messages back. */
  show(held, isHeartbeat) {
    const { run, view } = this;
    for (const [id, node] of this.nodes) this.showNode(node, id, run.state(id, view.line));
    const cuts = run.groups.map(group => run.cuts.findLast(cut => cut.group === group && cut.line <= view.line));
    const cut = new Set(cuts.flatMap(each => each?.links ?? []).map(link => linkKey(...link)));
    for (const { a, b, line } of this.links) {
      const has = keys => keys.has(linkKey(a, b)) || keys.has(linkKey(b, a));
      const status = has(cut) ? "cut" : has(held) ? "held" : "";
      if (line.dataset.status === status) continue;
      line.dataset.status = status;
      line.dataset.command = `${status ? "mend" : "cut"} ${a} ${b}`;
      line.ariaLabel = line.title = `${status ? `Mend the ${status}` : "Cut the"} link between nodes ${a} and ${b}`;
    }
    this.showMessages(isHeartbeat);
  }

  showNode(node, id, state) {
    const words = this.run.vocabulary, role = roleName(words, id, state), [name, epoch] = node.lastChild.children;
    const share = state.due && isVoter(id, state) ? clamp((state.due - this.view.now) / state.timeout, 0, 1) : 0;
    node.firstChild.style.setProperty("--left", `${Math.round(share * 100)}%`);
    const label = `Node ${id}: ${[role, ...promisesOf(words, state)].join(", ")}`;
    if (node.ariaLabel === label) return;
    node.ariaLabel = label;
    name.textContent = role;
    epoch.textContent = state.isUp ? `${words.epoch} ${state.epoch}` : "";
    node.classList.toggle("leader", state.role === "L");
    node.classList.toggle("down", !state.isUp);
    node.classList.toggle("paused", state.isPaused);
    this.panels.coloured(node, state.epoch);
  }

  showMessages(isHeartbeat) {
    const messages = this.inFlight().sort((a, b) => isHeartbeat(a) - isHeartbeat(b)), old = this.packets;
    const places = [];
    this.packets = new Map();
    for (const message of messages) {
      const packet = old.get(message.number) ?? this.buildPacket(message, isHeartbeat(message));
      const from = this.places.get(message.from), to = this.places.get(message.to);
      const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
      const [dx, dy] = [(to.x - from.x) / length, (to.y - from.y) / length];
      const share = (this.view.now - message.at) / this.run.typicalDelay;
      const reach = 6 + packet.textContent.length * 4;  // half its width
      const margin = Math.min(NODE_RADIUS + 10 + Math.abs(dx) * reach, length / 2);
      const along = margin + (length - 2 * margin) * (share > 1.2 ? 0.8 : Math.min(share, 1));
      // Each direction has its own side of the link. A message without room for its name is a dot.
      const place = { x: from.x + dx * along - dy * 9, y: from.y + dy * along + dx * 9, reach };
      const covers = other => Math.abs(other.x - place.x) < other.reach + place.reach
        && Math.abs(other.y - place.y) < 16;
      const isBelow = node => Math.hypot(Math.max(0, Math.abs(node.x - place.x) - reach), node.y - place.y) < NODE_RADIUS;
      const isDot = !packet.textContent || places.some(covers) || [...this.places.values()].some(isBelow);
      if (isDot) place.reach = 6;
      if (places.some(covers)) Object.assign(place, { x: place.x - dx * 18, y: place.y - dy * 18 });
      places.push(place);
      packet.classList.toggle("dot", isDot);
      packet.style.translate = `calc(${place.x}px - 50%) calc(${place.y}px - 50%)`;
      old.delete(message.number);
      this.packets.set(message.number, packet);
    }
    for (const packet of old.values()) packet.remove();
  }

  buildPacket(message, isHeartbeat) {
    const label = `Drop the message from node ${message.from} to node ${message.to}: ${describeMessage(message)}`;
    const isRefusal = message.purpose.endsWith("vote") && !isGranted(message);
    const text = isHeartbeat ? "" : `${message.name}${isRefusal ? ": no" : ""}`;
    const packet = button(isHeartbeat ? "packet beat" : "packet", label, text);
    Object.assign(packet, { title: label, tabIndex: isHeartbeat ? -1 : 0 });
    packet.dataset.command = `drop ${message.number}`;
    $("board").append(packet);
    return this.panels.coloured(packet, message.epoch);
  }
}
