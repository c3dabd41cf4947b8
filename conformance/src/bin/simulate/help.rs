//! The `--help` texts that describe each scenario and its results.

pub(crate) const COMMON: &str = "\
Every run reports scenario, nodes, seed, runs, loss, interval_s, fanout, mode and eager, then the \
results of its scenario, then:
  violations  invariant violations; any makes the exit code 1
  trace       hashes of all datagrams and of all events; equal for identical runs

Times are virtual seconds. Bytes are UDP payload, counted at the sender even if lost. null means \
that the condition was never reached. wrong_down counts false positives: MemberDown events about a \
member that is running and can exchange datagrams directly with the reporting node.

Exit codes: 0 success, 1 an invariant was violated or a cluster did not form, 2 usage error.";

pub(crate) const JOIN: &str = "\
All nodes know only the seeds. --seconds (default 300) is the time limit.

Results:
  converged_s            time from the first start until every node sees every node live
  bytes_per_node         bytes sent per node until then
  datagrams_per_node     datagrams sent per node until then
  datagrams_of_a_seed    datagrams sent by the busiest seed until then
  max_datagram           largest datagram, in bytes
  known_share            fraction of pairs that know each other at the end
  wrong_down             false positives
  heap_bytes_per_member  final heap size divided by nodes squared
  heap_peak_bytes        peak heap size of this process";

pub(crate) const NEWCOMER: &str = "\
Each node writes --state bytes of attributes in 1000-byte values. After --warm-up (default 20 \
intervals), one more node joins. --seconds (default 120) is the time limit.

Results:
  joined_s               time until the new node has joined
  complete_s             time until it has the state of all members
  state_kb               size of that state
  taken_kb, sent_kb      kilobytes that it received and sent
  max_kb_per_peer        most sent by one peer meanwhile, including idle traffic
  max_kb_per_peer_and_s  most sent by one peer in any second
  wrong_down             false positives";

pub(crate) const STEADY: &str = "\
Measures for --seconds (default 60) after --warm-up (default 20 intervals).

Results:
  bytes_per_node_per_s            idle traffic
  liveness_bytes_per_node_per_s   the part that is heartbeats, pings and pongs
  datagrams_per_node_per_s        idle datagram rate
  max_datagram                    largest datagram, including the join
  cpu_us_per_node_per_s           CPU time of the nodes alone: total CPU time scaled by
                                  their share in 10 extra seconds, timed step by step
  cpu_us_with_simulator           CPU time including the event queue and the network
  realtime_factor                 virtual seconds per second of CPU time
  heap_bytes_per_member           idle heap size divided by nodes squared
  allocated_bytes_per_node_per_s  idle allocation rate
  inputs_per_node_per_s           datagrams, timeouts and commands handled
  formed_s                        time until the cluster formed
  join_bytes_per_node             bytes sent per node until it was idle
  wrong_down                      false positives since the cluster formed";

pub(crate) const SPREAD: &str = "\
A random node writes at a random time. The next write follows one interval after all nodes have \
received it, or after --seconds (default 120).

Each node starts one round per interval, so rounds are the elapsed time divided by the interval. \
They are comparable with the bounds for synchronous gossip.

Results:
  rounds_mean, rounds_p50, rounds_p99, rounds_max
                       rounds until the last node has a write
  p50_s, p99_s, max_s  propagation latency over all writes and nodes
  within_60ms          fraction of nodes that have a write after 60 ms
  payloads_per_node    datagrams that carry the value, per node and write
  bytes_per_node       bytes above idle traffic, per node and write; inaccurate if the
                       cluster is never idle, as under heavy loss
  writes               number of writes
  unfinished           writes that did not reach every node in time";

pub(crate) const QUERY: &str = "\
A random node queries all others at a random time, with a timeout of --seconds (default 2). Targets \
answer immediately. The next query starts when the previous one is done.

Results:
  answered                 fraction of targets that answered
  p50_s, p99_s, max_s      answer latency
  within_60ms, within_1s   fraction of targets that had answered by then
  done_mean_s, done_max_s  time until a query is done
  received_per_answer, sent_per_answer
                           all bytes that the requester received and sent, per answer
  queries                  number of queries";

pub(crate) const LOAD: &str = "\
For --seconds (default 30), random nodes write to one of --keys keys at a total of --rate writes per \
second. The cluster then has 30 s to converge.

