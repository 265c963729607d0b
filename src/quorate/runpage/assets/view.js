// What the reader is looking at: the moment, the time axis, zoom and playback. No drawing.

const SPEEDS = [0.25, 0.5, 1, 2, 4, 8, 16];
const ZOOM_USUAL = 8, ZOOM_MAX = 1e6;  // pixels per unit of the time axis
const MARGIN = 24, PIXELS_PER_SECOND = 130;
const CURSOR_SHARE = 0.75;  // of the width, while the picture follows the cursor

const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

function interpolate(from, to, value) {
  const i = clamp(countUpTo(from, value, each => each), 1, from.length - 1);
  const share = clamp((value - from[i - 1]) / (from[i] - from[i - 1]), 0, 1);
  return to[i - 1] + share * (to[i] - to[i - 1]);
}

/** Two time axes of equal length. In clock time, an election is a single vertical line. */
function makeScales(run) {
  const marks = new Set([0, run.end]);
  for (const step of run.steps) marks.add(step.at);
  // A long gap at the end of a live run would shrink while the reader watches its heartbeats.
  for (const { at, end, rank } of run.messages) if (rank < ROUTINE || run.isLive) marks.add(at).add(end);
  const times = Float64Array.from(marks).sort(), places = new Float64Array(times.length);
  for (let i = 1; i < times.length; i++) {
    const gapMs = (times[i] - times[i - 1]) / 1000;
    places[i] = places[i - 1] + Math.min(0.5, gapMs * 10) + Math.sqrt(gapMs);
  }
  return {
    stretched: { times, places },
    clock: { times: [0, run.end], places: [0, places.at(-1)] },
  };
}

class View {
  now = 0;
  line = -1;  // the last line that has happened
  position = -1;  // of the current step
  scale = "stretched";
  width = 800;
  left = 0;
  zoom = ZOOM_USUAL;
  isZoomChosen = false;
  follows = true;
  isPlaying = false;
  speed = 1;
  waitSeconds = 0;
  focus = 0;  // the node whose messages are highlighted
  logShift = 0;

  constructor(run) {
    this.run = run;
    this.measure();
  }

  /** Call this when the run has got more lines. */
  measure() {
    this.scales = makeScales(this.run);
    this.length = this.scales.clock.places[1];
  }

  get step() { return this.run.steps[this.position]; }
  get isAtStep() { return this.step?.line === this.line && this.step.at === this.now; }
  get zoomMin() {
    const whole = (this.width - 2 * MARGIN) / this.length;
    return this.run.isLive ? Math.min(whole, ZOOM_USUAL) : whole;
  }

  placeOf(at) {
    const { times, places } = this.scales[this.scale];
    return interpolate(times, places, at);
  }

  x(at) {
    return (this.placeOf(at) - this.left) * this.zoom;
  }

  timeAt(x) {
    const { times, places } = this.scales[this.scale];
    return interpolate(places, times, this.left + x / this.zoom);
  }

  goToTime(at) {
    this.now = clamp(at, 0, this.run.end);
    this.line = countUpTo(this.run.times, this.now, time => time) - 1;
    this.position = countUpTo(this.run.steps, this.now) - 1;
    this.follows = true;
    this.logShift = 0;
  }

  goToStep(step) {
    this.goToTime(step.at);
    this.line = step.line;
    this.position = this.run.steps.indexOf(step);
    if (this.position < 0) this.goToTime(step.at);  // a story lists only its notes
  }

  /** Go to the next or previous step of at least this importance; false if there is none. */
  stepBy(direction, level) {
    const steps = this.run.steps;
    let i = direction < 0 && this.step?.at < this.now ? this.position : this.position + direction;
    while (steps[i]?.level > level) i += direction;
    if (steps[i]) this.goToStep(steps[i]);
    return !!steps[i];
  }

  /** Play at a steady pace on the screen, and wait at each step long enough to read it. */
  advance(elapsedSeconds) {
    const passed = elapsedSeconds * this.speed;
    if ((this.waitSeconds -= passed) > 0) return;
    const next = this.run.steps[this.position + 1];
    const goal = this.timeAt(this.x(this.now) + passed * PIXELS_PER_SECOND);
    if (next?.at <= Math.ceil(goal)) {
      this.goToStep(next);
      if (this.run.isStory) this.waitSeconds = (next.headline + next.reason).length * 0.04;
      else this.waitSeconds = next.level === MAJOR ? 0.5 + next.headline.length * 0.02 : 0.2;
    } else {
      this.goToTime(Math.max(goal, this.now));
      this.isPlaying = Math.ceil(goal) < this.run.end;
    }
  }

  zoomBy(factor, anchor = clamp(this.x(this.now), 0, this.width)) {
    const place = this.left + anchor / this.zoom;
    this.zoom = clamp(this.zoom * factor, this.zoomMin, ZOOM_MAX);
    this.left = place - anchor / this.zoom;
    this.isZoomChosen = true;
    this.follows = false;
  }

  panBy(pixels) {
    this.left += pixels / this.zoom;
    this.follows = false;
  }

  /** Keep the picture within the run. A story shows everything since its previous note. */
  fit() {
    if (this.run.isStory && this.isAtStep && !this.isZoomChosen && !this.isPlaying) {
      const span = this.placeOf(this.now) - this.placeOf(this.run.steps[this.position - 1]?.at ?? 0);
      this.zoom = clamp((this.width * CURSOR_SHARE - MARGIN) / span, 4, ZOOM_USUAL);
    }
    this.zoom = clamp(this.zoom, this.zoomMin, ZOOM_MAX);
    const visible = this.width / this.zoom, margin = MARGIN / this.zoom;
    if (this.follows) this.left = this.placeOf(this.now) - visible * CURSOR_SHARE;
    this.left = clamp(this.left, -margin, this.length - visible + margin);
  }
}
