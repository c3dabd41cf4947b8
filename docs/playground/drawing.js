"use strict";
// Draws clusters as rings, and curves over the last seconds.

// How long a line stays after its datagram has arrived, in milliseconds of real time.
const FADES = 500;
const WINDOW = 20000;

const paint = {};
const scheme = matchMedia("(prefers-color-scheme: dark)");
function choosePaint() {
  const style = getComputedStyle(document.documentElement);
  for (const name of ["card", "text", "faint", "line", "down", "doubt", "moving"]) {
    paint[name] = style.getPropertyValue(`--${name}`);
  }
  paint.values = COLOURS.map((_, value) => value ? style.getPropertyValue(`--value-${value}`) : paint.card);
}
choosePaint();
scheme.addEventListener("change", choosePaint);

// An empty canvas in the resolution of the screen. Lengths are in CSS pixels.
function blank(canvas) {
  const scale = Math.min(devicePixelRatio, 2), width = canvas.clientWidth, height = canvas.clientHeight;
  const [wide, high] = [Math.round(width * scale), Math.round(height * scale)];
  if (canvas.width !== wide || canvas.height !== high) Object.assign(canvas, { width: wide, height: high });
  const pen = canvas.getContext("2d");
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  pen.clearRect(0, 0, width, height);
  return { pen, width, height };
}

// Where the nodes of a ring stand: the first one at the top, the others clockwise.
function ringOf(canvas, count) {
  const width = canvas.clientWidth, height = canvas.clientHeight;
  const size = Math.min(width, height), middle = [width / 2, height / 2];
  const radius = size / 2 - (size < 300 ? 20 : 32);
  const dot = Math.max(2.5, Math.min(12, radius * Math.PI / count * 0.62));
  const point = (number, far = radius) => {
    const angle = 2 * Math.PI * number / count - Math.PI / 2;
    return [middle[0] + far * Math.cos(angle), middle[1] + far * Math.sin(angle)];
  };
  return { radius, dot, point };
}

function stroke(pen, colour, width, alpha, lines) {
  pen.strokeStyle = colour;
  pen.lineWidth = width;
  pen.globalAlpha = alpha;
  pen.beginPath();
  for (const [from, to] of lines) {
    pen.moveTo(...from);
    pen.lineTo(...to);
  }
  pen.stroke();
  pen.globalAlpha = 1;
}

const cross = ([x, y], size) => [[[x - size, y - size], [x + size, y + size]], [[x - size, y + size], [x + size, y - size]]];
const bars = ([x, y], size) => [x - size, x + size].map(x => [[x, y - size], [x, y + size]]);

function drawFlights(pen, cluster, point, speed) {
  const fades = FADES * speed;
  cluster.flights = cluster.flights.filter(flight => flight.arrives + fades > cluster.time);
  const heartbeats = [], others = [];
  for (const { from, to, kind, isNews, isLost, sent, arrives } of cluster.flights) {
    const [a, b] = [point(from), point(to)];
    const on = share => [a[0] + (b[0] - a[0]) * share, a[1] + (b[1] - a[1]) * share];
    const share = Math.min(1, (cluster.time - sent) / (arrives - sent));
    const fresh = Math.min(1, 1 - (cluster.time - arrives) / fades);
    if (isLost) {
      // It ends half way, with a cross.
      const end = on(share / 2);
      stroke(pen, paint.down, 1.2, 0.6 * fresh, [[on(share / 4), end], ...(share < 1 ? [] : cross(end, 3))]);
    } else if (isNews) {
      const isDelete = cluster.latest?.value === 0;
      stroke(pen, isDelete ? paint.text : paint.values[cluster.latest?.value ?? 1], 2.5, fresh, [[a, on(share)]]);
    } else if ([PING, PONG, PROBE].includes(kind)) {
      stroke(pen, paint.doubt, 1.5, fresh, [[a, on(share)]]);
    } else if (share < 1) {
      (kind === HEARTBEAT ? heartbeats : others).push([on(Math.max(0, share - 0.35)), on(share)]);
    }
  }
  stroke(pen, paint.faint, 1, 0.45, heartbeats);
  stroke(pen, paint.faint, 1.2, 0.8, others);
}