Results:
  late_p50_s, late_p99_s, late_max_s  time until every node has a write or a later one
  never                               writes still missing 30 s after the last write
  writes, refused                     writes attempted, and rejected by their node
  bytes_per_written_byte_and_node     bytes above idle traffic, per value byte and node
  datagrams_per_node_per_s            datagram rate during the writes
  cpu_us_per_node_and_write           CPU time, including idle work
  max_queue_bytes                     most bytes that a node sent for one input
  max_siblings                        most values of one key at the end
  wrong_down                          false positives";

pub(crate) const PUBLISHING: &str = "\
For --seconds (default 20), every node rewrites one key of its member state with 100 bytes once a \
second. The writes of eight nodes are timed at all others.

Results:
  packets_per_s, bytes_per_s  sent per node, with IPv4 and UDP headers
  cpu_us_per_s                CPU time per node, including the simulator's
  lag_mean_ms, lag_p99_ms     time until a node reads a write or a later one
  never                       reads still missing 5 s after the last write
  wrong_down                  false positives";

pub(crate) const FETCH: &str = "\
All nodes but one hold a map of --keys keys. The last node then starts, limited to --link bytes per \
second from each peer if given. --seconds (default 600) is the time limit.

Results:
  fetch_s            time until the new node has all keys
  link_share         value throughput as a fraction of the link bandwidth
  lost_share         fraction of sent bytes that were lost
  sent_per_map_byte  bytes sent by all nodes per byte of values
  suspicions         suspicions raised by any node meanwhile
  wrong_down         false positives
  refused            writes rejected by their node
  others_have        1 if all other nodes had the map beforehand";

pub(crate) const LIFECYCLE: &str = "\
All nodes start within a second. After the warm-up, one crashes. Then --replace nodes leave in turn, \
each replaced at once by a node with a new name. The three seeds keep running. --seconds (default \
120) limits each wait for equal tables.

Results:
  converged_s                   time until all nodes know each other
  agreed_s                      time until all are up and have equal tables
  join_bytes_per_node           bytes sent until then
  join_cpu_us_per_member        real CPU time until then, divided by nodes squared
  detect_p50_s, detect_last_s   time until half, and all, have marked the crashed node down
  replaced                      nodes that were replaced
  replace_agreed_s              time from the last replacement until the tables are equal
  replace_bytes_per_node_per_s  traffic from the first replacement until then
  replace_downs                 times that any node was marked down in that period
  idle_us_per_s                 with --state-keys, real time in an idle node without state
  state_idle_us_per_s           the same once all nodes have published their state
  down_idle_us_per_s            the same after the crash
  wrong_down                    times that a running node was marked down, in any phase
  heap_bytes_per_member         heap size after the warm-up, divided by nodes squared
  heap_peak_bytes               peak heap size of the process
  cpu_s                         real CPU time of the run
  core_share                    share of real time spent in nodes, not in the simulator";

pub(crate) const AGEING: &str = "\
Every node is replaced once a day, and a tenth of them are killed. Half keep their name and store. \
Each process writes plain keys, set elements, TTL keys, counters and member state, and the amount of \
live data stays the same. A day has 150 intervals and three more per node; retention times are scaled \
to it. Wrong contents or totals are violations. At least three nodes run.

Results, for a new cluster, the middle day and the last day:
  heap_bytes, map_bytes, store_bytes  size per node
  logs, pruned_origins                map writers in the version vector, and remembered beyond it
  member_records, listed_members      members with and without those that were removed
  idle_bytes, idle_cpu_us             traffic and real CPU time of the cluster per idle interval
  put_*, add_*, wait_*                the same per put, counter increment, and put with a replication wait
  replace_*                           the same per replaced node
  sync_bytes, sync_ms                 traffic of a node without a store until it is ready, and that time

Other results:
  processes   processes started
  wrong_down  times that a running node was marked down
  cpu_s       real CPU time of the run";

pub(crate) const BACKLOG: &str = "\
The first node holds --keys random values that all others lack. --seconds (default 300) is the time \
limit.

Results:
  copy_s                     T, the time that the values take to leave the holder once
  all_s                      time until every node has them
  first_t, all_t             time until the first and the last node has them, in units of T
  copies_holder, copies_max  bytes sent per byte of values, by the holder and by the busiest node,
                             including those that its link drops
  wrong_down                 times that a running node was marked down
  refused                    writes rejected by the holder";

