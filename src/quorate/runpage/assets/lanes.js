// Draws the canvases: the space-time diagram and the overview of the whole run.
// Colour is never the only signal: epochs have numbers, roles have shapes, votes have signs.

const AXIS_HEIGHT = 26, REQUEST_HEIGHT = 19, FAULTS_HEIGHT = 28;
const REQUEST_ROWS_MAX = 4, MESSAGES_MAX = 700, EPOCH_COLOURS = 6;
const NAMED_MESSAGES_MAX = 250, NAME_SPACING = 12;
const FONT = "11px system-ui, sans-serif";
const FATES = {
  "": "still in flight",
  cut: "lost: the link is cut",
  lost: "lost",
  down: "lost: the receiver is down",
  damaged: "damaged and refused",
};

/** The colours of theme.css, which a canvas cannot refer to. */
class Theme {
  constructor() {
    const style = getComputedStyle(document.documentElement);
    const read = name => style.getPropertyValue(`--${name}`).trim();
    for (const name of ["ink", "soft", "faint", "rule", "panel", "stripe", "bad"]) {
      this[name] = read(name);
    }
    this.epochs = Array.from({ length: EPOCH_COLOURS }, (_, i) => read(`epoch-${i}`));
    this.isDark = style.colorScheme === "dark";
  }

  epoch(number) {
    return number ? this.epochs[(number - 1) % EPOCH_COLOURS] : this.faint;
  }

  /** Black or white, whichever has more contrast with the fill. */
  inkOn(fill) {
    const [r, g, b] = [1, 3, 5].map(i => (parseInt(fill.slice(i, i + 2), 16) / 255) ** 2.2);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b > 0.18 ? "#000000" : "#ffffff";
  }
}

class Pen {
  covered = [];  // points along the texts that it has written
  patterns = new Map();

  constructor(canvas, width, height) {
    this.width = width;
    canvas.width = width * devicePixelRatio;
    canvas.height = height * devicePixelRatio;
    Object.assign(canvas.style, { width: `${width}px`, height: `${height}px` });
    this.context = canvas.getContext("2d");
    this.context.scale(devicePixelRatio, devicePixelRatio);
    Object.assign(this.context, { font: FONT, textBaseline: "middle" });
  }

  set opacity(share) { this.context.globalAlpha = share; }

  trace(points) {
    this.context.beginPath();
    for (let i = 0; i < points.length; i += 2) this.context.lineTo(points[i], points[i + 1]);
  }

  line(colour, width, points, dashes = []) {
    this.context.strokeStyle = colour;
    this.context.lineWidth = width;
    this.context.setLineDash(dashes);
    this.trace(points);
    this.context.stroke();
  }

  polygon(colour, points) {
    this.context.fillStyle = colour;
    this.trace(points);
    this.context.fill();
  }

  /** A horizontal bar that is centred on y. */
  bar(fill, left, right, y, height) {
    this.context.fillStyle = fill;
    this.context.fillRect(left, y - height / 2, Math.max(1, right - left), height);
  }

  dot(colour, x, y, radius) {
    this.context.fillStyle = colour;
    this.context.beginPath();
    this.context.arc(x, y, radius, 0, 2 * Math.PI);
    this.context.fill();
  }

  cross(colour, x, y, size) {
    this.line(colour, 1.8, [x - size, y - size, x + size, y + size]);
    this.line(colour, 1.8, [x + size, y - size, x - size, y + size]);
  }

  widthOf(text) {
    return this.context.measureText(text).width;
  }

  /** Text from `left` on, if all of it ends before `right`. Returns whether it does. */
  text(colour, text, left, right, y, ground) {
    if (right - left < 12) return false;
    const end = left + this.widthOf(text);
    if (left < 0 || end > Math.min(right, this.width)) return false;
    if (ground) this.bar(ground, left - 3, end + 3, y, 14);
    this.context.fillStyle = colour;
    this.context.fillText(text, left, y + 0.5);
    for (let x = left + 4; x < end; x += 12) this.covered.push([x, y]);
    return true;
  }

  /** The first of several wordings that fits. */
  firstText(colour, texts, ...place) {
    texts.some(text => this.text(colour, text, ...place));
  }

  /** Text that is centred on a point and turned, on a rim that hides the lines below it. */
  turnedText(colour, rim, text, x, y, angle) {
    const context = this.context;
    context.save();
    context.translate(x, y);
    context.rotate(angle);
    context.setLineDash([]);
    Object.assign(context, { textAlign: "center", lineJoin: "round", lineWidth: 3.5 });
    Object.assign(context, { strokeStyle: rim, fillStyle: colour });
    context.strokeText(text, 0, 0);
    context.fillText(text, 0, 0);
    context.restore();
  }

