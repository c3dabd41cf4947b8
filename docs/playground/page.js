"use strict";
// The page: what is played, and what the reader does to it.

const at = id => document.getElementById(id);
// How long the nodes find one another, unless a scene says more. That passes as fast as it can.
const FORMS = 10000;
const COMPACT = new Intl.NumberFormat("en", { notation: "compact" });
const FREE = {
  name: "Free play", nodes: 24, ways: [3], seed: 1, speed: 1, chosen: 0, named: [], steps: [],
  text: "Select a node with a click or the arrow keys and apply a fault, or degrade the network.",
};

const state = {
  module: null, scene: null, clusters: [], canvases: [], due: [], samples: [],
  time: 0, formed: FORMS, speed: 1, stopped: matchMedia("(prefers-reduced-motion: reduce)").matches,
  chosen: 0, drawn: 0,
  // How many frames were drawn.
  frames: 0,
};

function say(text, kind = "") {
  at("now").textContent = text;
  at("now").className = kind;
}

function play(scene) {
  const { seed, nodes, ways, chosen, speed, steps, ends, forms = FORMS } = scene;
  const clusters = ways.map(way => new Cluster(state.module, { seed, nodes, way }));
  const due = steps.map(([after, text, act]) => [forms + after, () => perform(text, act)]);
  if (ends) due.push([forms + ends, judge]);
  Object.assign(state, { scene, clusters, due, chosen, speed, samples: [], time: 0, formed: forms });
  at("rings").className = ways.length > 1 ? "several" : "";
  at("rings").replaceChildren(...clusters.map(figure));
  state.canvases = [...at("rings").querySelectorAll("canvas")];
  at("key").replaceChildren(...ways.map(keyEntry));
  at("key").hidden = ways.length === 1;
  at("title").textContent = scene.name;
  at("text").textContent = scene.text;
  for (const button of at("scenes").children) button.toggleAttribute("aria-current", button.textContent.endsWith(scene.name));
  Object.entries({ seed, nodes, speed, way: ways.join("") }).forEach(([id, value]) => { at(id).value = value; });
  at("loss").value = 0;
  say("The cluster is forming…");
}

// The rest of a scene depends on each step, so a step that cannot take place ends it.
function perform(text, act) {
  if (state.clusters.map(act).every(Boolean)) {
    say(text);
  } else {
    state.due = [];
    say("The scene has ended, because your changes prevent its next step. Replay it without intervening.", "fails");
  }
}

function keyEntry(way) {
  const entry = document.createElement("li"), line = document.createElement("i");
  line.style.setProperty("--tone", `var(--value-${way + 1})`);
  entry.append(line, WAYS[way]);
  return entry;
}

function figure(cluster) {
  const [figure, name, canvas, caption] = ["figure", "b", "canvas", "figcaption"].map(tag => document.createElement(tag));
  name.textContent = WAYS[cluster.way];
  canvas.tabIndex = 0;
  canvas.setAttribute("role", "img");
  canvas.setAttribute("aria-label", `A ring of ${cluster.hosts.length} nodes. The arrow keys select one.`);
  canvas.addEventListener("click", event => {
    const { point } = ringOf(canvas, cluster.hosts.length);
    const far = number => Math.hypot(point(number)[0] - event.offsetX, point(number)[1] - event.offsetY);
    choose(cluster.hosts.reduce((best, _, number) => far(number) < far(best) ? number : best, 0));
  });
  canvas.addEventListener("keydown", event => {
    const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    choose((state.chosen + step + cluster.hosts.length) % cluster.hosts.length);
  });
  figure.append(name, canvas, caption);
  return figure;
}

function choose(number) {
  state.chosen = number;
  state.samples.forEach(sample => { sample.phi = {}; });
}

function judge() {
  const holds = state.clusters.every(state.scene.holds);
  if (holds) say(state.scene.outcome(state.clusters), "holds");
  else say("The outcome differed. Replay the scene without intervening.", "fails");
}

// The outcome of a scene may no longer hold once the reader has intervened.
function withdrawOutcome() {
  if (at("now").className === "holds") say("");
}

function runTo(time) {
  for (const cluster of state.clusters) {
    cluster.run(time);
    cluster.look();
  }
  state.time = time;
}

