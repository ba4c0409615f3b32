service: web
variant: v1
policy:
  residency:
    allowed_regions: [eu, us]
    rule_id: gdpr-1
  strategy:
    plugin: priority
    config:
      order: zone
  probe: http
  hold_new_variants: true
  reporters: [edge, shop]
  audit_per_batch: true
segments:
  staff:
    match:
      - email ends_with/i @example.com and not country in US
flags:
  dark:
    type: bool
    default: false
    require:
      - flag(limits) in large
    match:
      - segment(staff) -> true
    percent: 12.5%
    value: true
  limits:
    type: json
    values:
      large:
        id: 9007199254740993
      small: []
    no_default: true
    match:
      - 50% by org salt s -> split small=3,large=1
  new-ui:
    match:
      - country in CH,DE -> v2
    percent: 10%
    variant: v2
    disabled: true
ingress:
  - host: '*.example.com'
    path_prefix: /api
    allowed_regions: [eu]
sharing:
  consumers: [edge, shop]
  allowed_regions: [eu]
rollout:
  steps:
    - 0.5%
    - percent: 25%
      duration: 2h
      approve: true
    - 100%
  step: 1h
  max_error: 1.25%
  min_requests: 7
  max_latency: 300ms
  max_latency_ratio: 1.5
  latency_percentile: 99
  compare_stable: true
  failure_statuses: [4xx]
  success_statuses: ["404"]
  max_crashes: 0
  hang_after: 10s
  progress_deadline: 3h
  abort_on_deadline: true
  reshuffle: true
  analysis:
    - name: p99
      provider: prometheus
      prometheus_url: http://127.0.0.1:1
      query: up{variant="v2"}
      config:
        all: true
      min: 0
      max: 0.5
      timeout: 2s
      interval: 5s
      initial_delay: 1m
      failure_limit: 2
      skip_steps: 1