  hatched(colour) {
    if (!this.patterns.has(colour)) {
      const tile = Object.assign(document.createElement("canvas"), { width: 8, height: 8 });
      const context = Object.assign(tile.getContext("2d"), { strokeStyle: colour, lineWidth: 2.6 });
      context.stroke(new Path2D("M-4 4l8-8M-1 9l10-10M4 12l8-8"));
      this.patterns.set(colour, this.context.createPattern(tile, "repeat"));
    }
    return this.patterns.get(colour);
  }
}

/** Where the sign of a vote goes: near the start of its arrow. */
function votePlace([x0, y0, x1, y1]) {
  const share = Math.min(0.6, 20 / Math.abs(y1 - y0));
  return [x0 + (x1 - x0) * share, y0 + (y1 - y0) * share];
}

class Lanes {
  targets = [];  // what was drawn and can be pointed at: { item, path, describe }
  hovered = null;
  hint = "";
  inputs = [];  // of the picture on the canvas
  isFar = false;

  constructor(view, theme, canvas, heightAvailable) {
    const run = view.run;
    Object.assign(this, { view, run, theme });
    const clientsEnd = AXIS_HEIGHT + this.assignRows() * REQUEST_HEIGHT;
    this.bars = run.head.groups ? new TransactionBars(this, clientsEnd) : null;
    this.top = this.bars?.end ?? clientsEnd + FAULTS_HEIGHT;
    this.bandHeight = this.bars ? BAND_HEIGHT : 0;
    const fixed = this.top + this.bandHeight * run.groups.length;
    const share = (heightAvailable - fixed) / run.ids.length;
    this.laneHeight = Math.floor(this.bars ? clamp(share, 30, 60) : clamp(share, 54, 160));
    this.height = fixed + this.laneHeight * run.ids.length;
    this.pen = new Pen(canvas, view.width, this.height);
  }

  /** Requests take the free rows in turn, which leaves room for their texts. Returns the number of rows. */
  assignRows() {
    const { requests, isLive } = this.run, clients = new Set(requests.map(each => each.client)).size;
    const rows = isLive ? 2 : clamp(clients, 2, REQUEST_ROWS_MAX);
    const latest = Array.from({ length: rows }, (_, row) => ({ row, end: 0 }));  // the oldest first
    for (const request of requests) {
      const [before] = latest.splice(Math.max(0, latest.findIndex(each => each.end <= request.at)), 1);
      latest.push(before.next = Object.assign(request, { row: before.row }));
    }
    return rows;
  }

  /** Call this when the run has got more lines. */
  refresh() {
    this.assignRows();
    this.bars &&= new TransactionBars(this, this.bars.start);
    this.inputs = [];
  }

  y(id) {
    const bands = this.run.groups.indexOf(groupOf(id)) + 1;
    return this.top + bands * this.bandHeight + (this.run.ids.indexOf(id) + 0.5) * this.laneHeight;
  }

  /** The upper edge of a node's lane. */
  above(id) {
    return this.y(id) - this.laneHeight / 2;
  }

  /** Left and right edge of an item, within the picture. */
  edges({ at, end }) {
    return [Math.max(-2, this.view.x(at)), Math.min(this.view.width + 2, this.view.x(end))];
  }

  draw() {
    const { view, run, pen, theme, height } = this;
    // From afar, the moment makes no visible difference.
    const inputs = [view.left, view.zoom, view.scale, view.focus, this.hovered, this.isFar || view.now];
    if (inputs.every((input, i) => input === this.inputs[i])) return;
    this.inputs = inputs;
    const from = view.timeAt(0), to = view.timeAt(view.width), visible = all => all.between(from, to);
    const distinct = all => this.thinned(visible(all));
    this.targets = [];
    pen.covered = [];
    pen.bar(theme.panel, 0, view.width, height / 2, height);
    this.drawAxis();
    distinct(run.index.requests).forEach(request => this.drawRequest(request));
    this.bars?.draw(from, to);
    for (const group of run.groups) {
      const own = all => this.thinned(visible(all).filter(each => (each.group ?? group) === group));
      const y = this.above(run.idsIn(group)[0]) - (group ? BAND_HEIGHT - 12 : FAULTS_HEIGHT / 2);
      this.drawFaults(y, own(run.index.faults), own(run.index.cuts));
    }
    run.ids.forEach((id, lane) => this.drawLane(this.y(id), distinct(run.index.periods[lane])));
    this.drawMessages(run.index.messages.map(visible), from);
  }