// Lets time pass in short steps, so that a slow browser sees the same.
function pass(time) {
  const until = state.time + time;
  while (state.time < until) {
    runTo(Math.min(until, state.time + 20, state.due[0]?.[0] ?? until));
    while (state.due[0]?.[0] <= state.time) state.due.shift()[1]();
    sample();
  }
}

// Lets the cluster form for some milliseconds of real time.
function form() {
  const began = performance.now();
  while (state.time < state.formed && performance.now() - began < 40) runTo(state.time + 100);
  if (state.time === state.formed) say(state.scene.steps.length ? "" : "The cluster has formed.");
}

function sample() {
  const { clusters, samples, time } = state;
  if (samples.length && time - samples.at(-1).time < 50) return;
  const before = samples.findLast(sample => sample.time <= time - 1000);
  const rate = ({ bytes, hosts }, number) => (bytes - before.bytes[number]) / hosts.length / (time - before.time) * 1000;
  samples.push({
    time,
    known: clusters.map(({ latest, running }) => latest ? 100 * latest.known / running.length : -1),
    bytes: clusters.map(cluster => cluster.bytes),
    rate: clusters.map((cluster, number) => before ? rate(cluster, number) : -1),
    phi: Object.fromEntries(clusters[0].opinions(state.chosen).map(({ neighbour, phi }) => [neighbour, phi])),
  });
  while (samples[0].time < time - WINDOW) samples.shift();
}

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function captionOf(cluster) {
  const { latest, running } = cluster;
  if (!latest) return "No writes yet";
  const what = latest.value ? `have “${COLOURS[latest.value]}”` : "have the delete";
  const count = `${latest.known} of ${running.length} ${what}`;
  // Its holders were killed, or a concurrent write has won: there is no spread to measure.
  if (!latest.known) return count;
  const [rounds, kilobytes] = [(latest.took / INTERVAL).toFixed(1), Math.round(latest.bytes / 1000)];
  return `${count} · ${rounds} rounds · ${kilobytes} kB`;
}

// The first unused colour after the one last written, or `undefined` if all are in use.
function nextColour() {
  const count = COLOURS.length - 1;
  const colours = Array.from({ length: count }, (_, step) => (state.clusters[0].colour + step) % count + 1);
  return colours.find(colour => state.clusters.every(cluster => cluster.isUnused(colour)));
}

// The reason for each button that cannot be used now, by its id.
function refusals() {
  const { clusters, chosen } = state, [cluster] = clusters, { process } = cluster.hosts[chosen];
  const reasons = {};
  if (process === OFF) {
    reasons.pause = reasons.write = reasons.delete = "A killed node cannot pause, write or delete.";
  } else if (process === PAUSED) {
    reasons.write = reasons.delete = "A paused node cannot write or delete.";
  } else {
    if (!nextColour()) reasons.write = "All colours are in use.";
    if (!clusters.every(cluster => cluster.canWrite(chosen, 0))) {
      reasons.delete = clusters.length > 1 ? "To delete, it needs a value in every cluster." : "It has nothing to delete.";
    }
  }
  if (!cluster.canDeafen(chosen)) reasons.deafen = `To block its input, first unblock node ${cluster.deaf + 1}.`;
  return reasons;
}

function describe() {
  const [cluster] = state.clusters, host = cluster.hosts[state.chosen];
  const votes = cluster.opinions(state.chosen).filter(opinion => opinion.votes).length;
  state.clusters.forEach((cluster, number) => setText(at("rings").children[number].lastChild, captionOf(cluster)));
  setText(at("chosen"), `Node ${state.chosen + 1}`);
  const against = `suspected by ${host.suspected} · votes against it: ${votes} · marked down by ${host.down}`;
  setText(at("about"), `It has ${host.value ? `“${COLOURS[host.value]}”` : "nothing"} · ${against}`);
  setText(at("kill"), host.process === OFF ? "Start" : "Kill");
  setText(at("pause"), host.process === PAUSED ? "Resume" : "Pause");
  const reasons = refusals();
  for (const id of Object.keys(ACTIONS)) at(id).disabled = id in reasons;
  setText(at("refusals"), [...new Set(Object.values(reasons))].join(" "));
  setText(at("deafen"), cluster.deaf === state.chosen ? "Unblock input" : "Block input");
  setText(at("split"), cluster.part ? "Heal" : "Partition");
  setText(at("stop"), state.stopped ? "Start time" : "Stop time");
  setText(at("stopped"), state.stopped ? "Time is stopped. Choose a scene, or press “Start time”." : "");
  setText(at("phi-title"), `Phi of node ${state.chosen + 1}, as seen by its neighbours`);
  setText(at("clock"), `${Math.max(0, (state.time - state.formed) / 1000).toFixed(1)} s`);
  setText(at("lost"), `${at("loss").value} %`);
}

