image:
  # There is no public image. Push the one from make dist to your registry.
  repository: localhost/dodona
  # Defaults to the version of the packaged chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []  # such as [{name: registry}]

# The SPIFFE trust domain. It cannot change after the first install.
trustDomain: dona.local
# The first path segment of gateway and checker identities; must match the pool configuration.
environment: prod
clusterDomain: cluster.local

# The services to discover, each bound to one existing namespace. With serviceAccount, that
# account's pods can obtain the service's identity. With join, the proxies become endpoints of
# its Service while a canary runs; that requires controller.canary and proxy.
#   checkout: {namespace: shop, serviceAccount: checkout, join: true}
services: {}
# Other identities:
#   - {namespace: shop, service_account: web, identity: svc/web}
extraAccounts: []

# The first install generates the Secrets that you do not name. They are immutable and
# survive upgrades and uninstalls; back them up. helm template and Argo CD cannot read
# them back, so with those set caSecret, attestationSecret and bundle.
keys:
  # A Secret with the CA in tls.crt and tls.key.
  caSecret: ""
  # The same for the CA to rotate to.
  nextCASecret: ""
  # A Secret with attestation.key, from: openssl genpkey -algorithm ed25519
  attestationSecret: ""
  # The PEM root certificates that clients trust. Defaults to those in the CA Secrets.
  bundle: ""

# Without a URL, one host runs on the embedded store. Changing it migrates no data.
redis:
  # A new cluster requires appendonly yes and appendfsync always.
  url: ""  # such as redis://dona@redis.data.svc:6379
  # The total number of Redis replicas, which must all confirm a durable write.
  replicas: 0
  passwordSecret: ""
  passwordKey: password

# These containers run before each host and checker, with the chart's security context.
# They must leave pinned plugins in $DONA_PLUGIN_DIR, which does not exist yet.
# image defaults to Dodona's. With an image built FROM that one:
#   - {name: install, image: example.org/plugins:1, command: [dona, plugin, install, /my-check]}
#   - {name: lock, command: [dona, plugin, lock, my-check]}
plugins:
  initContainers: []

# Each component below also accepts:
#   args       additional flags
#   secrets    names of Secrets to mount at /etc/dona/secrets/NAME
#   env, volumes, volumeMounts, initContainers, podAnnotations, podLabels, nodeSelector,
#   tolerations, affinity, topologySpreadConstraints, priorityClassName and
#   terminationGracePeriodSeconds (default 45), as in a pod

host:
  replicas: 1  # more require redis.url
  # Additional DNS names and IP addresses for the hosts' certificates.
  sans: []
  # Merged into the host's configuration file. Write nested keys, not dotted ones.
  # Helm checks names, types and ranges; the host checks files and combinations when it starts.
  config:
    memory:
      limit: 768MiB  # leaves part of the container's limit for plugins
  # Holds the embedded store and the audit archive. It cannot change in an upgrade.
  storage: {size: 10Gi, className: ""}
  service: {type: ClusterIP, annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # For explore: browser. Your own image, with sh, mkfifo and Chromium or Chrome on its PATH.
  browser:
    image: ""
    resources:
      requests: {cpu: 100m, memory: 128Mi}
      limits: {memory: 2Gi}  # above the limit of one page, so that no page restarts the container

controller:
  enabled: true
  variantLabel: dodona/variant
  # Canaries from one Deployment, in the namespaces of services. Runs two replicas.
  canary:
    enabled: false
    # Lets stable pods become ready while no controller runs. It is installed only if the
    # cluster serves MutatingAdmissionPolicy; pass --api-versions to helm template.
    admissionPolicy: true
    # Deletes the pods of a rolled-back canary, if the cluster serves ValidatingAdmissionPolicy.
    # By default it is on, unless admissionPolicy is false or the release already runs canaries
    # without it. With helm template, it is off by default.
    #   removeRolledBack: true
  resources:
    requests: {cpu: 50m, memory: 128Mi}

# dona proxy, on port 8080. It follows the ingress rules unless args has --service.
proxy:
  enabled: false
  replicas: 2
  # The addresses or CIDR ranges of your ingress controller, whose X-Forwarded-* headers are
  # believed. Without them, all visitors behind one ingress pod have the same address.
  trustedProxies: []
  # Once a boundary exists, the proxy needs its region in args, such as --region=eu-west.
  # docs/services/residency.md shows how to take the region from the node's label.
  # The service name in its identity, for sharing rules.
  caller: dona-proxy
  service: {type: ClusterIP, annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 64Mi}

# The egress gateway, on port 3128. It becomes ready when the pool has a usable proxy.
gateway:
  enabled: false
  replicas: 2
  # The gateway section of its configuration file; requires clients, or anybody: true.
  #   secrets: [crawler]
  #   config:
  #     clients: [{name: crawler, passwordFile: /etc/dona/secrets/crawler/password}]
  config: {}
  service: {type: ClusterIP, annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 64Mi}

checker:
  enabled: false
  replicas: 1
  # Its configuration file.
  config: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}

# A ServiceMonitor for the hosts and a PodMonitor for the other components. They require
# Prometheus Operator.
monitoring:
  enabled: false
  # A Secret with a viewer's API token in the key "token".
  tokenSecret: ""
  # The labels by which your Prometheus selects monitors, such as {release: prometheus}.
  labels: {}

# The sidecar that renews the identity of the proxy, gateway and checker.
agent:
  resources:
    requests: {cpu: 10m, memory: 32Mi}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
