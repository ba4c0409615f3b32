package proxy

import "github.com/prometheus/client_golang/prometheus"

// Register adds a collector to the proxy's metrics.
func (s *Server) Register(c prometheus.Collector) { s.metrics.registry.MustRegister(c) }
