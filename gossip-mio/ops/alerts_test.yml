# promtool test rules alerts_test.yml

rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: two of five nodes leave, beside a smaller cluster and one without a size
    interval: 15s
    input_series:
      - { series: 'gossip_members{job="g", instance="a", status="live"}', values: "5x10 3x30 5x10" }
      - { series: 'gossip_members_expected{job="g", instance="a"}', values: "0x52" }
      - { series: 'job:cluster_size:wanted{job="g"}', values: "5x52" }
      - { series: 'gossip_members{job="small", instance="b", status="live"}', values: "2x52" }
      - { series: 'job:cluster_size:wanted{job="small"}', values: "2x52" }
      - { series: 'gossip_members{job="elastic", instance="c", status="live"}', values: "5x10 1x41" }
    alert_rule_test:
      - { eval_time: 7m, alertname: GossipMembersMissing }
      - eval_time: 8m
        alertname: GossipMembersMissing
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a sees 3 live members, fewer than expected"
              description: "On that node, gossip members shows who has left or is down, and gossip status which seeds do not answer."
      - { eval_time: 12m, alertname: GossipMembersMissing }

  - name: one of three nodes dies
    interval: 15s
    input_series:
      - { series: 'gossip_members{job="g", instance="a", status="live"}', values: "3x10 2x100" }
      - { series: 'gossip_members{job="g", instance="a", status="down"}', values: "0x10 1x100" }
      - { series: 'gossip_members_expected{job="g", instance="a"}', values: "3x110" }
      - { series: 'gossip_unreachable_nodes{job="g", instance="a"}', values: "0x10 1x100" }
    alert_rule_test:
      - { eval_time: 2m, alertname: GossipManyUnreachable }
      - { eval_time: 4m, alertname: GossipManyUnreachable }
      - eval_time: 5m
        alertname: GossipManyUnreachable
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot reach 33.33% of the members"
              description: "The network is partitioned, or many hosts failed at once."
      - { eval_time: 7m, alertname: GossipMembersMissing }
      - eval_time: 8m
        alertname: GossipMembersMissing
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a sees 2 live members, fewer than expected"
              description: "On that node, gossip members shows who has left or is down, and gossip status which seeds do not answer."
      - { eval_time: 17m, alertname: GossipMemberDown }
      - eval_time: 18m
        alertname: GossipMemberDown
        exp_alerts:
          - exp_labels: { job: g, instance: a, status: down, severity: warning }
            exp_annotations:
              summary: "a sees 1 of its members down"
              description: "gossip status lists them. Restart them, or remove those that will not return with gossip forget."

  - name: a node is partitioned and its view diverges
    interval: 15s
    input_series:
      - { series: 'gossip_isolated{job="g", instance="a"}', values: "0x3 1x40" }
      - { series: 'gossip_isolated{job="g", instance="b"}', values: "0x43" }
      - { series: 'gossip_standing{job="g", instance="a", standing="up"}', values: "1x43" }
      - { series: 'gossip_table_hash{job="g", instance="a"}', values: "281474976710655x3 281474976710654x40" }
      - { series: 'gossip_table_hash{job="g", instance="b"}', values: "281474976710655x43" }
      - { series: 'gossip_table_hash{job="another", instance="c"}', values: "7x43" }
      - { series: 'gossip_map_hash{job="g", instance="a"}', values: "1x43" }
      - { series: 'gossip_map_hash{job="g", instance="b"}', values: "2x43" }
      - { series: 'gossip_map_hash{job="written", instance="a"}', values: "0+2x43" }
      - { series: 'gossip_map_hash{job="written", instance="b"}', values: "1+2x43" }
    alert_rule_test:
      - { eval_time: 1m, alertname: GossipIsolated }
      - eval_time: 2m
        alertname: GossipIsolated
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot reach any other member"
              description: "The node is probably partitioned. Check its network and firewall."
      - { eval_time: 2m, alertname: GossipViewsDiffer }
      - eval_time: 3m
        alertname: GossipViewsDiffer
        exp_alerts:
          - exp_labels: { job: g, severity: warning }
            exp_annotations:
              summary: "The nodes of g have 2 different views of the cluster"
              description: "Check connectivity with gossip reach."
      - { eval_time: 5m, alertname: GossipViewsDifferLong }
      - eval_time: 7m
        alertname: GossipViewsDifferLong
        exp_alerts:
          - exp_labels: { job: g, severity: critical }
            exp_annotations:
              summary: "The nodes of g have had 2 different views of the cluster for 5 minutes"
              description: "The cluster is partitioned, or two clusters have formed. Compare gossip members on several nodes."
      - { eval_time: 4m, alertname: GossipMapsDiffer }
      - eval_time: 7m
        alertname: GossipMapsDiffer
        exp_alerts:
          - exp_labels: { job: g, severity: critical }
            exp_annotations:
              summary: "The nodes of g have 2 different shared maps that are not converging"
              description: "Check connectivity with gossip reach, compare gossip ls on several nodes, and check that max_map matches on all of them."
      - { eval_time: 10m, alertname: GossipNotUp }

  - name: in a rolling restart, every scrape finds another hash and one member absent
    interval: 1m
    input_series:
      - { series: 'job:cluster_size:wanted{job="g"}', values: "4x9" }
      - { series: 'gossip_members_expected{job="g", instance="d"}', values: "4x7 stale 4" }
      - { series: 'gossip_table_hash{job="g", instance="a"}', values: "0 10 stale 30 40 50 60 70 80 90" }
      - { series: 'gossip_members{job="g", instance="a", status="live"}', values: "4 3 stale 1 3 3 3 3 3 3" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="a"}', values: "900 900 stale 5 5 5 5 5 5 5" }
      - { series: 'gossip_table_hash{job="g", instance="b"}', values: "1 11 21 31 stale 51 61 71 81 91" }
      - { series: 'gossip_members{job="g", instance="b", status="live"}', values: "4 3 3 3 stale 1 3 3 3 3" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="b"}', values: "900 900 900 900 stale 5 5 5 5 5" }
      - { series: 'gossip_table_hash{job="g", instance="c"}', values: "2 12 22 32 42 52 stale 72 82 92" }
      - { series: 'gossip_members{job="g", instance="c", status="live"}', values: "4 3 3 3 3 3 stale 1 3 3" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="c"}', values: "900 900 900 900 900 900 stale 5 5 5" }
      - { series: 'gossip_table_hash{job="g", instance="d"}', values: "3 13 23 33 43 53 63 73 stale 93" }
      - { series: 'gossip_members{job="g", instance="d", status="live"}', values: "4 3 3 3 3 3 3 3 stale 1" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="d"}', values: "900 900 900 900 900 900 900 900 stale 5" }
    promql_expr_test:
      - { expr: 'max_over_time(ALERTS{alertstate="firing", alertname!="GossipNoAgents"}[1h])', eval_time: 9m, exp_samples: [] }

  - name: a deploy replaces an agent every two minutes, under a new name
    interval: 1m
    input_series:
      - { series: 'job:cluster_size:wanted{job="g"}', values: "4x9" }
      - { series: 'gossip_table_hash{job="g", instance="a"}', values: "0+10x9" }
      - { series: 'gossip_members{job="g", instance="a", status="live"}', values: "4 3x8" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="a"}', values: "900x9" }
      - { series: 'gossip_members{job="g", instance="b", status="live"}', values: "3x1 stale" }
      - { series: 'gossip_members{job="g", instance="c", status="live"}', values: "3x3 stale" }
      - { series: 'gossip_members{job="g", instance="d", status="live"}', values: "3x5 stale" }
      - { series: 'gossip_table_hash{job="g", instance="e"}', values: "_x3 31+10x6" }
      - { series: 'gossip_members{job="g", instance="e", status="live"}', values: "_x3 1 3x5" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="e"}', values: "_x3 5x6" }
      - { series: 'gossip_table_hash{job="g", instance="f"}', values: "_x5 52+10x4" }
      - { series: 'gossip_members{job="g", instance="f", status="live"}', values: "_x5 1 3x3" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="f"}', values: "_x5 5x4" }
      - { series: 'gossip_table_hash{job="g", instance="g"}', values: "_x7 73+10x2" }
      - { series: 'gossip_members{job="g", instance="g", status="live"}', values: "_x7 1 3x1" }
      - { series: 'gossip_datagrams_sent_total{job="g", instance="g"}', values: "_x7 5x2" }
    promql_expr_test:
      - { expr: 'max_over_time(ALERTS{alertstate="firing", alertname!="GossipNoAgents"}[1h])', eval_time: 9m, exp_samples: [] }

  - name: attributes change constantly, in a whole cluster and in two split ones
    interval: 15s
    input_series:
      - { series: 'gossip_table_hash{job="whole", instance="a"}', values: "0+10x40" }
      - { series: 'gossip_members{job="whole", instance="a", status="live"}', values: "3x40" }
      - { series: 'gossip_table_hash{job="whole", instance="b"}', values: "1+10x40" }
      - { series: 'gossip_members{job="whole", instance="b", status="live"}', values: "3x40" }
      - { series: 'gossip_table_hash{job="whole", instance="c"}', values: "2+10x40" }
      - { series: 'gossip_members{job="whole", instance="c", status="live"}', values: "3x40" }
      - { series: 'gossip_table_hash{job="lone", instance="a"}', values: "0+10x40" }
      - { series: 'gossip_members{job="lone", instance="a", status="live"}', values: "3x3 1x36" }
      - { series: 'gossip_table_hash{job="lone", instance="b"}', values: "1+10x40" }
      - { series: 'gossip_members{job="lone", instance="b", status="live"}', values: "3x3 2x36" }
      - { series: 'gossip_table_hash{job="lone", instance="c"}', values: "2+10x40" }
      - { series: 'gossip_members{job="lone", instance="c", status="live"}', values: "3x3 2x36" }
      # One of these agents also keeps restarting.
      - { series: 'gossip_table_hash{job="halves", instance="a"}', values: "0+10x40" }
      - { series: 'gossip_members{job="halves", instance="a", status="live"}', values: "4x3 2x36" }
      - { series: 'gossip_table_hash{job="halves", instance="b"}', values: "1+10x40" }
      - { series: 'gossip_members{job="halves", instance="b", status="live"}', values: "4x3 2x36" }
      - { series: 'gossip_table_hash{job="halves", instance="c"}', values: "2+10x40" }
      - { series: 'gossip_members{job="halves", instance="c", status="live"}', values: "4x3 2x36" }
      - { series: 'gossip_members{job="halves", instance="d", status="live"}', values: "4x3 2x3 stale stale 2x3 stale stale 2x3 stale stale 2x3 stale stale 2x3 stale stale 2x3 stale stale" }
    promql_expr_test:
      - expr: count by(alertname, job) (ALERTS{alertstate="firing", alertname!="GossipNoAgents"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="GossipViewsDiffer", job="lone"}', value: 1 }
          - { labels: '{alertname="GossipViewsDiffer", job="halves"}', value: 1 }
      - expr: count by(alertname, job) (ALERTS{alertstate="firing", alertname!="GossipNoAgents"})
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="GossipViewsDiffer", job="lone"}', value: 1 }
          - { labels: '{alertname="GossipViewsDiffer", job="halves"}', value: 1 }
          - { labels: '{alertname="GossipViewsDifferLong", job="lone"}', value: 1 }
          - { labels: '{alertname="GossipViewsDifferLong", job="halves"}', value: 1 }

  - name: two views stay apart with equal member counts, while a third agent keeps restarting
    interval: 15s
    input_series:
      - { series: 'gossip_table_hash{job="g", instance="a"}', values: "1x24" }
      - { series: 'gossip_table_hash{job="g", instance="b"}', values: "2x24" }
      - { series: 'gossip_table_hash{job="g", instance="c"}', values: "3+1x24" }
    promql_expr_test:
      - expr: count by(alertname, job) (ALERTS{alertstate="firing", alertname!="GossipNoAgents"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="GossipViewsDiffer", job="g"}', value: 1 }
          - { labels: '{alertname="GossipViewsDifferLong", job="g"}', value: 1 }

  - name: restarts excuse fewer missing members than have restarted
    interval: 1m
    input_series:
      - { series: 'job:cluster_size:wanted{job="one"}', values: "5x6" }
      - { series: 'gossip_members{job="one", instance="a", status="live"}', values: "4x6" }
      - { series: 'gossip_datagrams_sent_total{job="one", instance="b"}', values: "9-1x6" }
      - { series: 'job:cluster_size:wanted{job="two"}', values: "5x6" }
      - { series: 'gossip_members{job="two", instance="a", status="live"}', values: "3x6" }
      - { series: 'gossip_datagrams_sent_total{job="two", instance="b"}', values: "9-1x6" }
      - { series: 'gossip_datagrams_sent_total{job="two", instance="c"}', values: "9-1x6" }
    promql_expr_test:
      - expr: count by(alertname, job) (ALERTS{alertstate="firing", alertname!="GossipNoAgents"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="GossipMembersMissing", job="one"}', value: 1 }
          - { labels: '{alertname="GossipMembersMissing", job="two"}', value: 1 }

  - name: member state changes constantly
    interval: 15s
    input_series:
      - { series: 'gossip_map_hash{job="g", instance="a"}', values: "0+2x43" }
      - { series: 'gossip_map_hash{job="g", instance="b"}', values: "1+2x43" }
      - { series: 'gossip_shared_keys_hash{job="g", instance="a"}', values: "1x43" }
      - { series: 'gossip_shared_keys_hash{job="g", instance="b"}', values: "2x43" }
      - { series: 'gossip_map_hash{job="equal", instance="a"}', values: "0+2x43" }
      - { series: 'gossip_map_hash{job="equal", instance="b"}', values: "1+2x43" }
      - { series: 'gossip_shared_keys_hash{job="equal", instance="a"}', values: "1x43" }
      - { series: 'gossip_shared_keys_hash{job="equal", instance="b"}', values: "1x43" }
      - { series: 'gossip_map_hash{job="written", instance="a"}', values: "0+2x43" }
      - { series: 'gossip_map_hash{job="written", instance="b"}', values: "1+2x43" }
      - { series: 'gossip_shared_keys_hash{job="written", instance="a"}', values: "0+2x43" }
      - { series: 'gossip_shared_keys_hash{job="written", instance="b"}', values: "1+2x43" }
    alert_rule_test:
      - eval_time: 7m
        alertname: GossipMapsDiffer
        exp_alerts:
          - exp_labels: { job: g, severity: critical }
            exp_annotations:
              summary: "The nodes of g have 2 different shared maps that are not converging"
              description: "Check connectivity with gossip reach, compare gossip ls on several nodes, and check that max_map matches on all of them."

  - name: one node falls behind, and another catches up
    interval: 15s
    input_series:
      - { series: 'gossip_map_lag_seconds{job="g", instance="a"}', values: "0+15x20" }
      - { series: 'gossip_map_lag_seconds{job="g", instance="b"}', values: "0+15x4 0x15" }
    alert_rule_test:
      - { eval_time: 1m, alertname: GossipMapLags }
      - eval_time: 3m
        alertname: GossipMapLags
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The shared map of a is 3m 0s behind"
              description: "Follow the transfer with gossip status. If the lag keeps growing, lower the write rate or add bandwidth. gossip doctor names a source whose uplink is full."

  - name: one of three nodes does not return after an outage, and another does not converge
    interval: 15s
    input_series:
      - { series: 'gossip_members_missing{job="g", instance="a"}', values: "2x4 1x100" }
      - { series: 'gossip_members_missing{job="g", instance="b"}', values: "2x4 0x100" }
      - { series: 'gossip_unsettled_seconds{job="g", instance="a"}', values: "0x10 5+15x90" }
      - { series: 'gossip_unsettled_seconds{job="g", instance="b"}', values: "0x10 5 20 0x90" }
    alert_rule_test:
      - { eval_time: 14m, alertname: GossipMemberNotBack }
      - eval_time: 16m
        alertname: GossipMemberNotBack
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "Members not seen since a started: 1"
              description: "They did not return after a cluster restart. gossip status lists them: start them, or remove them with gossip forget."
      - { eval_time: 4m, alertname: GossipUnsettled }
      - eval_time: 5m
        alertname: GossipUnsettled
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The member table of a has matched no peer's for 2m 20s"
              description: "Check connectivity with gossip reach, and settings and limits with gossip doctor."

  - name: a node does not find its cluster, and its clock is behind
    interval: 15s
    input_series:
      - { series: 'gossip_standing{job="g", instance="a", standing="up"}', values: "0x80" }
      - { series: 'gossip_seeds_unresolved{job="g", instance="a"}', values: "2x80" }
      - { series: 'gossip_clock_ahead_seconds{job="g", instance="a"}', values: "-12x80" }
      - { series: 'gossip_clock_ahead_seconds{job="g", instance="b"}', values: "2x80" }
    alert_rule_test:
      - eval_time: 6m
        alertname: GossipNotUp
        exp_alerts:
          - exp_labels: { job: g, instance: a, standing: up, severity: warning }
            exp_annotations:
              summary: "a has not joined its cluster"
              description: "Run gossip status on that node. It may be waiting for its seeds or for more members (--expect)."
      - { eval_time: 14m, alertname: GossipSeedUnresolved }
      - eval_time: 16m
        alertname: GossipSeedUnresolved
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot resolve 2 of its seeds"
              description: "gossip status lists them. The node keeps running, but may not find its cluster after a restart."
      - eval_time: 2m
        alertname: GossipClockWrong
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The clock of a is 12s off from its peers"
              description: "Correct the clock. Beyond max_clock_skew, nodes reject each other and a node that is ahead cannot write to the map."

  - name: a healed partition is not flapping
    interval: 1m
    input_series:
      - { series: 'gossip_flaps_total{job="g", instance="a"}', values: "0x10 2 30x60" }
      - { series: 'gossip_verdicts_total{job="g", instance="a"}', values: "0x5 30x66" }
    alert_rule_test:
      - { eval_time: 30m, alertname: GossipFlapping }
      - { eval_time: 30m, alertname: GossipFalsePositives }

  - name: members flap
    interval: 1m
    input_series:
      - { series: 'gossip_flaps_total{job="g", instance="a"}', values: "0x10 1+1x7 8x1500" }
      - { series: 'gossip_verdicts_total{job="g", instance="a"}', values: "0x10 4+4x7 32x1500" }
      - { series: 'gossip_phi_max{job="g", instance="a"}', values: "7x30 1x1500" }
      # One flap among few verdicts.
      - { series: 'gossip_flaps_total{job="small", instance="b"}', values: "0x10 1x1500" }
      - { series: 'gossip_verdicts_total{job="small", instance="b"}', values: "0x10 2x1500" }
    alert_rule_test:
      - { eval_time: 5m, alertname: GossipFlapping }
      - eval_time: 59m
        alertname: GossipFlapping
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a saw members go down and recover 8 times in an hour"
              description: "Check for packet loss and overloaded hosts."
      - { eval_time: 2h, alertname: GossipFlapping }
      - eval_time: 2h
        alertname: GossipFalsePositives
        exp_alerts:
          - exp_labels: { job: g, severity: warning }
            exp_annotations:
              summary: "25% of the members marked down in g were alive"
              description: "Failure detection is too aggressive for this network. Raise acceptable_pause."
      - eval_time: 10m
        alertname: GossipNeighbourDoubtful
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a is missing heartbeats from a neighbour: phi is 7"
              description: "Run gossip neighbours on that node to see which one."

  - name: the event loop lags
    interval: 1m
    input_series:
      - { series: 'gossip_interval_seconds{job="g", instance="a"}', values: "1x20" }
      - { series: 'gossip_loop_lag_seconds_bucket{job="g", instance="a", le="0.5"}', values: "0+90x20" }
      - { series: 'gossip_loop_lag_seconds_bucket{job="g", instance="a", le="1"}', values: "0+100x20" }
      - { series: 'gossip_loop_lag_seconds_bucket{job="g", instance="a", le="+Inf"}', values: "0+100x20" }
      # The same lag is harmless with an interval of three seconds.
      - { series: 'gossip_interval_seconds{job="g", instance="b"}', values: "3x20" }
      - { series: 'gossip_loop_lag_seconds_bucket{job="g", instance="b", le="0.5"}', values: "0+90x20" }
      - { series: 'gossip_loop_lag_seconds_bucket{job="g", instance="b", le="1"}', values: "0+100x20" }
      - { series: 'gossip_loop_lag_seconds_bucket{job="g", instance="b", le="+Inf"}', values: "0+100x20" }
    alert_rule_test:
      - { eval_time: 4m, alertname: GossipThreadLate }
      - eval_time: 15m
        alertname: GossipThreadLate
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The p99 event loop lag on a is 950ms"
              description: "The host is overloaded or intermittently suspended. Peers may mark the node down."

  - name: updates spread slowly
    interval: 15s
    input_series:
      - { series: 'gossip_convergence_seconds_bucket{job="slow", instance="a", le="10"}', values: "0+90x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="slow", instance="a", le="30"}', values: "0+100x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="slow", instance="a", le="60"}', values: "0+100x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="slow", instance="a", le="+Inf"}', values: "0+100x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="worse", instance="b", le="10"}', values: "0+90x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="worse", instance="b", le="30"}', values: "0+90x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="worse", instance="b", le="60"}', values: "0+90x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="worse", instance="b", le="+Inf"}', values: "0+100x80" }
      # One change was slow, and nothing has happened since.
      - { series: 'gossip_convergence_seconds_bucket{job="once", instance="c", le="10"}', values: "0x80" }
      - { series: 'gossip_convergence_seconds_bucket{job="once", instance="c", le="30"}', values: "0x8 1x72" }
      - { series: 'gossip_convergence_seconds_bucket{job="once", instance="c", le="+Inf"}', values: "0x8 1x72" }
      - { series: 'gossip_propagation_delay_seconds_bucket{job="slow", instance="a", kind="map", le="10"}', values: "0+90x80" }
      - { series: 'gossip_propagation_delay_seconds_bucket{job="slow", instance="a", kind="map", le="30"}', values: "0+100x80" }
      - { series: 'gossip_propagation_delay_seconds_bucket{job="slow", instance="a", kind="map", le="+Inf"}', values: "0+100x80" }
      - { series: 'gossip_propagation_delay_seconds_bucket{job="slow", instance="b", kind="map", le="10"}', values: "0+100x80" }
      - { series: 'gossip_propagation_delay_seconds_bucket{job="slow", instance="b", kind="map", le="+Inf"}', values: "0+100x80" }
    alert_rule_test:
      - { eval_time: 9m, alertname: GossipConvergesSlowly }
      - eval_time: 15m
        alertname: GossipConvergesSlowly
        exp_alerts:
          - exp_labels: { job: slow, severity: warning }
            exp_annotations:
              summary: "The p99 convergence time of slow is 28s"
              description: "Check settings with gossip doctor, and connectivity with gossip reach."
          - exp_labels: { job: worse, severity: warning }
            exp_annotations:
              summary: "The p99 convergence time of worse is 1m 0s"
              description: "Check settings with gossip doctor, and connectivity with gossip reach."
      - eval_time: 15m
        alertname: GossipConvergesVerySlowly
        exp_alerts:
          - exp_labels: { job: worse, severity: critical }
            exp_annotations:
              summary: "The p99 convergence time of worse is 1m 0s"
              description: "Some nodes can barely reach each other. Check connectivity with gossip reach."
      - eval_time: 15m
        alertname: GossipWritesSlow
        exp_alerts:
          - exp_labels: { job: slow, instance: a, kind: map, severity: warning }
            exp_annotations:
              summary: "The p99 write propagation delay to a is 28s"
              description: "The node cannot keep up with the write rate, or its clock is ahead of the writers'."

  - name: keys differ, a limit is reached, and too much is sent
    interval: 15s
    input_series:
      - { series: 'gossip_datagrams_dropped_total{job="g", instance="a", reason="key"}', values: "0+1x80" }
      - { series: 'gossip_datagrams_dropped_total{job="g", instance="a", reason="own"}', values: "0+1x80" }
      - { series: 'gossip_refused_total{job="g", instance="a", reason="members"}', values: "0+1x80" }
      - { series: 'gossip_refused_total{job="g", instance="a", reason="state"}', values: "5x80" }
      - { series: 'gossip_outbox_dropped_total{job="g", instance="a"}', values: "0+1x80" }
      - { series: 'gossip_events_lost_total{job="g", instance="a"}', values: "0x80" }
      - { series: 'gossip_kernel_receive_drops_total{job="g", instance="a"}', values: "0+1x80" }
      - { series: 'gossip_kernel_receive_drops_total{job="g", instance="b"}', values: "0x10 900x70" }
      - { series: 'gossip_fallback_peers{job="g", instance="a"}', values: "2x80" }
      - { series: 'gossip_fallback_peers{job="g", instance="b"}', values: "1x20 0x60" }
      - { series: 'gossip_attributes_max_bytes{job="g", instance="a"}', values: "9216x80" }
      - { series: 'gossip_attributes_limit_bytes{job="g", instance="a"}', values: "10240x80" }
      - { series: 'gossip_map_bytes{job="g", instance="a"}', values: "85x20" }
      - { series: 'gossip_map_limit_bytes{job="g", instance="a"}', values: "100x20" }
      - { series: 'gossip_sent_bytes_total{job="g", instance="a", plane="liveness"}', values: "0+15000000x80" }
      - { series: 'gossip_sent_bytes_total{job="g", instance="a", plane="state"}', values: "0+15000000x80" }
    alert_rule_test:
      - eval_time: 10m
        alertname: GossipDatagramsRefused
        exp_alerts:
          - exp_labels: { job: g, instance: a, reason: key, severity: warning }
            exp_annotations:
              summary: "a is dropping datagrams: key"
              description: "Compare --cluster and the key files of all nodes. If they match, another program is sending to that port."
      - eval_time: 10m
        alertname: GossipLimitReached
        exp_alerts:
          - exp_labels: { job: g, instance: a, reason: members, severity: warning }
            exp_annotations:
              summary: "a is rejecting updates: members"
              description: "state: attributes, member state or the map exceed their limit. members: the member table is full. skew: a clock is ahead."
      - eval_time: 10m
        alertname: GossipOverloaded
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a is dropping messages or events"
              description: "The node cannot keep up with the write rate, or the agent's output is not being read."
      - eval_time: 15m
        alertname: GossipKernelDrops
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The UDP receive buffer of a keeps overflowing"
              description: "Run gossip doctor there. Raise net.core.rmem_max or receive_buffer, or give the agent more CPU."
      - eval_time: 16m
        alertname: GossipTcpFallback
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a reaches 2 of its peers only over TCP"
              description: "Allow UDP to the peers in gossip status, or use --transport tcp on all nodes."
      - eval_time: 10m
        alertname: GossipStateNearLimit
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "A member's attributes are at 90% of max_state"
              description: "Delete attributes, or store large values elsewhere and gossip references to them."
      - eval_time: 10m
        alertname: GossipMapNearLimit
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The shared map is at 85% of max_map"
              description: "Delete keys, give them a TTL, or raise max_map on all nodes."
      - eval_time: 15m
        alertname: GossipTraffic
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a is sending 2MB/s"
              description: "Write map keys and attributes less often, or adjust this threshold to the link."

  - name: one certificate is about to expire, one is not, and one node has no TLS
    interval: 15s
    input_series:
      - { series: 'gossip_tls_certificate_expiry_timestamp_seconds{job="g", instance="a"}', values: "86400x50" }
      - { series: 'gossip_tls_certificate_expiry_timestamp_seconds{job="g", instance="b"}', values: "864000x50" }
      - { series: 'gossip_tls_certificate_expiry_timestamp_seconds{job="g", instance="c"}', values: "0x50" }
    alert_rule_test:
      - eval_time: 10m
        alertname: GossipCertificateExpiring
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The TLS certificate of a expires within seven days"
              description: "Renew it. If the files are already new, gossip status shows why they are not loaded."

  - name: an agent stays unready, its store fails and its member state fills up
    interval: 1m
    input_series:
      - { series: 'gossip_ready{job="g", instance="a"}', values: "0x10" }
      - { series: 'gossip_ready{job="g", instance="starting"}', values: "0x2 1x8" }
      - { series: 'gossip_store_failing{job="g", instance="a"}', values: "0x2 1x8" }
      - { series: 'gossip_own_member_state_bytes{job="g", instance="a"}', values: "90x10" }
      - { series: 'gossip_own_member_state_limit_bytes{job="g", instance="a"}', values: "100x10" }
    alert_rule_test:
      - { eval_time: 2m, alertname: GossipStoreFailing }
      - { eval_time: 6m, alertname: GossipNoAgents }
      - eval_time: 6m
        alertname: GossipNotReady
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a is not ready"
              description: "Its map may be incomplete. Run gossip status on that node to see what it waits for."
      - eval_time: 6m
        alertname: GossipStoreFailing
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot write its store"
              description: "Writes get 503 and are not durable. gossip status shows the cause, such as a full disk."
      - eval_time: 6m
        alertname: GossipMemberStateNearLimit
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "The member state of a is at 90% of max_member_state"
              description: "Delete keys with gossip state delete, give them a TTL, or raise max_member_state."

  - name: all agents of one cluster die
    interval: 1m
    input_series:
      - { series: 'gossip_ready{job="g", instance="a"}', values: "1 1 stale" }
      - { series: 'up{job="g", instance="a"}', values: "1 1 0x10" }
      - { series: 'gossip_ready{job="another", instance="b"}', values: "1x12" }
      - { series: 'up{job="database", instance="c"}', values: "0x12" }
    alert_rule_test:
      - { eval_time: 3m, alertname: GossipNoAgents }
      - eval_time: 8m
        alertname: GossipNoAgents
        exp_alerts:
          - exp_labels: { job: g, severity: critical }
            exp_annotations:
              summary: "No agent of g reports metrics"
              description: "All agents are down, or Prometheus cannot scrape them. No other rule can report on the cluster."
      - eval_time: 8m
        alertname: GossipScrapeFailing
        exp_alerts:
          - exp_labels: { job: g, instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot be scraped"
              description: "Check that the agent is running, and that Prometheus has its --http address and token."

  - name: no agent was ever scraped
    interval: 1m
    input_series:
      - { series: 'up{job="g", instance="a"}', values: "0x5" }
    alert_rule_test:
      - eval_time: 3m
        alertname: GossipNoAgents
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "No agent reports metrics"
              description: "All agents are down, or Prometheus cannot scrape them. No other rule can report on the cluster."

  - name: health conditions fire and end
    interval: 1m
    input_series:
      - { series: 'gossip_condition{job="g", instance="a", condition="store_stalled"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="handlers"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="cut_off"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="outdated_member"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="map_overflow"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="address"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="address_lost"}', values: "1x31 0x2" }
      - { series: 'gossip_condition{job="g", instance="a", condition="settings"}', values: "1x31 0x2" }
    alert_rule_test:
      - eval_time: 1m
        alertname: GossipStoreStalled
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: store_stalled, severity: critical }
            exp_annotations:
              summary: "The disk of a does not complete writes"
              description: "Writes get 503. Check the disk and its load."
      - { eval_time: 33m, alertname: GossipStoreStalled }
      - eval_time: 5m
        alertname: GossipHandlerFailing
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: handlers, severity: warning }
            exp_annotations:
              summary: "A handler of a is failing"
              description: "Its files or services may be stale. gossip status names the rule, and the log has its output."
      - { eval_time: 33m, alertname: GossipHandlerFailing }
      - eval_time: 5m
        alertname: GossipMapOverflow
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: map_overflow, severity: critical }
            exp_annotations:
              summary: "The keys of other members do not fit the map of a"
              description: "Delete keys, or raise max_map on all nodes."
      - { eval_time: 33m, alertname: GossipMapOverflow }
      - eval_time: 5m
        alertname: GossipAddressUnreachable
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: address, severity: warning }
            exp_annotations:
              summary: "Peers cannot reach the advertised address of a"
              description: "Correct --advertise, or forward its port."
      - { eval_time: 33m, alertname: GossipAddressUnreachable }
      - eval_time: 2m
        alertname: GossipAddressLost
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: address_lost, severity: critical }
            exp_annotations:
              summary: "The host of a has lost the advertised address"
              description: "Restore the address. To use another one, correct --advertise if it is set, then restart the agent."
      - { eval_time: 33m, alertname: GossipAddressLost }
      - eval_time: 30m
        alertname: GossipSettingsDiffer
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: settings, severity: warning }
            exp_annotations:
              summary: "The settings of a differ from those of other members"
              description: "gossip doctor names them. Use the same values on all nodes."
      - { eval_time: 33m, alertname: GossipSettingsDiffer }
      - eval_time: 2m
        alertname: GossipCutOff
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: cut_off, severity: critical }
            exp_annotations:
              summary: "a keeps old state because it may be cut off"
              description: "Its mirrors are not updated, or a pool keeps members that are down. Check the network, or run gossip mark-synced if the other members are gone."
      - { eval_time: 33m, alertname: GossipCutOff }
      - eval_time: 2m
        alertname: GossipOutdatedMember
        exp_alerts:
          - exp_labels: { job: g, instance: a, condition: outdated_member, severity: warning }
            exp_annotations:
              summary: "a knows a member whose release is too old"
              description: "Upgrade the member that gossip status names, or forget it if it is gone."
      - { eval_time: 33m, alertname: GossipOutdatedMember }
