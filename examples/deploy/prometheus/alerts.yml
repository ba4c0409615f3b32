# Every host exports the same per-service values, so the rules combine them with max.
# DodonaHostDown assumes that the scrape job is named dodona.
groups:
  - name: dodona
    rules:
      - alert: DodonaHostDown
        expr: up{job="dodona"} == 0 or absent(up{job="dodona"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A Dodona host cannot be scraped.
      - alert: DodonaStoreUnavailable
        expr: dona_service_metrics_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Host {{ $labels.instance }} cannot read its store, so it cannot roll back or notify.
      - alert: DodonaStoreLowOnSpace
        expr: max by (job) (dona_store_space) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The store is low on space or full. Add disk space or raise Redis maxmemory.
      - alert: DodonaAlarm
        expr: max by (job, source) (dona_alarms{source!~"rollout|outage|gateway|checker"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An alarm from {{ $labels.source }} is active. Run dona store info.
      - alert: DodonaCertificateExpiring # assumes an identity.ttl of at least 30 minutes
        expr: dona_identity_expiry_timestamp_seconds - time() < 600
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The certificate of {{ $labels.instance }} has expired or expires within 10 minutes. Check its log for renewal errors.
      - alert: DodonaRolloutRolledBack
        expr: max by (job, service) (dona_rollout_state{state="rolled_back"})
        labels: {severity: warning}
        annotations:
          summary: The latest rollout of {{ $labels.service }} was rolled back. This alert clears after an hour, or when another rollout starts.
      - alert: DodonaRolloutStuck
        expr: max by (job, service) (dona_rollout_stuck) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The rollout of {{ $labels.service }} cannot roll back or has exceeded its progress deadline.
      - alert: DodonaRolloutAwaitingApproval
        expr: max by (job, service) (dona_rollout_state{state="awaiting_approval"})
        for: 30m
        labels: {severity: info}
        annotations:
          summary: The rollout of {{ $labels.service }} has awaited approval for 30 minutes.
      - alert: DodonaCanaryControllerDown # clears a day after the last scrape of dona-kube --canary
        expr: >-
          max by (job) (max_over_time(dona_kube_canary_ready[1d]))
          unless max by (job) (dona_kube_canary_ready) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No dona-kube replica can open readiness gates. Without the admission policy, new stable pods do not become ready.
          description: Restore the controller, or revert each Deployment to its stable version and remove the readiness gate dodona/promoted.
      - alert: DodonaServiceOutage
        expr: max by (job, service) (dona_service_outage) == 1
        labels: {severity: critical}
        annotations:
          summary: The callers of {{ $labels.service }} get no endpoint, or almost only failures.
          description: Run dona status {{ $labels.service }} for the cause.
      - alert: DodonaReleaseAlarm # the metric omits notices, which dona_rollout_alarms counts too
        expr: max by (job) (dona_alarms{source="rollout"}) > 0 unless on (job) dona_rollout_stuck == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A promoted version is failing, or releases are waiting after a restore. Run dona store info.
      - alert: DodonaProxyStale
        expr: max by (job, instance) (dona_proxy_config_stale) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Proxy {{ $labels.instance }} cannot reach a host, so it misses releases and rollbacks.
      - alert: DodonaProxyCertificateExpiring # assumes certificates that last at least 30 days
        expr: dona_proxy_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: An HTTPS certificate of proxy {{ $labels.instance }} is missing or expires within 7 days. Check the proxy's log.
      - alert: DodonaStableFailing
        expr: >-
          max by (job, service) (dona_variant_error_ratio{role="stable"}) > 0.1
          and max by (job, service) (dona_variant_requests_per_second{role="stable"}) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The stable variant of {{ $labels.service }} fails over 10% of its requests, so a rollback may not help.
      - alert: DodonaNotificationsDropped
        expr: sum by (job, receiver) (increase(dona_notifications_total{result="dropped"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Notifications to {{ $labels.receiver }} were dropped.
      - alert: DodonaServiceMetricsOmitted
        expr: max by (job) (dona_service_metrics_omitted) > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: Some rollouts have no metrics or alerts. Raise metrics.max_services.
  # Each host counts the traffic that it receives, so the counters are combined with sum.
  - name: dodona-pools
    rules:
      - alert: DodonaPoolMemberMissing
        expr: max by (job, kind) (dona_pool_members{state="missing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A {{ $labels.kind }} has disappeared without shutting down.
          description: Find it with dona pool members. Restart it, or run dona pool forget.
      - alert: DodonaPoolNoGateway
        expr: >-
          max by (job) (dona_pool_members{kind="gateway", state="missing"}) > 0
          and max by (job) (dona_pool_members{kind="gateway", state="running"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The last gateway has disappeared without shutting down.
      - alert: DodonaPoolRequestsFailing # anyone can send rejected requests, so they must not dilute the ratio
        expr: >-
          sum by (job) (rate(dona_pool_requests_total{result="failed"}[5m])) / sum by (job) (rate(dona_pool_requests_total{result!="rejected"}[5m])) > 0.1
          and sum by (job) (rate(dona_pool_requests_total{result!="rejected"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The pool fails over 10% of its requests. Rejected and refused requests are no failures. Run dona pool traffic.
      - alert: DodonaPoolUpstreamFailing
        expr: >-
          sum by (job, upstream) (rate(dona_pool_attempts_total{result="failed"}[5m])) / sum by (job, upstream) (rate(dona_pool_attempts_total[5m])) > 0.25
          and sum by (job, upstream) (rate(dona_pool_attempts_total[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Over 25% of the attempts through upstream {{ $labels.upstream }} fail. Run dona pool traffic.
      - alert: DodonaPoolProxiesBanned
        expr: max by (job, upstream) (dona_pool_banned_proxies) > 0.5 * max by (job, upstream) (dona_pool_proxies{state="available"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Over half of the available proxies of upstream {{ $labels.upstream }} are banned at a site. Run dona pool traffic.
      - alert: DodonaPoolOutcomesDropped
        expr: sum by (job) (increase(dona_pool_outcomes_dropped_total[15m])) > 0
        labels: {severity: info}
        annotations:
          summary: The pool's traffic totals are incomplete, because outcomes were dropped.
