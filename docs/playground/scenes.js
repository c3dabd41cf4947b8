"use strict";
// What happens in each scene, and what must hold in the end. Times are milliseconds after the cluster has formed, which it
// does for `forms`.

const COLOURS = ["nothing", "blue", "orange", "green", "pink", "sky blue"];
const all = (cluster, is) => cluster.hosts.every(is);

const SCENES = [
  {
    name: "How news spreads", nodes: 24, ways: [0, 1, 2, 3], seed: 1, speed: 0.5, chosen: 0,
    text: "Four clusters get the same news at the same time, and each passes it on in its own way. " +
      "Watch the lines in colour: they carry the news. By eager push, all know it within a fifth of a second. " +
      "The other three ways need rounds, of a second each.",
    steps: [
      [500, "Node 1 writes “blue”.", cluster => cluster.write(0, 1)],
    ],
    ends: 8000,
    holds: cluster => all(cluster, host => host.value === 1),
    outcome: clusters => `All know. It took ${clusters.map(cluster =>
      `${(cluster.latest.took / INTERVAL).toFixed(1)} rounds by ${WAYS[cluster.way]}`).join(", ")}.`,
  },
  {
    // A neighbour needs some heartbeats to know how regular they are.
    name: "Phi", nodes: 24, ways: [3], seed: 1, speed: 1, chosen: 5, forms: 25000,
    text: "Eight neighbours listen to the heartbeats of node 6. Phi says how improbable its silence is. " +
      "Watch the curves: a short silence is forgiven. A long one takes phi over 6, where the neighbours ping, " +
      "and then to 8, where they vote.",
    steps: [
      [500, "Node 6 stands still for two seconds.", cluster => cluster.calls.pause(5)],
      [2700, "Node 6 goes on, and phi falls to 0.", cluster => cluster.calls.start(5)],
      [7000, "Node 6 is killed.", cluster => cluster.calls.kill(5)],
    ],
    ends: 15000,
    holds: cluster => all(cluster, (host, at) => host.down === (at === 5 ? 23 : 0)),
    outcome: () => "The neighbours have voted, and all 23 others hold node 6 down.",
  },
  {
    name: "A split, and its healing", nodes: 24, ways: [3], seed: 1, speed: 2, chosen: 3,
    text: "The network breaks in two, and no datagram crosses. Each half holds the other one down, goes on by itself, " +
      "and writes something else. " +
      "Watch what becomes of the two colours when the halves meet again: the later write wins, everywhere.",
    steps: [
      [500, "The network is split.", cluster => cluster.split(0, 12)],
      [7000, "Node 4 writes “blue” on one side.", cluster => cluster.write(3, 1)],
      [8000, "Node 16 writes “orange” on the other side.", cluster => cluster.write(15, 2)],
      [11000, "The network is whole again. Soon the halves look for each other.", cluster => cluster.split()],
    ],
    ends: 24000,
    holds: cluster => all(cluster, host => host.value === 2 && host.down === 0),
    outcome: () => "All 24 nodes are up for each other again, and all have “orange”.",
  },
  {
    name: "A delete that stays deleted", nodes: 24, ways: [3], seed: 1, speed: 2, chosen: 20,
    text: "Three nodes are cut off while the others delete a value, so the three still have it. " +
      "Watch them when they return: the old value does not spread again. The delete is news, too, and it is newer.",
    steps: [
      [500, "Node 1 writes “blue”.", cluster => cluster.write(0, 1)],
      [2000, "Nodes 20 to 22 are cut off.", cluster => cluster.split(19, 3)],
      [4000, "Node 9 deletes what node 1 has written.", cluster => cluster.write(8, 0)],
      [11000, "Nodes 20 to 22 can be reached again. Soon the others look for them.", cluster => cluster.split()],
    ],
    ends: 24000,
    holds: cluster => all(cluster, host => host.value === 0 && host.down === 0),
    outcome: () => "Nobody has “blue” any more.",
  },
  {
    name: "One sick node", nodes: 24, ways: [3], seed: 1, speed: 1, chosen: 5,
    text: "Node 6 goes deaf: what it sends arrives, but it hears nothing. So it holds all others down, and votes " +
      "against its neighbours. Watch the arcs around the others: each is held down by one node only, the sick one. " +
      "It takes a majority of eight neighbours to take a node down.",
    steps: [
      [500, "Node 6 hears nothing any more.", cluster => cluster.deafen(5)],
    ],
    ends: 16000,
    holds: cluster => all(cluster, (host, at) => at === 5 ? host.down === 23 : host.down <= 1),
    outcome: () => "The others have found out who is sick: they hold node 6 down, and nobody else.",
  },
];