pub(crate) const LARGE_VALUE: &str = "\
--writers nodes take turns to write --values large values, while the others write small ones. Every \
node sends at most --link bytes per second. --seconds (default 60) is the time limit.

Results:
  large_p50_s, large_max_s  time until every running node has a large value
  never                     writes that some node lacks at the time limit
  sent_mean, sent_max       bytes that a node sent above its usual traffic, per byte of large values
  small_p99_s, usual_p99_s  time until a node has a small write of another: meanwhile, and before
  follow_max_s              time until every node has the small write that follows a large one
  wants_per_node            version ranges requested meanwhile
  suspicions, wrong_down    suspicions and false positives about running nodes
  refused                   writes rejected by their node";

pub(crate) const CRASH: &str = "\
Nodes crash after --warm-up (default 70 intervals). --seconds (default 120) is the time limit.

Results:
  killed                      number of crashed nodes
  detect_first_s              time until the first survivor marks one down
  detect_p50_s, detect_p99_s  detection time over all pairs of survivor and crashed node
  detect_last_s               time until every survivor has marked all of them down
  detected_share              fraction of those pairs that were detected
  wrong_down                  false positives";

pub(crate) const LOSS: &str = "\
The cluster forms without loss, suffers --loss (default 0.3) for --seconds (default 120), and \
recovers. --loss 1 is a stall of the whole network, or of the --sick nodes.

Results:
  wrong_down                false positives, including those after the loss
  wrong_down_per_node_hour  false positive rate during the loss
  wrong_down_about_others   false positives about nodes outside --sick
  down_among_healthy        down events of nodes outside --sick about each other
  down_by_sick              down events of the --sick nodes about the others
  live_share_at_end         fraction of pairs that see each other live when the loss ends
  all_up_after_s            time after the loss until all nodes stay live for 15 intervals";

pub(crate) const PARTITION: &str = "\
The cluster is partitioned for --seconds (default 60). One node on each side writes meanwhile.

Results:
  smaller_side            nodes on the randomly chosen side
  settled_s               time until each side marks exactly the other side down
  heal_s                  time after healing until every node sees every node live
  bytes_per_node          bytes sent per node during heal_s
  datagrams_per_node      datagrams sent per node during heal_s
  bytes_per_node_in_10s   bytes sent per node in the 10 s after healing
  keys_everywhere_s       time after healing until all nodes have both writes
  wrong_down_during       false positives within a side during the partition
  wrong_down_after_heal   false positives after healing
  live_share_before_heal  fraction of pairs that see each other live before healing
  live_share_at_end       the same fraction at the end

settled_s and heal_s end when their condition starts to hold for 15 consecutive intervals.";

pub(crate) const RESTART: &str = "\
--seconds (default 120) is the time limit.

Results:
  away_s         downtime of the process
  seen_first_s, seen_p50_s, seen_p99_s, seen_last_s
                 time from the restart until a node reports the new incarnation
  sees_all_s     time until the restarted node sees every node live
  old_after_new  reports of the old incarnation by nodes that had seen the new one
  wrong_down     false positives about the new incarnation or other nodes";

pub(crate) const PAUSE: &str = "\
For --seconds (default 120), each of --count nodes independently pauses for --pause every --every.

Results:
  disturbed                       number of paused nodes
  down_about_disturbed            times they were marked down
  down_about_others               times other nodes were marked down
  down_about_others_by_disturbed  the part reported by paused nodes
  wrong_down                      false positives about nodes that were running
  all_up_after_s                  time after the last pause until all nodes are live";

pub(crate) const SLOW: &str = "\
For --seconds (default 120), --count nodes handle every datagram and timer --lag late.

Results:
  disturbed                       number of slow nodes
  down_about_disturbed            times they were marked down
  down_about_others               times other nodes were marked down
  down_about_others_by_disturbed  the part reported by slow nodes
  wrong_down                      false positives, including those about slow nodes
  all_up_after_s                  time after the slowdown until all nodes are live";

pub(crate) const SOAK: &str = "\
Each seed picks a cluster of 5 to --nodes nodes and runs it for --seconds (default 3600) in phases \
of 10 to 120 s. Each phase has up to --loss (default 0.3) packet loss and up to --late extra delay, \
on all links or those of some nodes. Up to half of the processes pause once per phase, for up to \
--pause. No node crashes or is partitioned, so every down verdict is a false positive.

