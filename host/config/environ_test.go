package config_test

import (
	"slices"
	"testing"

	"github.com/dodona-project/dodona/host/config"
)

func TestUnknownVariablesOnlyWarn(t *testing.T) {
	environ := []string{
		"DONA_SERVICE_HOST=127.0.0.1", "DONA_SERVICE_PORT=7600", "DONA_HOST_SERVICE_PORT_GRPC_TLS=7600", "DONA_PORT=tcp://127.0.0.1:7600",
		"DONA_REDIS_PORT_6379_TCP=tcp://127.0.0.1:6379", "DONA_PORT_7600_TCP_ADDR=127.0.0.1",
		"DONA_LOG_LEVEL=warn", "DONA_API_TOKEN=x", "PATH=/bin", "DONA_LOGLEVEL=debug", "DONA_HTTP_PORT=80",
	}
	if c, err := config.Load("", environ, nil); err != nil || c.LogLevel != "warn" {
		t.Fatalf("Load: %v, %v", c, err)
	}
	if got, want := config.UnknownVariables(environ), []string{"DONA_LOGLEVEL", "DONA_HTTP_PORT"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
