# Alert rules for brokers that Prometheus scrapes as the job "enroute".
# docs/operations/monitoring.md gives the cause of each kind of problem, and `enroute status` also gives the remedy.
groups:
  - name: enroute
    rules:
      - alert: EnrouteNotScraped
        expr: absent(up{job="enroute"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus has no target in the job enroute.

      - alert: EnrouteBrokerDown
        expr: up{job="enroute"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond, or refuses the token of Prometheus."

      - alert: EnrouteBrokerRestarting
        expr: changes(enroute_process_start_time_seconds[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."

      - alert: EnrouteBrokersMissing
        expr: enroute_problem{kind=~"broker_unreachable|peer_unreachable|no_uplink"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach another broker: {{ $labels.kind }}."

      - alert: EnrouteRegionUnreachable
        expr: enroute_problem{kind="region_unreachable"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is cut off from a region; enroute status names it."

      # The broker reports this problem only after two minutes of growth.
      - alert: EnrouteLagGrowing
        # An overload that comes in batches raises the problem only after each of them.
        expr: max_over_time(enroute_problem{kind="lag_growing"}[5m]) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Events reach {{ $labels.instance }} later and later; enroute status names their source."

      # A loss remains a problem for an hour. Unlike increase() of a counter, that includes one before the first scrape.
      # The problem `gap` is only a delay if all gaps of this run, or of the last hour, are outages of sources.
      - alert: EnrouteEventsLost
        expr: >-
          enroute_problem{kind=~"events_lost|events_evicted|log_gap|session_messages_dropped|slow_client|slow_link"}
          == 1 or
          enroute_problem{kind="gap"} == 1 unless ignoring (kind) (
            enroute_gaps_total == enroute_source_outages_total or
            enroute_gaps_total - enroute_gaps_total offset 65m
            == enroute_source_outages_total - enroute_source_outages_total offset 65m
          )
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost events within the last hour: {{ $labels.kind }}."

      - alert: EnrouteRowsEvicted
        expr: enroute_problem{kind="rows_evicted"} == 1
        labels: {severity: critical}
        annotations:
          summary: "A stored table of {{ $labels.instance }} has evicted rows within the last hour."

      - alert: EnrouteEventsDelayed
        expr: enroute_delayed_sources > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Subscribers of {{ $labels.instance }} wait for the events of {{ $value }} unreachable brokers."

      - alert: EnrouteStorageFailing
        expr: >-
          enroute_problem{kind=~"disk_full|disk_stalled|storage_failed|retention_failed|log_damaged|log_unreadable|log_full"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The log of {{ $labels.instance }} needs attention: {{ $labels.kind }}."

      - alert: EnrouteDiskAlmostFull
        expr: enroute_disk_available_bytes / enroute_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left."

      - alert: EnrouteMemoryFull
        expr: enroute_problem{kind="memory_full"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has reached its memory_limit, and refuses new stored state."

      - alert: EnrouteMemoryLow
        expr: enroute_problem{kind="memory_low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near a limit on memory; enroute_memory_used_bytes shows the owners."

      - alert: EnrouteSiteInvitationExpiring
        expr: enroute_problem{kind="site_invitation_expiring"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Invitations of sites of {{ $labels.instance }} expire within 14 days, or have expired."

      - alert: EnrouteSitesRefused
        expr: enroute_fleet_sites{standing="refused"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lists {{ $value }} refused sites; enroute fleet list gives the reasons."

      - alert: EnrouteConsumerLagging
        expr: enroute_durable_oldest_age_seconds > 300 and enroute_durable_consumers > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The consumers of {{ $labels.subscription }} lag by {{ $value | humanizeDuration }}."

      - alert: EnrouteSubscriptionAbandoned
        expr: enroute_durable_backlog > 0 and enroute_durable_consumers == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subscription }} has a backlog of {{ $value }} and no consumer."

      - alert: EnrouteDeadLetters
        expr: enroute_durable_dead_letters > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subscription }} has {{ $value }} dead letters."

      # Every kind that no rule above covers, including kinds that later releases add.
      - alert: EnrouteDegraded
        expr: >-
          enroute_problem{
            kind!~"broker_unreachable|peer_unreachable|no_uplink|region_unreachable|lag_growing",
            kind!~"events_lost|events_evicted|gap|log_gap|session_messages_dropped|slow_client|slow_link",
            kind!~"disk_full|disk_stalled|storage_failed|retention_failed|log_damaged|log_unreadable|log_full",
            kind!~"memory_full|memory_low|rows_evicted|site_invitation_expiring"
          } == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is degraded: {{ $labels.kind }}."

  # For replicated brokers. Scrape the `replica_http` port of each replica, in one job for each set whose name begins
  # with "enroute-replicas". Unlike the broker's metrics, these also exist while the set has no leader.
  - name: enroute-replicas
    rules:
      - alert: EnrouteReplicaDown
        expr: up{job=~"enroute-replicas.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The replica {{ $labels.instance }} does not respond. The broker stops if another one fails."

      - alert: EnrouteReplicaNotReady
        expr: enroute_replica_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica {{ $labels.instance }} is not a voter that has caught up."

      - alert: EnrouteReplicaSetHasNoLeader
        expr: sum by (job) (enroute_replica_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The replicas of {{ $labels.job }} have no leader, so their broker is down."

      # A rolling upgrade causes at most three elections.
      - alert: EnrouteReplicaElections
        expr: max by (job) (changes(enroute_replica_term[30m])) >= 5
        labels: {severity: warning}
        annotations:
          summary: "The replicas of {{ $labels.job }} have had {{ $value }} elections in 30 minutes."