Results:
  drawn_nodes       cluster size
  spells            number of phases
  node_hours        nodes times hours
  wrong_down        false positives
  wrong_down_about  number of distinct nodes wrongly marked down
  first_wrong       time, reporter and subject of the first false positive";

pub(crate) const CHURN: &str = "\
For --seconds (default 300), a node departs every --every on average. Half of them crash and half \
leave gracefully. Each restarts after up to --away.

Results:
  crashes, leaves           number of departures of each kind
  wrong_down                false positives
  wrong_down_per_node_hour  false positive rate during the churn
  bytes_per_node_per_s      traffic during the churn
  max_datagram              largest datagram, in bytes
  all_up_after_s            time after the last restart until all nodes are live
  differences               final differences between views, and from the true state";

pub(crate) const BROADCASTS: &str = "\
The senders broadcast for --seconds (default 30), and the cluster then runs for ten more intervals. \
Use a low --rate to measure single broadcasts.

Results:
  offered, accepted                broadcasts attempted, and the share that was accepted
  delivered                        share of the expected deliveries that happened
  all_p50_s, all_p99_s, all_max_s  time until a broadcast had reached all nodes
  bytes_per_delivery               all traffic, per broadcast and receiver
  retained_bytes                   the most that a node retained when sending ended
  wrong_down                       false positives";

pub(crate) const COORDINATES: &str = "\
All nodes have coordinates and run for --seconds (default 600); the last third counts as steady \
state. Beyond --delay, each host has an access link of 0.05 to 0.4 ms, datacenters are 15, 40 or \
50 ms apart with up to 10 % of jitter, and 1 % of all datagrams take 2 to 200 ms longer. Errors are \
relative to the true median RTT, over all pairs of nodes.

Results:
  error_p50, error_p90             final error of the estimates
  error_within_p50, error_across_p50
                                   the same within a datacenter, and across datacenters
  converged_s                      time from which both of these stay at or below 0.15
  publications_per_node            coordinates that a node published
  steady_publications              coordinates that all nodes published in steady state
  startup_extra_bytes_per_node     additional traffic before steady state
  extra_bytes_per_node_per_s       additional traffic in steady state
  bytes_per_node_per_s_without     idle traffic without coordinates
  wrong_down                       false positives";

pub(crate) const DATACENTERS: &str = "\
Nodes are assigned round-robin to --datacenters (default 2). The cluster is measured idle for \
--seconds (default 60), then with --writes. Next, an ordinary node of the second datacenter crashes, \
then all of its bridges at once. Finally the first datacenter is partitioned for --seconds. \
Cross-datacenter traffic is compared with a baseline: the traffic between the same nodes when all \
are configured as one datacenter.

Results:
  formed_s                         time until the cluster formed
  crossing_bytes_per_s             total idle cross-datacenter traffic
  crossing_bytes_per_s_in_one      its baseline
  rest_ratio                       baseline divided by idle traffic
  crossing_bytes_per_write         cross-datacenter bytes per write, above idle traffic
  crossing_bytes_per_write_in_one  its baseline
  write_ratio                      baseline divided by bytes per write
  here_p99_s, here_max_s           propagation latency in the writer's datacenter
  abroad_p50_s, abroad_p99_s, abroad_max_s
                                   propagation latency to other datacenters
  unfinished                       writes that did not reach every node in time
  crash_seen_here_s, crash_seen_abroad_s
                                   time until all local or remote nodes detect the crash
  bridges_seen_here_s, bridges_seen_abroad_s
                                   the same for the crash of all bridges
  wrong_down_before_cut            false positives before the partition
  cut_settled_s                    time until each side marks exactly the other side down
  live_share_while_cut             fraction of pairs that see each other live then
  wrong_down_while_cut             false positives within a side
  heal_s                           time after healing until all nodes are live
  wrong_down_after_heal            false positives after that
  live_share_at_end                fraction of pairs that see each other live at the end

cut_settled_s and heal_s end when their condition starts to hold for 15 consecutive intervals.";

pub(crate) const LINKS: &str = "\
Some links of an idle cluster, chosen by the seed, go down permanently. After 300 intervals, all \
views are observed for --seconds (default 300).