function draw() {
  const { clusters, canvases, samples } = state;
  clusters.forEach((cluster, number) => drawRing(canvases[number], cluster, state));
  const ofEach = read => clusters.map(({ way }, number) =>
    ({ colour: paint.values[way + 1], read: sample => read(sample)[number] }));
  const observers = Object.keys(samples.at(-1)?.phi ?? {}).map(number =>
    ({ colour: paint.moving, read: sample => sample.phi[number] ?? -1 }));
  drawCurves(at("phi"), samples, observers, 12, [[0, "0"], [6, "6"], [8, "8"]]);
  drawCurves(at("knows"), samples, ofEach(sample => sample.known), 100, [[0, "0"], [50, "50"], [100, "100"]]);
  const most = Math.max(500, ...samples.flatMap(sample => sample.rate));
  const step = 10 ** Math.floor(Math.log10(most));
  drawCurves(at("bytes"), samples, ofEach(sample => sample.rate), most, [[0, "0"], [step, COMPACT.format(step)]]);
}

function frame(now) {
  // After a pause of the page, time goes on where it stood.
  const passed = Math.min(100, now - state.drawn);
  state.drawn = now;
  if (state.time < state.formed) form();
  else if (!state.stopped) pass(passed * state.speed);
  describe();
  draw();
  state.frames += 1;
  requestAnimationFrame(frame);
}

// What the reader does happens to all clusters.
const each = act => () => state.clusters.forEach(cluster => act(cluster, state.chosen, cluster.hosts[state.chosen].process));
const ACTIONS = {
  kill: each((cluster, node, process) => cluster.setProcess(node, process === OFF ? RUNNING : OFF)),
  pause: each((cluster, node, process) => cluster.setProcess(node, process === PAUSED ? RUNNING : PAUSED)),
  write: () => {
    const colour = nextColour();
    if (colour) each((cluster, node) => cluster.write(node, colour))();
  },
  delete: each((cluster, node) => cluster.write(node, 0)),
  deafen: each((cluster, node) => cluster.deafen(cluster.deaf === node ? null : node)),
  // Half of the ring is cut off, from the chosen node on.
  split: each((cluster, node) => cluster.part ? cluster.split() : cluster.split(node, Math.floor(cluster.hosts.length / 2))),
  stop: () => { state.stopped = !state.stopped; },
};

async function begin() {
  // In the book the page has a heading already.
  at("head").hidden = parent !== window;
  // A checkout has the manual only as Markdown.
  const isCheckout = location.protocol === "file:" && location.pathname.endsWith("/docs/playground/index.html");
  if (isCheckout) at("manual").href = "../concepts.md";
  state.module = await compiled();
  for (const [id, act] of Object.entries(ACTIONS)) {
    at(id).addEventListener("click", () => {
      act();
      if (id !== "stop") withdrawOutcome();
      describe();
    });
  }
  at("loss").addEventListener("input", () => {
    each(cluster => cluster.calls.lose(at("loss").value / 100))();
    withdrawOutcome();
  });
  at("speed").addEventListener("change", () => { state.speed = Number(at("speed").value); });
  for (const id of ["nodes", "way", "seed"]) {
    at(id).addEventListener("change", () => play({
      ...FREE, nodes: Number(at("nodes").value), ways: [...at("way").value].map(Number), seed: Number(at("seed").value) || 1,
    }));
  }
  [...SCENES, FREE].forEach((scene, number) => {
    const button = document.createElement("button");
    button.textContent = scene === FREE ? scene.name : `${number + 1}. ${scene.name}`;
    button.addEventListener("click", () => {
      state.stopped = false;
      play(scene);
    });
    at("scenes").append(button);
  });
  play(SCENES[0]);
  requestAnimationFrame(frame);
}

const complain = text => { at("trouble").textContent = text; };
if (typeof MODULE === "undefined") complain("module.js is missing: run conformance/playground/build, then build the book.");
else begin().catch(error => complain(`The playground failed to start: ${error.message}`));
