package proxy

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/doctable"
	"github.com/dodona-project/dodona/internal/testing/doctable/metrictable"
)

func TestReferenceTables(t *testing.T) {
	s := &Server{}
	registry := newMetrics(s).registry
	registry.MustRegister(expiryCollector{s})
	doctable.Check(t, doctable.Metrics, "## dona proxy", metrictable.Of(t, registry, "dona_proxy_request_duration_seconds"))
}
