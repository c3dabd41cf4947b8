# Prometheus alert rules for the metrics that `gossip agent --http` serves at /metrics.
#
# Scrape each cluster as a separate job, because some rules compare the nodes of a job:
#
#     scrape_configs:
#       - job_name: gossip
#         static_configs: [{ targets: ["10.0.0.1:7980", "10.0.0.2:7980"] }]
#
# After a change, run:
#
#     promtool check rules alerts.yml && promtool test rules alerts_test.yml

groups:
  - name: gossip agents
    rules:
      # A job is remembered for a day. The last term covers a Prometheus that knows no agent at all.
      - alert: GossipNoAgents
        expr: |
          (group by(job) (last_over_time(gossip_ready[1d])) unless group by(job) (gossip_ready))
            or on() absent(gossip_ready)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No agent{{ with $labels.job }} of {{ . }}{{ end }} reports metrics"
          description: "All agents are down, or Prometheus cannot scrape them. No other rule can report on the cluster."

      # Only for targets that were agents within the last day, whatever their job is called.
      - alert: GossipScrapeFailing
        expr: up == 0 and on(job, instance) last_over_time(gossip_ready[1d])
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Check that the agent is running, and that Prometheus has its --http address and token."

      - alert: GossipNotReady
        expr: gossip_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "Its map may be incomplete. Run gossip status on that node to see what it waits for."

      - alert: GossipStoreFailing
        expr: gossip_store_failing == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its store"
          description: "Writes get 503 and are not durable. gossip status shows the cause, such as a full disk."

      - alert: GossipStoreStalled
        expr: gossip_condition{condition="store_stalled"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} does not complete writes"
          description: "Writes get 503. Check the disk and its load."

      - alert: GossipHandlerFailing
        expr: gossip_condition{condition="handlers"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A handler of {{ $labels.instance }} is failing"
          description: "Its files or services may be stale. gossip status names the rule, and the log has its output."

      - alert: GossipCutOff
        expr: gossip_condition{condition="cut_off"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} keeps old state because it may be cut off"
          description: "Its mirrors are not updated, or a pool keeps members that are down. Check the network, or run gossip mark-synced if the other members are gone."

      - alert: GossipOutdatedMember
        expr: gossip_condition{condition="outdated_member"} == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows a member whose release is too old"
          description: "Upgrade the member that gossip status names, or forget it if it is gone."

      - alert: GossipMapOverflow
        expr: gossip_condition{condition="map_overflow"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The keys of other members do not fit the map of {{ $labels.instance }}"
          description: "Delete keys, or raise max_map on all nodes."

      - alert: GossipAddressUnreachable
        expr: gossip_condition{condition="address"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Peers cannot reach the advertised address of {{ $labels.instance }}"
          description: "Correct --advertise, or forward its port."

      - alert: GossipAddressLost
        expr: gossip_condition{condition="address_lost"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The host of {{ $labels.instance }} has lost the advertised address"
          description: "Restore the address. To use another one, correct --advertise if it is set, then restart the agent."

      - alert: GossipSettingsDiffer
        expr: gossip_condition{condition="settings"} == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The settings of {{ $labels.instance }} differ from those of other members"
          description: "gossip doctor names them. Use the same values on all nodes."

  - name: gossip members
    rules:
      - alert: GossipMemberDown
        expr: gossip_members{status="down"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} of its members down"
          description: "gossip status lists them. Restart them, or remove those that will not return with gossip forget."

      # Only agents with --state remember the members of their previous run.
      - alert: GossipMemberNotBack
        expr: gossip_members_missing > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Members not seen since {{ $labels.instance }} started: {{ $value }}"
          description: "They did not return after a cluster restart. gossip status lists them: start them, or remove them with gossip forget."

      # A rolling restart may have a member absent at every scrape. Each agent that has started in
      # the last five minutes excuses one, except the first, so that a crash loop hides no loss.
      - record: job:members_excused:count
        expr: |
          count by(job) (
            resets(gossip_datagrams_sent_total[5m]) > 0
              or (gossip_datagrams_sent_total unless last_over_time(gossip_datagrams_sent_total[5m] offset 5m))
                and on(job) gossip_datagrams_sent_total offset 5m
          ) - 1
            or 0 * group by(job) (gossip_members)

      # Only this rule notices members that have left. Record the size of each cluster as
      # job:cluster_size:wanted (see docs/operations/monitoring.md). `expect` counts too.
      - alert: GossipMembersMissing
        expr: |
          gossip_members{status="live"}
              < ignoring(status) (gossip_members_expected - on(job) group_left job:members_excused:count)
            or sum without(status) (gossip_members{status="live"})
              < on(job) group_left() (max by(job) (job:cluster_size:wanted) - on(job) job:members_excused:count)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} live members, fewer than expected"
          description: "On that node, gossip members shows who has left or is down, and gossip status which seeds do not answer."

      - alert: GossipManyUnreachable
        expr: gossip_unreachable_nodes / sum without(status) (gossip_members{status=~"live|down"}) > 0.2
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value | humanizePercentage }} of the members"
          description: "The network is partitioned, or many hosts failed at once."

      - alert: GossipIsolated
        expr: gossip_isolated == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach any other member"
          description: "The node is probably partitioned. Check its network and firewall."

      - alert: GossipNotUp
        expr: gossip_standing{standing="up"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not joined its cluster"
          description: "Run gossip status on that node. It may be waiting for its seeds or for more members (--expect)."

      - alert: GossipSeedUnresolved
        expr: gossip_seeds_unresolved > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot resolve {{ $value }} of its seeds"
          description: "gossip status lists them. The node keeps running, but may not find its cluster after a restart."

  - name: gossip agreement
    rules:
      # Nodes are scraped at different times, so every restart or attribute change looks like two
      # views. The first term therefore compares only hashes that have lasted for a minute.
      #
      # The second term counts the clusters, and works while the hashes keep changing: each of n
      # nodes that see n members adds 1/n. It skips nodes that have just appeared or gone. Three
      # nodes that restart in turn can add up to 1.5.
      - record: job:member_views:count
        expr: |
          count by(job) (count_values by(job) ("hash", gossip_table_hash == gossip_table_hash offset 1m)) > 1
            or round(sum by(job) (
              1 / max_over_time(gossip_members{status="live"}[2m])
                and last_over_time(gossip_members{status="live"}[1m])
                and last_over_time(gossip_members{status="live"}[1m] offset 1m)
            ) > 1.6)

      - alert: GossipViewsDiffer
        expr: job:member_views:count > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.job }} have {{ $value }} different views of the cluster"
          description: "Check connectivity with gossip reach."

      - alert: GossipViewsDifferLong
        expr: job:member_views:count > 1
        for: 4m
        labels: { severity: critical }
        annotations:
          summary: "The nodes of {{ $labels.job }} have had {{ $value }} different views of the cluster for 5 minutes"
          description: "The cluster is partitioned, or two clusters have formed. Compare gossip members on several nodes."

      # Maps always differ briefly during writes, so this fires only when none is changing.
      # The first case ignores writes to member state, and the second finds differences in it.
      - alert: GossipMapsDiffer
        expr: >-
          count by(job) (count_values by(job) ("hash", gossip_shared_keys_hash)) > 1
          and on(job) max by(job) (changes(gossip_shared_keys_hash[5m])) == 0
          and on(job) count by(job) (count_values by(job) ("hash", gossip_map_hash)) > 1
          or
          count by(job) (count_values by(job) ("hash", gossip_map_hash)) > 1
          and on(job) max by(job) (changes(gossip_map_hash[5m])) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The nodes of {{ $labels.job }} have {{ $value }} different shared maps that are not converging"
          description: "Check connectivity with gossip reach, compare gossip ls on several nodes, and check that max_map matches on all of them."

      - alert: GossipMapLags
        expr: gossip_map_lag_seconds > 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The shared map of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"
          description: "Follow the transfer with gossip status. If the lag keeps growing, lower the write rate or add bandwidth. gossip doctor names a source whose uplink is full."

      - alert: GossipUnsettled
        expr: gossip_unsettled_seconds > 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The member table of {{ $labels.instance }} has matched no peer's for {{ $value | humanizeDuration }}"
          description: "Check connectivity with gossip reach, and settings and limits with gossip doctor."

      # One brief partition stays in the rate for five minutes, so the alert waits longer than that.
      - alert: GossipConvergesSlowly
        expr: histogram_quantile(0.99, sum by(job, le) (rate(gossip_convergence_seconds_bucket[5m]))) > 10
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 convergence time of {{ $labels.job }} is {{ $value | humanizeDuration }}"
          description: "Check settings with gossip doctor, and connectivity with gossip reach."

      - alert: GossipConvergesVerySlowly
        expr: histogram_quantile(0.99, sum by(job, le) (rate(gossip_convergence_seconds_bucket[5m]))) > 30
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The p99 convergence time of {{ $labels.job }} is {{ $value | humanizeDuration }}"
          description: "Some nodes can barely reach each other. Check connectivity with gossip reach."

      - alert: GossipWritesSlow
        expr: histogram_quantile(0.99, sum by(job, instance, le, kind) (rate(gossip_propagation_delay_seconds_bucket[5m]))) > 10
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 write propagation delay to {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "The node cannot keep up with the write rate, or its clock is ahead of the writers'."

      # The second term covers a max_clock_skew below this threshold.
      - alert: GossipClockWrong
        expr: |
          abs(gossip_clock_ahead_seconds) > 10
            or (abs(gossip_clock_ahead_seconds) and on(job, instance) gossip_condition{condition="clock"} == 1)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off from its peers"
          description: "Correct the clock. Beyond max_clock_skew, nodes reject each other and a node that is ahead cannot write to the map."

  - name: gossip failure detection
    rules:
      # When a partition heals, all its members recover within a scrape or two. The last term of this
      # rule and the next therefore counts the scrapes that saw a recovery.
      - alert: GossipFlapping
        expr: increase(gossip_flaps_total[1h]) > 3 and changes(gossip_flaps_total[1h]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} saw members go down and recover {{ $value | humanize }} times in an hour"
          description: "Check for packet loss and overloaded hosts."

      # With few verdicts, a single flap would be a large share.
      - alert: GossipFalsePositives
        expr: |
          sum by(job) (increase(gossip_flaps_total[1d])) / sum by(job) (increase(gossip_verdicts_total[1d])) > 0.05
            and sum by(job) (increase(gossip_verdicts_total[1d])) > 20
            and max by(job) (changes(gossip_flaps_total[1d])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the members marked down in {{ $labels.job }} were alive"
          description: "Failure detection is too aggressive for this network. Raise acceptable_pause."

      - alert: GossipNeighbourDoubtful
        expr: gossip_phi_max > 6
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is missing heartbeats from a neighbour: phi is {{ $value | humanize }}"
          description: "Run gossip neighbours on that node to see which one."

      # A lag of half an interval can make peers suspect the node.
      - alert: GossipThreadLate
        expr: |
          histogram_quantile(0.99, sum by(job, instance, le) (rate(gossip_loop_lag_seconds_bucket[5m])))
            > on(job, instance) gossip_interval_seconds / 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 event loop lag on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "The host is overloaded or intermittently suspended. Peers may mark the node down."

  - name: gossip traffic and limits
    rules:
      # A sender has the wrong keys or cluster name, or is replaying datagrams.
      - alert: GossipDatagramsRefused
        expr: sum by(job, instance, reason) (increase(gossip_datagrams_dropped_total{reason=~"cluster|key|plaintext|replayed"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is dropping datagrams: {{ $labels.reason }}"
          description: "Compare --cluster and the key files of all nodes. If they match, another program is sending to that port."

      - alert: GossipLimitReached
        expr: sum by(job, instance, reason) (increase(gossip_refused_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is rejecting updates: {{ $labels.reason }}"
          description: "state: attributes, member state or the map exceed their limit. members: the member table is full. skew: a clock is ahead."

      - alert: GossipOverloaded
        expr: increase(gossip_outbox_dropped_total[5m]) > 0 or increase(gossip_events_lost_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is dropping messages or events"
          description: "The node cannot keep up with the write rate, or the agent's output is not being read."

      - alert: GossipKernelDrops
        expr: increase(gossip_kernel_receive_drops_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The UDP receive buffer of {{ $labels.instance }} keeps overflowing"
          description: "Run gossip doctor there. Raise net.core.rmem_max or receive_buffer, or give the agent more CPU."

      - alert: GossipTcpFallback
        expr: gossip_fallback_peers > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $value }} of its peers only over TCP"
          description: "Allow UDP to the peers in gossip status, or use --transport tcp on all nodes."

      - alert: GossipStateNearLimit
        expr: gossip_attributes_max_bytes / gossip_attributes_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A member's attributes are at {{ $value | humanizePercentage }} of max_state"
          description: "Delete attributes, or store large values elsewhere and gossip references to them."

      - alert: GossipMemberStateNearLimit
        expr: gossip_own_member_state_bytes / gossip_own_member_state_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The member state of {{ $labels.instance }} is at {{ $value | humanizePercentage }} of max_member_state"
          description: "Delete keys with gossip state delete, give them a TTL, or raise max_member_state."

      # Seven days. Lower the threshold for short-lived certificates.
      - alert: GossipCertificateExpiring
        expr: (gossip_tls_certificate_expiry_timestamp_seconds > 0) - time() < 7 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires within seven days"
          description: "Renew it. If the files are already new, gossip status shows why they are not loaded."

      - alert: GossipMapNearLimit
        expr: gossip_map_bytes / gossip_map_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The shared map is at {{ $value | humanizePercentage }} of max_map"
          description: "Delete keys, give them a TTL, or raise max_map on all nodes."

      # 1% of a 1 Gbit/s link.
      - alert: GossipTraffic
        expr: sum without(plane) (rate(gossip_sent_bytes_total[5m])) > 1.25e6
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is sending {{ $value | humanize }}B/s"
          description: "Write map keys and attributes less often, or adjust this threshold to the link."
