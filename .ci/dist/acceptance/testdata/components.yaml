services:
  web: {namespace: system, serviceAccount: web}
plugins:
  initContainers:
    - {name: install, command: [dona, plugin, install, /local-first]}
    - {name: lock, command: [dona, plugin, lock]}
host:
  config:
    plugins:
      strategy:
        local-first: {required: true}
proxy:
  enabled: true
  args: [--service=web]
gateway:
  enabled: true
  secrets: [crawler]
  config:
    clients: [{name: crawler, passwordFile: /etc/dona/secrets/crawler/password}]
    upstreams: {allow: [loopback]}
checker:
  enabled: true
