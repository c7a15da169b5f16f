# For `promtool test rules`. Each alert is silent at the first time and fires at the second.
rule_files: [../monitoring/alerts.yml]

tests:
  - name: EnrouteNotScraped
    interval: 1m
    input_series:
      - {series: 'up{job="enroute"}', values: 1 1 stale}
      - {series: 'up{job="other"}', values: 1x10}
    alert_rule_test:
      - {alertname: EnrouteNotScraped, eval_time: 6m}
      - alertname: EnrouteNotScraped
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: enroute}
            exp_annotations: {summary: "Prometheus has no target in the job enroute."}

  - name: EnrouteBrokerDown
    interval: 1m
    input_series:
      - {series: 'up{job="enroute", instance="a"}', values: 1 0 1 0 0}
      - {series: 'up{job="other", instance="b"}', values: 0x4}
    alert_rule_test:
      - {alertname: EnrouteBrokerDown, eval_time: 3m}
      - alertname: EnrouteBrokerDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: enroute, instance: a}
            exp_annotations: {summary: "a does not respond, or refuses the token of Prometheus."}

  - name: EnrouteBrokerRestarting
    interval: 1m
    input_series:
      - {series: 'enroute_process_start_time_seconds{instance="a"}', values: 0 60 120 180}
      - {series: 'enroute_process_start_time_seconds{instance="b"}', values: 0 0 120 120}
    alert_rule_test:
      - {alertname: EnrouteBrokerRestarting, eval_time: 2m}
      - alertname: EnrouteBrokerRestarting
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "a has restarted 3 times in 30 minutes."}

  - name: EnrouteBrokersMissing
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="peer_unreachable"}', values: 1x5}
      - {series: 'enroute_problem{instance="b", kind="broker_unreachable"}', values: 1 1 0x3}
    alert_rule_test:
      - {alertname: EnrouteBrokersMissing, eval_time: 4m}
      - alertname: EnrouteBrokersMissing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: peer_unreachable}
            exp_annotations: {summary: "a cannot reach another broker: peer_unreachable."}

  - name: EnrouteRegionUnreachable
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="region_unreachable"}', values: 0 1x7}
    alert_rule_test:
      - {alertname: EnrouteRegionUnreachable, eval_time: 2m}
      - {alertname: EnrouteDegraded, eval_time: 7m}
      - alertname: EnrouteRegionUnreachable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: region_unreachable}
            exp_annotations: {summary: "a is cut off from a region; enroute status names it."}

  - name: EnrouteLagGrowing
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="lag_growing"}', values: 0 1x7}
    alert_rule_test:
      - {alertname: EnrouteLagGrowing, eval_time: 2m}
      - {alertname: EnrouteDegraded, eval_time: 7m}
      - alertname: EnrouteLagGrowing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: lag_growing}
            exp_annotations: {summary: "Events reach a later and later; enroute status names their source."}

  - name: EnrouteEventsLost
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="events_evicted"}', values: 0 1 0}
      - {series: 'enroute_problem{instance="a", kind="starting"}', values: 1 1}
      # A delay, a loss, and another delay more than an hour later.
      - {series: 'enroute_problem{instance="b", kind="gap"}', values: 1x60 0x7 1}
      - {series: 'enroute_gaps_total{instance="b"}', values: 1 2x67 3}
      - {series: 'enroute_source_outages_total{instance="b"}', values: 1x68 2}
    alert_rule_test:
      - {alertname: EnrouteEventsLost, eval_time: 0m}
      - alertname: EnrouteEventsLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: events_evicted}
            exp_annotations: {summary: "a has lost events within the last hour: events_evicted."}
          - exp_labels: {severity: critical, instance: b, kind: gap}
            exp_annotations: {summary: "b has lost events within the last hour: gap."}
      - {alertname: EnrouteEventsLost, eval_time: 69m}

  - name: EnrouteRowsEvicted
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="rows_evicted"}', values: 0 1x7}
    alert_rule_test:
      - {alertname: EnrouteRowsEvicted, eval_time: 0m}
      - {alertname: EnrouteDegraded, eval_time: 7m}
      - alertname: EnrouteRowsEvicted
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: rows_evicted}
            exp_annotations: {summary: "A stored table of a has evicted rows within the last hour."}

  - name: EnrouteEventsDelayed
    interval: 1m
    input_series:
      - {series: 'enroute_delayed_sources{instance="a"}', values: 2x5}
      - {series: 'enroute_delayed_sources{instance="b"}', values: 1 1 0x3}
    alert_rule_test:
      - {alertname: EnrouteEventsDelayed, eval_time: 4m}
      - alertname: EnrouteEventsDelayed
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "Subscribers of a wait for the events of 2 unreachable brokers."}

  - name: EnrouteStorageFailing
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="storage_failed"}', values: 0 1 1}
      - {series: 'enroute_problem{instance="a", kind="disk_full"}', values: 1 0 0}
    alert_rule_test:
      - {alertname: EnrouteStorageFailing, eval_time: 1m}
      - alertname: EnrouteStorageFailing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: storage_failed}
            exp_annotations: {summary: "The log of a needs attention: storage_failed."}

  - name: EnrouteDiskAlmostFull
    interval: 1m
    input_series:
      - {series: 'enroute_disk_available_bytes{instance="a"}', values: 20 5x5}
      - {series: 'enroute_disk_size_bytes{instance="a"}', values: 100x6}
    alert_rule_test:
      - {alertname: EnrouteDiskAlmostFull, eval_time: 5m}
      - alertname: EnrouteDiskAlmostFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "The disk of a has 5% left."}

  - name: EnrouteMemoryFull
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="memory_full"}', values: 0 1x7}
    alert_rule_test:
      - {alertname: EnrouteMemoryFull, eval_time: 1m}
      - {alertname: EnrouteDegraded, eval_time: 7m}
      - alertname: EnrouteMemoryFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: memory_full}
            exp_annotations: {summary: "a has reached its memory_limit, and refuses new stored state."}

  - name: EnrouteMemoryLow
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="memory_low"}', values: 0 1x2}
    alert_rule_test:
      - {alertname: EnrouteMemoryLow, eval_time: 1m}
      - alertname: EnrouteMemoryLow
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: memory_low}
            exp_annotations: {summary: "a is near a limit on memory; enroute_memory_used_bytes shows the owners."}

  - name: EnrouteSiteInvitationExpiring
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="site_invitation_expiring"}', values: 1x5}
    alert_rule_test:
      - {alertname: EnrouteSiteInvitationExpiring, eval_time: 4m}
      - {alertname: EnrouteDegraded, eval_time: 5m}
      - alertname: EnrouteSiteInvitationExpiring
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: site_invitation_expiring}
            exp_annotations: {summary: "Invitations of sites of a expire within 14 days, or have expired."}

  - name: EnrouteSitesRefused
    interval: 1m
    input_series:
      - {series: 'enroute_fleet_sites{instance="a", standing="refused"}', values: 2x15}
      - {series: 'enroute_fleet_sites{instance="a", standing="revoked"}', values: 1x15}
    alert_rule_test:
      - {alertname: EnrouteSitesRefused, eval_time: 14m}
      - alertname: EnrouteSitesRefused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, standing: refused}
            exp_annotations: {summary: "a lists 2 refused sites; enroute fleet list gives the reasons."}

  - name: EnrouteConsumerLagging
    interval: 1m
    input_series:
      - {series: 'enroute_durable_oldest_age_seconds{subscription="slow"}', values: 300+60x6}
      - {series: 'enroute_durable_consumers{subscription="slow"}', values: 1x6}
      - {series: 'enroute_durable_oldest_age_seconds{subscription="abandoned"}', values: 900x6}
      - {series: 'enroute_durable_consumers{subscription="abandoned"}', values: 0x6}
    alert_rule_test:
      - {alertname: EnrouteConsumerLagging, eval_time: 5m}
      - alertname: EnrouteConsumerLagging
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, subscription: slow}
            exp_annotations: {summary: "The consumers of slow lag by 11m 0s."}

  - name: EnrouteSubscriptionAbandoned
    interval: 1m
    input_series:
      - {series: 'enroute_durable_backlog{subscription="abandoned"}', values: 7x15}
      - {series: 'enroute_durable_consumers{subscription="abandoned"}', values: 0x15}
      - {series: 'enroute_durable_backlog{subscription="idle"}', values: 0x15}
      - {series: 'enroute_durable_consumers{subscription="idle"}', values: 0x15}
      - {series: 'enroute_durable_backlog{subscription="busy"}', values: 7x15}
      - {series: 'enroute_durable_consumers{subscription="busy"}', values: 1x15}
    alert_rule_test:
      - {alertname: EnrouteSubscriptionAbandoned, eval_time: 14m}
      - alertname: EnrouteSubscriptionAbandoned
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, subscription: abandoned}
            exp_annotations: {summary: "abandoned has a backlog of 7 and no consumer."}

  - name: EnrouteDeadLetters
    interval: 1m
    input_series:
      - {series: 'enroute_durable_dead_letters{subscription="orders"}', values: 0 2}
    alert_rule_test:
      - {alertname: EnrouteDeadLetters, eval_time: 0m}
      - alertname: EnrouteDeadLetters
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, subscription: orders}
            exp_annotations: {summary: "orders has 2 dead letters."}

  - name: EnrouteDegraded
    interval: 1m
    input_series:
      - {series: 'enroute_problem{instance="a", kind="certificate_expiring"}', values: 1x5}
      - {series: 'enroute_problem{instance="a", kind="starting"}', values: 1 0x4}
      - {series: 'enroute_problem{instance="a", kind="no_uplink"}', values: 1x5}
      - {series: 'enroute_problem{instance="a", kind="gap"}', values: 1x5}
      - {series: 'enroute_problem{instance="a", kind="disk_full"}', values: 1x5}
    alert_rule_test:
      - {alertname: EnrouteDegraded, eval_time: 4m}
      - alertname: EnrouteDegraded
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: certificate_expiring}
            exp_annotations: {summary: "a is degraded: certificate_expiring."}

  - name: EnrouteReplicaDown
    interval: 1m
    input_series:
      - {series: 'up{job="enroute-replicas-orders", instance="a"}', values: 1 0 1 0 0}
      - {series: 'up{job="enroute", instance="b"}', values: 0x4}
    alert_rule_test:
      - {alertname: EnrouteReplicaDown, eval_time: 3m}
      - alertname: EnrouteReplicaDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: enroute-replicas-orders, instance: a}
            exp_annotations: {summary: "The replica a does not respond. The broker stops if another one fails."}

  - name: EnrouteReplicaNotReady
    interval: 1m
    input_series:
      - {series: 'enroute_replica_ready{instance="a"}', values: 0x5}
      - {series: 'enroute_replica_ready{instance="b"}', values: 0 0 1x3}
    alert_rule_test:
      - {alertname: EnrouteReplicaNotReady, eval_time: 4m}
      - alertname: EnrouteReplicaNotReady
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "The replica a is not a voter that has caught up."}

  - name: EnrouteReplicaSetHasNoLeader
    interval: 1m
    input_series:
      - {series: 'enroute_replica_leader{job="orders", instance="a"}', values: 1 0 0 0 0}
      - {series: 'enroute_replica_leader{job="orders", instance="b"}', values: 0 0 1 0 0}
      - {series: 'enroute_replica_leader{job="payments", instance="c"}', values: 1x4}
    alert_rule_test:
      - {alertname: EnrouteReplicaSetHasNoLeader, eval_time: 3m}
      - alertname: EnrouteReplicaSetHasNoLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: orders}
            exp_annotations: {summary: "The replicas of orders have no leader, so their broker is down."}

  - name: EnrouteReplicaElections
    interval: 1m
    input_series:
      - {series: 'enroute_replica_term{job="orders", instance="a"}', values: 1+1x5}
      - {series: 'enroute_replica_term{job="orders", instance="b"}', values: 1+1x5}
    alert_rule_test:
      - {alertname: EnrouteReplicaElections, eval_time: 4m}
      - alertname: EnrouteReplicaElections
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: orders}
            exp_annotations: {summary: "The replicas of orders have had 5 elections in 30 minutes."}