Results:
  changes_before     view changes in the first 300 intervals
  changes            view changes after that; should be 0
  views_that_change  pairs of observer and member with such a change
  about              distinct members that those changes concern
  last_change_s      time from the link failure to the last change
  live_share_at_end  fraction of pairs that see each other live at the end";

pub(crate) const HISTORIES: &str = "\
After --warm-up (default 20 intervals), each run plays 1 to 6 random actions up to 30 s apart: mass \
crashes, waves of crashes, restarts, and partitions of 5 to 60 s. After a quiet period of 5 to \
130 s, one more node crashes, leaving at least two others (one in a cluster of three). --seconds \
(default 60) is the time limit for detecting it.

Results per run:
  acts, history              number and description of the actions
  quiet_s                    length of the quiet period
  living                     nodes running before the last crash
  victim                     the node that crashes
  watchers                   nodes that see it up and have run for at least 5 intervals
  flaps                      times it had flapped in a watcher's view
  told_first_s, told_last_s  time until the first and the last watcher mark it down
  never                      watchers that did not mark it down in time
  wrong_down                 false positives
  wrong_after_mend_s         longest time from healing to a false positive, caused by
                             votes that were in flight when a partition healed

Detection after more than 6 intervals is a violation. The limit is 12 intervals for a member that \
has flapped twice, and 24 for one that has flapped more often.

Results over all runs (with --json, on a final line):
  median_s, p99_s, greatest_s  distribution of told_last_s
  greatest_seed                seed of the maximum
  greatest_with_one_flap_s     maximum over runs whose victim flapped at most once
  runs_untold, seeds_untold    runs in which a watcher missed the time limit";

pub(crate) const SWARM: &str = "\
Each seed generates a trial: a cluster of 2 to 36 nodes, its configuration and its episodes. Those are \
network, process and clock faults, writes and deletes, departures and returns, and malformed datagrams. \
All faults end, and the cluster gets time to converge. Invariants are checked throughout and at the end. \
In some trials only the gateways of the sites reach each other, and that firewall never heals.

Each seed also generates an operator procedure, such as a rolling restart, for a second, small cluster \
on slow links. --procedures runs only those.

With --fleet, a seed generates an orchestrator instead. It kills pods for good, starts others under \
fresh names, and scales to one and to zero. Every pod must become ready and writable by itself.

With --steady, a seed generates small writes that never pause, at up to 30 % loss or on a link that is \
slower than the writes. Every replica must read a new write at least every 25 s.

--sweep runs a new range of seeds for a given time. Its summary gives the exact range, and groups the \
failed seeds by invariant. It does not shrink failures: run a failed seed again for that.

Safety and promised liveness must hold for every seed. For a deadline that no guarantee states, the \
summary gives the time taken as a ratio to it. A seed fails at a ratio of 5. A range of seeds fails if \
its p95 exceeds 1 or its p99 exceeds 2, allowing for the sampling error.

A failure prints its seed, a shrunk trial that still fails and the end of the trace. It saves that \
trial as a file, which --replay runs.

Results per seed, with --json:
  scenario, seed, nodes, loss, interval_s, runs
  episodes    number of episodes in the trial
  virtual_s   simulated duration
  rest_s      recovery time after the last fault
  steps       inputs handled by the nodes
  violations  number of invariant violations
  trace       hashes of all datagrams and of all events
  procedure   the kind of procedure
  standstill_s  with --steady, the longest time for which a replica read nothing new
  procedure_trace  the same hashes for the procedure; with --procedures, see `trace`
  procedure_violations  violations in the procedure; with --procedures, see `violations`";

pub(crate) const VOLUME: &str = "\
Three nodes run each workload at 10,000 operations a second. The network loses 1% of the datagrams, \
duplicates 1% and delays 2% by up to 30 ms. About twice a minute, a node crashes, is replaced or is \
partitioned, or one link is cut. Every result is compared with the guarantees, and no operation may \
fail between the faults, except the calls to a topic that the workload overloads.

Each workload prints the command that replays it, what it counted, and a line that starts with \
FAILED for each rule that was broken. The exit code is then 1.";

pub(crate) const BOOK: &str = "\
phi.svg is drawn from the trace phi.csv in the same directory. The other figures are simulated, \
which takes over ten minutes in a release build. The two tables go to standard output.";