  /** In a crowded row, leave out what ends within a few pixels of its neighbour, except leaders. */
  thinned(items) {
    if (items.length < this.view.width / 8) return items;
    const edges = [];
    return items.filter(({ end, role, row = 0 }) => {
      const x = this.view.x(end), isKept = role === "L" || !(x < edges[row] + 3);
      if (isKept) edges[row] = x;
      return isKept;
    });
  }

  /** Ticks at the roundest time within each part of the axis, so that they move with it. */
  drawAxis() {
    const { view, pen, theme } = this, spacing = 120;
    for (let x = -(view.left * view.zoom % spacing); x < view.width; x += spacing) {
      const low = view.timeAt(x), high = view.timeAt(x + spacing / 3);
      let unit = 1e8;
      while (unit >= 1 && Math.ceil(low / unit) * unit > high) unit /= 10;
      if (unit < 1 || low === high) continue;
      const at = Math.ceil(low / unit) * unit, tick = Math.round(view.x(at)) + 0.5;
      pen.line(theme.rule, 1, [tick, 4, tick, this.height]);
      if (tick > 0) pen.text(theme.soft, `${at / 1e6} s`, tick + 4, view.width, 11);
    }
  }

  drawRequest(request) {
    const { view, pen, theme } = this, { client, text, answer, next } = request;
    const [left, right] = this.edges(request), y = AXIS_HEIGHT + (request.row + 0.5) * REQUEST_HEIGHT;
    const outline = [left, y - 7, left, y + 7, right, y + 7, right, y + 4];
    pen.bar(right - left < 3 ? theme.faint : theme.stripe, left, right, y, 14);
    if (right - left >= 3) pen.line(theme.faint, 1, outline, answer === null ? [3, 3] : []);
    const isWaiting = this.run.isLive && !request.isOver;
    const result = isWaiting ? "" : answer === null ? " → no reply" : answer && ` → ${answer}`;
    const labels = [`${client}: ${text}${view.now >= request.end ? result : ""}`, text, text.split(" ")[0]];
    pen.firstText(theme.ink, labels, left + 5, (next ? view.x(next.at) : view.width) - 4, y);
    const describe = () =>
      `Client ${client}: ${text}${result}\n${seconds(request.at)} to ${seconds(request.end)}`;
    this.targets.push({ item: request, path: [left, y, right, y], describe });
  }

  drawFaults(y, faults, cuts) {
    const { view, pen, theme } = this;
    const places = [...faults.map(fault => view.x(fault.at)), view.width];
    for (const cut of cuts) {
      const [left, right] = this.edges(cut), fill = pen.hatched(theme.faint);
      pen.opacity = 0.6;
      pen.bar(fill, left, right, y, 18);
      for (const id of cut.walls) pen.bar(fill, left, right, this.above(id), 6);
      pen.opacity = 1;
      const text = `cut: ${cut.text}`;
      const start = Math.max(left, 0), next = places.find(x => x > start - 1);
      pen.text(theme.ink, text, start + 10, Math.min(right, next) - 8, y, theme.panel);
      this.targets.push({ item: cut, path: [left, y + 5, right, y + 5], describe: () => text });
    }
    faults.forEach((fault, i) => {
      const x = places[i];
      const describe = () => faults.filter(each => each.at === fault.at).map(each => each.text).join("\n");
      pen.firstText(theme.ink, [fault.text, fault.text.split(" ")[0]], x + 10, places[i + 1] - 8, y, theme.panel);
      if (faults.length > view.width / 8) pen.bar(theme.soft, x, x, y, 12);
      else pen.polygon(theme.ink, [x, y - 6, x + 5, y, x, y + 6, x - 5, y]);
      this.targets.push({ item: fault, path: [x, y - 5, x, y + 5], describe });
    });
  }

