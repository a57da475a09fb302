# Alert rules for Prometheus. Add the path of this file to `rule_files` in the configuration of Prometheus.
# `serf help monitoring` explains the other settings.
#
# Each agent has its own list of members. Rules about the whole cluster therefore combine the metrics of all agents.
groups:
  - name: serf
    rules:
      - alert: SerfAgentDown
        expr: up{job="serf"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The Serf agent at {{ $labels.instance }} does not respond."

      - alert: SerfMemberFailed
        # The median of all agents. A single agent that has lost its network connection reports all others as failed.
        expr: quantile(0.5, serf_members_dead) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} members have failed."
          description: "`serf members -status=failed` lists them. Run `serf force-leave` if one will not return."

      - alert: SerfMemberShutDown
        # The metric counts only members that have been shut down for ten minutes, so a reboot causes no alert.
        expr: max(serf_concerns{kind="stopped-member"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "A member has been shut down for more than ten minutes."
          description: "`serf status` names it. Run `serf force-leave -prune` if it will not return."

      - alert: SerfClusterDivided
        expr: max(serf_members_alive) - min(serf_members_alive) > 0.1 * max(serf_members_alive)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Agents list different numbers of live members. The largest difference is {{ $value }}."
          description: "The network may be partitioned, or some agents are in another cluster. Run `serf reachability`."

      - alert: SerfMembersFlap
        expr: quantile(0.5, increase(serf_members_flapped_total[15m])) > 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Members have failed and returned {{ $value | humanize }} times in 15 minutes."
          description: "Check for overloaded hosts and for lost packets in the network."

      - alert: SerfAgentDegraded
        expr: serf_health_score > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is overloaded or loses packets, so its agent detects failures later."

      - alert: SerfUdpBlocked
        expr: rate(serf_probes_tcp_only_total[10m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches members over TCP but not over UDP. Check the firewall."

      - alert: SerfRefusesPackets
        expr: >
          rate(serf_refused_undecryptable_total[10m]) + rate(serf_refused_plaintext_total[10m])
          + rate(serf_refused_encrypted_total[10m]) + rate(serf_refused_label_total[10m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops messages from agents with another key or cluster label."

      - alert: SerfSnapshotFails
        expr: increase(serf_snapshot_writes_failed_total[15m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its snapshot. Is the disk full?"

      - alert: SerfAddressLapses
        expr: increase(serf_election_address_lapses_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost the floating address of '{{ $labels.name }}' without handing over."
          description: "Its votes were late, or another program removed the address. See `serf help monitoring`."

      - alert: SerfAddressConflict
        expr: max by (name) (serf_election_address_conflict) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A host that is not the leader answers for the floating address of '{{ $labels.name }}'."
          description: "`serf info` on the leader shows the hardware address of that host. It can be a router with proxy ARP."

      - alert: SerfHandlersFail
        expr: increase(serf_handlers_failed_total[15m]) + increase(serf_handlers_timed_out_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Event handlers on {{ $labels.instance }} have failed or exceeded their time limit."

      - alert: SerfCheckFails
        # Many programs exit with 1 if their service is down, so a warning counts too. The average also finds a service
        # that fails again and again, but not the short restarts of a rollout. It counts only after five minutes, because
        # the first values after a boot would dominate it.
        expr: >
          count by (name) (sum by (name, instance) (
            avg_over_time(serf_check_state{state=~"warning|critical"}[5m]) and serf_check_state offset 5m
          ) > 0.3)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The check '{{ $labels.name }}' fails on {{ $value }} of its hosts."
          description: "`serf status` names them, and `sudo serf info` there shows the output of the check."

      - alert: SerfNoSingleLeader
        # Each voter reports its own role, which also shows a divided pair. An agent has to confirm that the leader is
        # missing, because Prometheus may only have failed to scrape it.
        expr: >
          sum by (name) (serf_election_role{role="active"}) > 1
          or (sum by (name) (serf_election_role{role="active"}) == 0 and on () serf_concerns{kind="leader"} > 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The election '{{ $labels.name }}' has {{ $value }} leaders."
          description: "Run `serf status` on its voters."

      - alert: SerfHostStaysDrained
        expr: serf_check_state{state="drained"} == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "A rollout has left '{{ $labels.name }}' on {{ $labels.instance }} out of service."
          description: "`serf jobs` shows whether it still runs. After a failure, repair the host first."

      - alert: SerfNeedsAttention
        # All concerns of `serf status`, except for a maintenance and for the kinds that have a rule above.
        expr: >
          count by (kind)
          (serf_concerns{kind!~"maintenance|failed-member|stopped-member|warning-check|critical-check|leader|drain"} > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The concern '{{ $labels.kind }}' is reported by {{ $value }} of the agents."
          description: >-
            For the next step, run `serf status` on
            {{ query (printf "serf_concerns{kind='%s'} > 0" $labels.kind) | sortByLabel "instance" | first | label "instance" }}.
