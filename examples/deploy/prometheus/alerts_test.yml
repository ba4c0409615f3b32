# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
tests:
  - name: each alert fires once per cause and then resolves
    interval: 1m
    input_series: # healthy for 10 minutes, failing for 40, healthy again
      - {series: 'up{job="dodona", instance="c"}', values: 1x9 0x39 1x70}
      - {series: 'dona_service_metrics_up{instance="a"}', values: 1x9 0x39 1x70}
      - {series: 'dona_service_metrics_omitted{instance="a"}', values: 0x9 3x39 0x70}
      - {series: 'dona_store_space{instance="a"}', values: 0x9 1x19 2x19 0x70}
      - {series: 'dona_alarms{instance="a", source="plugins"}', values: 0x9 1x39 0x70}
      - {series: 'dona_alarms{instance="a", source="rollout"}', values: 0x9 1x39 0x70}
      - {series: 'dona_identity_expiry_timestamp_seconds{instance="edge"}', values: 1800x49 6600+60x70}
      - {series: 'dona_rollout_state{instance="a", service="web", state="rolled_back"}', values: _x10 1x39 stale}
      - {series: 'dona_rollout_state{instance="b", service="web", state="rolled_back"}', values: _x10 1x39 stale}
      - {series: 'dona_rollout_state{instance="a", service="cart", state="awaiting_approval"}', values: _x10 1x39 stale}
      - {series: 'dona_rollout_state{instance="a", service="quiet", state="promoted"}', values: 1x120}
      - {series: 'dona_rollout_stuck{instance="a", service="pay"}', values: 0x9 1x39 0x70}
      - {series: 'dona_variant_error_ratio{service="pay", role="stable"}', values: 0x9 0.5x39 0x70}
      - {series: 'dona_variant_requests_per_second{service="pay", role="stable"}', values: 20x120}
      - {series: 'dona_variant_error_ratio{service="quiet", role="stable"}', values: 1x120}
      - {series: 'dona_variant_requests_per_second{service="quiet", role="stable"}', values: 0.02x120}
      - {series: 'dona_notifications_total{receiver="ops", result="dropped"}', values: 0x9 1x110}
      - {series: 'dona_notifications_total{receiver="chat", result="failed"}', values: 0+1x120}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 9m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="DodonaRolloutRolledBack"}', value: 1}
          - {labels: '{alertname="DodonaNotificationsDropped"}', value: 1}
      - expr: count without (alertstate, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="DodonaHostDown", instance="c"}', value: 1}
          - {labels: '{alertname="DodonaStoreUnavailable", instance="a"}', value: 1}
          - {labels: '{alertname="DodonaStoreLowOnSpace"}', value: 1}
          - {labels: '{alertname="DodonaAlarm", source="plugins"}', value: 1}
          - {labels: '{alertname="DodonaCertificateExpiring", instance="edge"}', value: 1}
          - {labels: '{alertname="DodonaRolloutRolledBack", service="web"}', value: 1}
          - {labels: '{alertname="DodonaRolloutStuck", service="pay"}', value: 1}
          - {labels: '{alertname="DodonaRolloutAwaitingApproval", service="cart"}', value: 1}
          - {labels: '{alertname="DodonaStableFailing", service="pay"}', value: 1}
          - {labels: '{alertname="DodonaNotificationsDropped", receiver="ops"}', value: 1}
          - {labels: '{alertname="DodonaServiceMetricsOmitted"}', value: 1}
      - {expr: ALERTS, eval_time: 100m, exp_samples: []}
  - name: no host is discovered
    interval: 1m
    alert_rule_test:
      - alertname: DodonaHostDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: dodona, severity: critical}
            exp_annotations: {summary: A Dodona host cannot be scraped.}
  - name: the canary controller is down when no replica is ready, or none is left
    interval: 1m
    input_series:
      - {series: 'dona_kube_canary_ready{job="one-left", instance="a"}', values: 1x9 stale}
      - {series: 'dona_kube_canary_ready{job="one-left", instance="b"}', values: 1x60}
      - {series: 'dona_kube_canary_ready{job="never-ready", instance="a"}', values: 0x39 1x20}
      - {series: 'dona_kube_canary_ready{job="gone", instance="a"}', values: 1x9 stale}
      - {series: 'dona_kube_canary_ready{job="gone", instance="b"}', values: _x40 1x20}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="DodonaCanaryControllerDown", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="never-ready"}', value: 1}
          - {labels: '{job="gone"}', value: 1}
      - {expr: 'ALERTS{alertname="DodonaCanaryControllerDown"}', eval_time: 45m, exp_samples: []}
  - name: outages that no rollout shows
    interval: 1m
    input_series:
      - {series: 'up{job="dodona", instance="a"}', values: 1x9}
      - {series: 'dona_service_outage{instance="a", service="web"}', values: 1x3 stale}
      - {series: 'dona_service_outage{instance="b", service="web"}', values: 1x3 stale}
      - {series: 'dona_alarms{instance="a", source="rollout"}', values: 1x3 0x5}
      - {series: 'dona_proxy_config_stale{instance="edge"}', values: 1x3 0x5}
    promql_expr_test:
      - expr: count without (alertstate, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="DodonaServiceOutage", service="web"}', value: 1}
          - {labels: '{alertname="DodonaReleaseAlarm"}', value: 1}
          - {labels: '{alertname="DodonaProxyStale", instance="edge"}', value: 1}
      - {expr: ALERTS, eval_time: 6m, exp_samples: []}
  - name: a proxy's certificate is missing or about to expire
    interval: 1m
    input_series:
      - {series: 'dona_proxy_certificate_expiry_timestamp_seconds{domain="missing"}', values: 0x12}
      - {series: 'dona_proxy_certificate_expiry_timestamp_seconds{domain="tomorrow"}', values: 86400x12}
      - {series: 'dona_proxy_certificate_expiry_timestamp_seconds{domain="renewed"}', values: 86400x5 7776000x6}
    promql_expr_test:
      - expr: count by (domain) (ALERTS{alertname="DodonaProxyCertificateExpiring", alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{domain="missing"}', value: 1}
          - {labels: '{domain="tomorrow"}', value: 1}
  - name: pool alerts fire once for two hosts, and then resolve
    interval: 1m
    input_series: # healthy for 10 minutes, failing for 30, healthy again
      - {series: 'up{job="dodona"}', values: 1x90}
      - {series: 'dona_alarms{instance="a", source="gateway"}', values: 0x9 1x29 0x50}
      - {series: 'dona_alarms{instance="a", source="checker"}', values: 0x9 1x29 0x50}
      - {series: 'dona_pool_members{instance="a", kind="checker", state="missing"}', values: 0x9 1x29 0x50}
      - {series: 'dona_pool_members{instance="a", kind="gateway", state="missing"}', values: 0x9 1x29 0x50}
      - {series: 'dona_pool_members{instance="b", kind="gateway", state="missing"}', values: 0x9 1x29 0x50}
      - {series: 'dona_pool_members{instance="a", kind="gateway", state="running"}', values: 2x9 1x14 0x14 2x50}
      - {series: 'dona_pool_requests_total{instance="a", upstream="acme", result="served"}', values: 0+600x90}
      - {series: 'dona_pool_requests_total{instance="b", upstream="(none)", result="failed"}', values: 0x9 0+200x29 5800x50}
      - {series: 'dona_pool_requests_total{instance="b", upstream="(none)", result="rejected"}', values: 0+60000x90}
      - {series: 'dona_pool_attempts_total{instance="a", upstream="acme", result="ok"}', values: 0+600x90}
      - {series: 'dona_pool_attempts_total{instance="b", upstream="acme", result="failed"}', values: 0x9 0+400x29 11600x50}
      - {series: 'dona_pool_banned_proxies{instance="a", upstream="acme"}', values: 0x9 7x29 0x50}
      - {series: 'dona_pool_banned_proxies{instance="b", upstream="acme"}', values: 0x9 7x29 0x50}
      - {series: 'dona_pool_proxies{instance="a", upstream="acme", state="available"}', values: 8x90}
      - {series: 'dona_pool_outcomes_dropped_total{instance="a"}', values: 0x9 0+5x29 145x50}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 9m, exp_samples: []}
      - {expr: 'ALERTS{severity="critical"}', eval_time: 20m, exp_samples: []}
      - expr: count without (alertstate, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="DodonaPoolMemberMissing", kind="gateway"}', value: 1}
          - {labels: '{alertname="DodonaPoolMemberMissing", kind="checker"}', value: 1}
          - {labels: '{alertname="DodonaPoolNoGateway"}', value: 1}
          - {labels: '{alertname="DodonaPoolRequestsFailing"}', value: 1}
          - {labels: '{alertname="DodonaPoolUpstreamFailing", upstream="acme"}', value: 1}
          - {labels: '{alertname="DodonaPoolProxiesBanned", upstream="acme"}', value: 1}
          - {labels: '{alertname="DodonaPoolOutcomesDropped"}', value: 1}
      - {expr: ALERTS, eval_time: 80m, exp_samples: []}
  - name: rejected and refused requests raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="dodona"}', values: 1x60}
      - {series: 'dona_pool_requests_total{upstream="(none)", result="rejected"}', values: 0+6000x60}
      - {series: 'dona_pool_requests_total{upstream="acme", result="refused"}', values: 0+600x60}
      - {series: 'dona_pool_requests_total{upstream="acme", result="failed"}', values: 0+1x60}
      - {series: 'dona_pool_attempts_total{upstream="acme", result="refused"}', values: 0+1800x60}
      - {series: 'dona_pool_attempts_total{upstream="acme", result="failed"}', values: 0+3x60}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 50m, exp_samples: []}
  - name: a stopped, quiet or slightly banned pool raises no alert
    interval: 1m
    input_series:
      - {series: 'up{job="dodona"}', values: 1x60}
      - {series: 'dona_pool_members{kind="gateway", state="running"}', values: 0x60}
      - {series: 'dona_pool_members{kind="gateway", state="missing"}', values: 0x60}
      - {series: 'dona_pool_members{kind="checker", state="silent"}', values: 1x60}
      - {series: 'dona_pool_requests_total{upstream="acme", result="failed"}', values: 0+1x60}
      - {series: 'dona_pool_attempts_total{upstream="acme", result="failed"}', values: 0+3x60}
      - {series: 'dona_pool_banned_proxies{instance="a", upstream="acme"}', values: 3x60}
      - {series: 'dona_pool_banned_proxies{instance="b", upstream="acme"}', values: 3x60}
      - {series: 'dona_pool_proxies{instance="a", upstream="acme", state="available"}', values: 8x60}
      - {series: 'dona_pool_banned_proxies{upstream="empty"}', values: 0x60}
      - {series: 'dona_pool_proxies{upstream="empty", state="available"}', values: 0x60}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 50m, exp_samples: []}
