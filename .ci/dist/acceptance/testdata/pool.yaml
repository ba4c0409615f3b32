cluster: {id: default, environment: prod}
upstreams:
  - name: local
    protocol: http
    source: {type: static, proxies: ["127.0.0.1:PORT"]}
    allowAddresses: [loopback]
    check: {probeConfig: {allow: [loopback], basic_target: "127.0.0.1:PORT"}}
routings:
  - name: all
    upstreams: [{name: local}]
    targetPolicy: {allowPrivate: true, allowPorts: [PORT]}
