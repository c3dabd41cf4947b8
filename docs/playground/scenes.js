"use strict";
// The steps and expected outcome of each scene. Times are milliseconds after the warm-up, whose
// length is `forms`. A step returns whether it took place. `named` lists the nodes that the steps
// mention, which show their number even in a small ring.

const COLOURS = ["nothing", "blue", "orange", "green", "pink", "sky blue"];
const all = (cluster, is) => cluster.hosts.every(is);

const SCENES = [
  {
    name: "How a write spreads", nodes: 24, ways: [0, 1, 2, 3], seed: 1, speed: 0.5, chosen: 0, named: [0],
    text: "Four clusters receive the same write, each in a different dissemination mode. Coloured lines carry the update. " +
      "Eager push reaches every node within a fifth of a second. The other modes need several one-second rounds.",
    steps: [
      [500, "Node 1 writes “blue”.", cluster => cluster.write(0, 1)],
    ],
    ends: 8000,
    holds: cluster => all(cluster, host => host.value === 1),
    outcome: clusters => `Every node has the write. It took ${clusters.map(cluster =>
      `${(cluster.latest.took / INTERVAL).toFixed(1)} rounds by ${WAYS[cluster.way]}`).join(", ")}.`,
  },
  {
    // A neighbour needs some heartbeats to know how regular they are.
    name: "Phi", nodes: 24, ways: [3], seed: 1, speed: 1, chosen: 5, named: [5], forms: 40000,
    text: "Eight neighbours monitor the heartbeats of node 6. Phi measures how improbable its silence is. " +
      "It stays at 0 for the first 3.5 seconds. At phi 6 the neighbours ping the node, and at phi 8 they vote against it.",
    steps: [
      [500, "Node 6 pauses for four seconds, and phi begins to rise.", cluster => cluster.setProcess(5, PAUSED)],
      [4600, "Node 6 resumes, and phi falls to 0.", cluster => cluster.setProcess(5, RUNNING)],
      [8000, "Node 6 is killed.", cluster => cluster.setProcess(5, OFF)],
    ],
    ends: 19000,
    holds: cluster => all(cluster, (host, at) => host.down === (at === 5 ? 23 : 0)),
    outcome: () => "The neighbours have voted, and all 23 other nodes have marked node 6 down.",
  },
  {
    name: "A partition heals", nodes: 24, ways: [3], seed: 1, speed: 2, chosen: 3, named: [3, 15],
    text: "The network is partitioned. Each half marks the other down and writes a different value. " +
      "When the partition heals, the later write wins everywhere.",
    steps: [
      [500, "The network is partitioned.", cluster => cluster.split(0, 12)],
      [7000, "Node 4 writes “blue” on one side.", cluster => cluster.write(3, 1)],
      [8000, "Node 16 writes “orange” on the other side.", cluster => cluster.write(15, 2)],
      [11000, "The partition ends. The halves will soon probe each other.", cluster => cluster.split()],
    ],
    ends: 24000,
    holds: cluster => all(cluster, host => host.process === RUNNING && host.value === 2 && host.down === 0),
    outcome: () => "All 24 nodes are up again, and all have “orange”.",
  },
  {
    name: "A delete that stays deleted", nodes: 24, ways: [3], seed: 1, speed: 2, chosen: 20, named: [0, 8, 19, 20, 21],
    text: "Three nodes are cut off while the others delete a value. When they return, the old value does not spread, " +
      "because the tombstone replaces it.",
    steps: [
      [500, "Node 1 writes “blue”.", cluster => cluster.write(0, 1)],
      [2000, "Nodes 20 to 22 are cut off.", cluster => cluster.split(19, 3)],
      [4000, "Node 9 deletes what node 1 has written.", cluster => cluster.write(8, 0)],
      [11000, "Nodes 20 to 22 are reachable again. The others will soon probe them.", cluster => cluster.split()],
    ],
    ends: 24000,
    holds: cluster => all(cluster, host => host.value === 0 && host.down === 0),
    outcome: () => "No node has “blue”.",
  },
  {
    name: "One faulty node", nodes: 24, ways: [3], seed: 1, speed: 1, chosen: 5, named: [5],
    text: "Node 6 can send but not receive, so it marks all other nodes down and votes against its neighbours. " +
      "Only node 6 holds that view: marking a node down takes a majority of its eight neighbours.",
    steps: [
      [500, "Node 6 stops receiving.", cluster => cluster.deafen(5)],
    ],
    ends: 16000,
    holds: cluster => all(cluster, (host, at) => at === 5 ? host.down === 23 : host.down <= 1),
    outcome: () => "The other nodes have marked only node 6 down.",
  },
];