function drawNode(pen, [x, y], dot, host, others, isChosen) {
  const arc = (colour, begins, ends) => {
    pen.strokeStyle = colour;
    pen.lineWidth = Math.max(2, dot / 3);
    pen.beginPath();
    pen.arc(x, y, dot + pen.lineWidth, 2 * Math.PI * (begins - 0.25), 2 * Math.PI * (ends - 0.25));
    pen.stroke();
  };
  pen.fillStyle = host.process === OFF ? paint.card : paint.values[host.value];
  pen.strokeStyle = host.process === OFF ? paint.faint : paint.text;
  pen.lineWidth = 1;
  pen.beginPath();
  pen.arc(x, y, dot, 0, 2 * Math.PI);
  pen.fill();
  pen.stroke();
  if (host.process === OFF) stroke(pen, paint.faint, 1.5, 1, cross([x, y], dot / 2.5));
  if (host.process === PAUSED) stroke(pen, paint.text, 2, 1, bars([x, y], dot / 2.5));
  // One of many still has an arc that can be seen.
  const [down, suspected] = [host.down, host.suspected].map(count => count && Math.max(0.07, count / others));
  if (down) arc(paint.down, 0, down);
  if (suspected) arc(paint.doubt, down, down + suspected);
  if (isChosen) {
    pen.strokeStyle = paint.moving;
    pen.lineWidth = 2;
    pen.beginPath();
    pen.arc(x, y, dot * 1.3 + 5, 0, 2 * Math.PI);
    pen.stroke();
  }
}

function drawRing(canvas, cluster, { chosen, speed, scene }) {
  const { pen, width } = blank(canvas);
  const count = cluster.hosts.length, { radius, dot, point } = ringOf(canvas, count);
  drawFlights(pen, cluster, point, speed);
  const voters = cluster.opinions(chosen).filter(opinion => opinion.votes);
  stroke(pen, paint.down, 2.5, 0.9, voters.map(({ neighbour }) => [point(neighbour), point(chosen)]));
  if (cluster.part) {
    const { first, count: cut } = cluster.part;
    pen.setLineDash([6, 6]);
    stroke(pen, paint.down, 2, 1, [[point(first - 0.5, radius * 1.08), point(first + cut - 0.5, radius * 1.08)]]);
    pen.setLineDash([]);
  }
  pen.textBaseline = "middle";
  pen.font = "12px system-ui, sans-serif";
  // The numbers go inside the ring if the longest label does not fit beside it.
  const isSmall = radius < 130;
  const outside = radius + dot * 1.3 + 9, inside = radius - dot * 1.3 - 14;
  const isInside = isSmall || outside + pen.measureText(`${count} deaf`).width > width / 2;
  cluster.hosts.forEach((host, number) => {
    drawNode(pen, point(number), dot, host, Math.max(1, cluster.running.length - 1), number === chosen);
    const isNamed = number === chosen || number === cluster.deaf || scene.named.includes(number);
    const isCrowded = isSmall || count > 24;
    if (isCrowded && !isNamed) return;
    pen.fillStyle = number === chosen ? paint.text : paint.faint;
    const [x, y] = point(number, isInside ? inside : outside);
    const side = (isInside ? -1 : 1) * Math.cos(2 * Math.PI * number / count - Math.PI / 2);
    pen.textAlign = side > 0.3 ? "left" : side < -0.3 ? "right" : "center";
    pen.fillText(number === cluster.deaf ? `${number + 1} deaf` : number + 1, x, y);
  });
}

// Curves of what was sampled, each `{ colour, read }`, over the last seconds. `marks` are heights with a name.
function drawCurves(canvas, samples, curves, top, marks) {
  const { pen, width, height } = blank(canvas);
  const ends = samples.at(-1)?.time ?? 0, left = 38;
  const at = (time, value) => [
    left + (width - left - 4) * (1 - (ends - time) / WINDOW),
    height - 6 - (height - 14) * Math.min(1, value / top),
  ];
  pen.font = "11px system-ui, sans-serif";
  pen.textBaseline = "middle";
  pen.textAlign = "right";
  for (const [value, name] of marks) {
    pen.fillStyle = paint.faint;
    pen.fillText(name, left - 5, at(0, value)[1]);
    stroke(pen, paint.line, 1, 1, [[[left, at(0, value)[1]], [width, at(0, value)[1]]]]);
  }
  for (const { colour, read } of curves) {
    pen.strokeStyle = colour;
    pen.lineWidth = 1.6;
    pen.beginPath();
    for (const sample of samples) {
      const value = read(sample);
      if (value >= 0) pen.lineTo(...at(sample.time, value));
    }
    pen.stroke();
  }
}