  drawLane(y, periods) {
    const { pen, theme } = this;
    pen.bar(theme.rule, 0, this.view.width, y - this.laneHeight / 2 + 0.5, 1);
    for (const period of periods) {
      if (period.line < 0) continue;
      const [left, right] = this.edges(period), fill = theme.epoch(period.epoch);
      const name = `${this.run.vocabulary.epoch} ${period.epoch}`;
      if (!period.isUp || period.isPaused) {
        pen.line(theme.faint, 1.5, [left, y, right, y], period.isUp ? [8, 4] : [2, 5]);
        pen.text(theme.soft, period.isUp ? "paused" : "down", left + 14, right, y, theme.panel);
      } else if (period.role === "L") {
        pen.bar(fill, left, Math.max(right, left + 4), y, 18);
        pen.firstText(theme.inkOn(fill), [`leader of ${name}`, name], left + 8, right - 4, y);
      } else {
        if (period.role === "F") pen.bar(fill, left, right, y, 3);
        else if (period.role === "P") pen.bar(pen.hatched(theme.faint), left, right, y, 6);
        else pen.bar(pen.hatched(fill), left, right, y, 14);
        if (period.epoch && period.role !== "P" && right - left > 80) {
          pen.text(theme.soft, name, left + 16, right, y, theme.panel);
        }
      }
    }
  }

  drawMessages(byRank, from) {
    const { view, run } = this, shown = [];
    for (const messages of byRank) {
      const isCrowded = messages[0]?.rank === ROUTINE && messages.length * 4 > view.width;
      if (isCrowded || shown.flat().length + messages.length > MESSAGES_MAX) break;
      shown.unshift(messages);
    }
    this.isFar = shown.length <= DATA;
    shown.flat().forEach(message => this.drawMessage(message));
    const named = shown.toReversed().flat().filter(message => this.isInFocus(message));
    const hasNames = named.length <= NAMED_MESSAGES_MAX;
    if (hasNames) this.drawNames(named);
    const omitted = ["messages", "all messages", "all messages", "heartbeats"][shown.length]
      ?? (hasNames ? "" : "the names of messages");
    this.hint = [
      omitted && `zoom in to see ${omitted}`,
      view.focus && `messages of node ${view.focus} are highlighted`,
      from < run.head.messages_from_us && `messages are kept from ${seconds(run.head.messages_from_us)}`,
    ].filter(Boolean).join(" · ");
  }

  isInFocus({ from, to }) {
    return [0, from, to].includes(this.view.focus);
  }

  /** Write names along arrows where there is room, one for a broadcast. Earlier messages win. */
  drawNames(messages) {
    const { view, pen, theme } = this, written = new Set(), routes = new Set();
    const votes = messages.filter(each => each.purpose === "vote").map(each => votePlace(this.pathOf(each)));
    const taken = [...votes, ...pen.covered.filter(([, y]) => y > this.top)];
    const isFree = ([x, y]) => x > 7 && x < view.width - 7
      && taken.every(([a, b]) => Math.abs(x - a) >= NAME_SPACING || Math.abs(y - b) >= NAME_SPACING);
    for (const message of messages) {
      const { name, from, to, at, purpose, rank } = message, key = `${from}/${at}/${name}`;
      const route = `${from}/${to}/${Math.round(view.x(at) / 4)}`;
      const isCovered = rank === ROUTINE && routes.has(route);  // it would seem to name the other arrow
      routes.add(route);
      if (isCovered || written.has(key)) continue;
      const path = this.pathOf(message), [x0, y0, x1, y1] = path;
      const length = Math.hypot(x1 - x0, y1 - y0), width = pen.widthOf(name);
      const angle = Math.atan2(y1 - y0, x1 - x0), [dx, dy] = [Math.cos(angle), Math.sin(angle)];
      const beside = (along, side) => [x0 + dx * along + dy * side, y0 + dy * along - dx * side];
      const first = purpose === "vote" ? 32 : 5, last = length - width - 3;
      const starts = first <= last ? [Math.min((first + last) / 2, first + 16), first, last] : [];
      const pointsOf = ([start, side]) => Array.from({ length: Math.ceil(width / 8) + 1 },
        (_, i) => beside(start + Math.min(i * 8, width), side));
      const place = [7, -7].flatMap(side => starts.map(start => [start, side]))
        .find(each => pointsOf(each).every(isFree));
      if (!place) continue;
      written.add(key);
      taken.push(...pointsOf(place));
      const colour = rank === ROUTINE ? theme.soft : theme.ink;
      pen.turnedText(colour, theme.panel, name, ...beside(place[0] + width / 2, place[1]), angle);
    }
  }

