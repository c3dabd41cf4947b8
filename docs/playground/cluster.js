"use strict";
// A simulated cluster: an instance of the WebAssembly module. Times are milliseconds of the simulated clock.

const WAYS = ["push", "pull", "push-pull", "eager push"];
const INTERVAL = 1000;
const OFF = 0, RUNNING = 1, PAUSED = 2;
const PING = 1, PONG = 2, HEARTBEAT = 0, PROBE = 10;

const compiled = () => WebAssembly.compile(Uint8Array.from(atob(MODULE), letter => letter.charCodeAt(0)));

// Each method that changes the cluster returns whether the change took place.
class Cluster {
  constructor(module, { seed, nodes, way }) {
    this.calls = new WebAssembly.Instance(module).exports;
    this.way = way;
    this.time = 0;
    this.part = this.deaf = null;
    // Datagrams on their way, and those that have just arrived.
    this.flights = [];
    this.calls.begin(seed, nodes, way);
    // The latest write: when it was, and the time and the bytes that it took until all knew it.
    this.latest = null;
    // The value of the latest write that was not a delete.
    this.colour = 0;
    this.look();
  }

  // The rows of a table that the module answers with.
  table(name, width, ...of) {
    const place = this.calls[name](...of);
    const numbers = new Float64Array(this.calls.memory.buffer, place, this.calls.length());
    return Array.from({ length: numbers.length / width }, (_, row) => numbers.slice(row * width, (row + 1) * width));
  }

  run(until) {
    this.calls.run(until);
    this.time = until;
  }

  look() {
    this.hosts = this.table("hosts", 6).map(([process, value, suspected, down, bytes, hasLatest]) =>
      ({ process, value, suspected, down, bytes, hasLatest }));
    for (const [from, to, sent, arrives, kind, isNews] of this.table("sent", 6)) {
      const isLost = arrives < 0;
      // A lost one is drawn for as long as others take.
      const ends = isLost ? sent + 0.04 : arrives;
      this.flights.push({ from, to, kind, isNews, isLost, sent: sent * 1000, arrives: ends * 1000 });
    }
    this.bytes = this.hosts.reduce((sum, host) => sum + host.bytes, 0);
    this.running = this.hosts.filter(host => host.process !== OFF);
    const { latest } = this;
    if (!latest) return;
    // A node that has never had the value reads nothing too, although it lacks the delete.
    latest.known = this.running.filter(host => host.hasLatest && host.value === latest.value).length;
    if (latest.isKnown) return;
    latest.isKnown = latest.known === this.running.length;
    latest.took = this.time - latest.at;
    latest.bytes = this.bytes - latest.from;
  }

  // What its neighbours think of a node: their numbers, their phi, and whether they vote against it.
  opinions(about) {
    const opinions = this.table("opinions", 2, about).map(([phi, votes], neighbour) => ({ neighbour, phi, votes }));
    return opinions.filter(({ phi }) => phi >= 0);
  }

  // Moves a host's process to the state OFF, RUNNING or PAUSED.
  setProcess(host, process) {
    const before = this.hosts[host].process;
    const call = { [OFF]: "kill", [RUNNING]: "start", [PAUSED]: "pause" }[process];
    this.calls[call](host);
    this.look();
    return this.hosts[host].process !== before;
  }

  // Cuts so many nodes off from the others, from the first one on. None makes the ring whole.
  split(first = 0, count = 0) {
    if (!count && !this.part) return false;
    this.calls.split(first, count);
    this.part = count ? { first, count } : null;
    return true;
  }

  // The module blocks the input of one node at a time.
  canDeafen(host) {
    return this.deaf === null || this.deaf === host;
  }

  // Blocks the input of a node, or unblocks it with `null`.
  deafen(host) {
    if (host !== null && !this.canDeafen(host)) return false;
    this.calls.deafen(host ?? this.hosts.length);
    this.deaf = host;
    return true;
  }

  // A write is shown by its colour, so it needs one that no node has.
  isUnused(value) {
    return this.hosts.every(host => host.value !== value);
  }

  // A node that lacks the value writes no tombstone, so its delete would do nothing.
  canWrite(host, value) {
    if (this.hosts[host].process !== RUNNING) return false;
    return value ? this.isUnused(value) : this.hosts[host].value !== 0;
  }

  // A node writes a value, or deletes it with 0.
  write(host, value) {
    if (!this.canWrite(host, value)) return false;
    const from = this.bytes;
    this.calls.write(host, value);
    this.look();
    // The module does not report a refusal, so read the value back.
    if (this.hosts[host].value !== value) return false;
    this.latest = { value, at: this.time, from, isKnown: false };
    this.colour = value || this.colour;
    this.look();
    return true;
  }
}
