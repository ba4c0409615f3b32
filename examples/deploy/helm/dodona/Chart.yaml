apiVersion: v2
name: dodona
description: Traffic control plane for service discovery, feature flags, canary rollouts and egress proxies
# make dist sets both versions in the packaged chart.
version: 0.0.0
appVersion: dev
# Sidecar containers are enabled by default from 1.29.
kubeVersion: ">=1.29.0-0"