  /** From lane to lane. A message that does not get there ends at a wall, or between two lanes. */
  pathOf({ at, end, from, to, fate, walls }) {
    const { view, run } = this, direction = byId(to, from);
    const x0 = view.x(at), y0 = this.y(from) + direction * 9, y1 = this.y(to) - direction * 9;
    if (fate === "arrived" || fate === "down") return [x0, y0, view.x(end), y1];
    if (!fate) return [x0, y0, view.x(end), y0 + (y1 - y0) * Math.min(0.95, (end - at) / run.typicalDelay)];
    const crossed = walls?.map(id => this.above(id)).filter(y => (y - y0) * (y - y1) < 0);
    const stop = crossed?.at(direction > 0 ? 0 : -1) ?? this.y(to) - direction * this.laneHeight * 0.4;
    return [x0, y0, view.x(end > at ? end : at + run.typicalDelay / 2), stop];
  }

  drawMessage(message) {
    const { view, pen, theme } = this, { from, to, fate, purpose } = message;
    const path = this.pathOf(message), [x0, y0, x1, y1] = path;
    const isHovered = message === this.hovered;
    const isFaint = !isHovered && (message.rank === ROUTINE || purpose.startsWith("pre-vote"));
    const colour = isHovered ? theme.ink : theme.epoch(isFaint ? 0 : message.epoch);
    const along = share => [x0 + (x1 - x0) * share, y0 + (y1 - y0) * share];
    pen.opacity = !this.isInFocus(message) ? 0.1 : isFaint ? 0.55 : 1;
    pen.line(colour, isFaint ? 1 : 1.6, path);
    if (fate === "arrived") {
      const angle = Math.atan2(y1 - y0, x1 - x0), size = isFaint ? 6 : 9;
      const barb = turn => [x1 - size * Math.cos(angle + turn), y1 - size * Math.sin(angle + turn)];
      pen.polygon(colour, [x1, y1, ...barb(0.4), ...barb(-0.4)]);
    } else if (fate) {
      pen.cross(theme.ink, x1, y1, isFaint ? 2.5 : 4);
    }
    if (purpose === "vote") this.drawVote(message, ...votePlace(path));
    if (!this.isFar && message.at < view.now && view.now < message.end) {
      pen.dot(theme.ink, ...along((view.x(view.now) - x0) / (x1 - x0)), isFaint ? 2.5 : 4);
    }
    pen.opacity = 1;
    const describe = () => `${describeMessage(message)}\n${from} → ${to}, sent at ${seconds(message.at)}, `
      + (FATES[fate] ?? `arrived after ${((message.end - message.at) / 1000).toFixed(1)} ms`)
      + (message.isDuplicate ? " (a duplicate)" : "");
    this.targets.push({ item: message, path, describe });
  }

  drawVote({ epoch, values, breaksRule }, x, y) {
    const { pen, theme } = this, fill = breaksRule ? theme.bad : theme.epoch(epoch);
    if (breaksRule) pen.polygon(fill, [x, y - 17, x + 15, y + 9, x - 15, y + 9]);
    pen.dot(fill, x, y, 8);
    if (isGranted({ values })) {
      pen.line(theme.inkOn(fill), 1.8, [x - 3.5, y, x - 1, y + 3, x + 3.5, y - 3]);
    } else {
      pen.dot(theme.panel, x, y, 6.5);
      pen.bar(theme.ink, x - 4, x + 4, y, 2);
    }
  }

  /** The nearest target within a few pixels of a point. */
  targetAt(x, y) {
    let nearest = null, distance = 8;
    for (const target of this.targets) {
      const [x0, y0, x1, y1] = target.path, dx = x1 - x0, dy = y1 - y0;
      const share = clamp(((x - x0) * dx + (y - y0) * dy) / (dx * dx + dy * dy || 1), 0, 1);
      const away = Math.hypot(x - x0 - share * dx, y - y0 - share * dy);
      if (away <= distance) [nearest, distance] = [target, away];
    }
    return nearest;
  }
}

/** The whole run in clock time: cuts, leaders, and the violation. */
function drawOverview(run, theme, canvas) {
  const { clientWidth: width, clientHeight: height } = canvas.parentElement;
  const pen = new Pen(canvas, width, height), x = at => at / run.end * width;
  const laneHeight = (height - 10) / run.ids.length;
  for (const cut of run.index.cuts.items) pen.bar(theme.faint, x(cut.at), x(cut.end), 4, 3);
  run.index.periods.forEach(({ items }, lane) => {
    for (const { at, end, epoch, role, isUp } of items) {
      const y = 8 + (lane + 0.5) * laneHeight;
      if (isUp) pen.bar(theme.epoch(epoch), x(at), x(end), y, role === "L" ? laneHeight - 1 : 1);
    }
  });
  if (run.violation) pen.bar(theme.bad, width - 5, width, height / 2, height);
}
