package mtls

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
)

type countingHandler struct {
	slog.Handler
	records atomic.Int32
}

func (*countingHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h *countingHandler) Handle(context.Context, slog.Record) error {
	h.records.Add(1)
	return nil
}

func TestAPlaintextCallerIsLoggedUntilItDisconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &countingHandler{}
		gate, err := NewGate(svidtest.NewCA(t, "example.org").Source("/svc/pay"), slog.New(log))
		if err != nil {
			t.Fatal(err)
		}
		server := &Server{ServerConfig: ServerConfig{AllowPlaintext: true}, Gate: gate}
		raw, _ := net.Pipe()
		conn := &Conn{Conn: raw, gate: gate}
		admit := func(isHealthCheck bool) {
			if _, err := server.Admit(Call{Origin: OriginOf(conn), IsHealthCheck: isHealthCheck}); err != nil {
				t.Fatal(err)
			}
		}
		expectAfter := func(wait time.Duration, want int32) {
			t.Helper()
			time.Sleep(wait)
			if got := log.records.Load(); got != want {
				t.Errorf("got %d warnings, want %d", got, want)
			}
		}
		admit(true)
		expectAfter(5*time.Minute, 0)
		admit(false)
		admit(false)
		expectAfter(150*time.Second, 3)
		_ = conn.Close()
		expectAfter(5*time.Minute, 3)
	})
}
