//go:build linux

package sidecar

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestSwitchAfterRestoringAStoreWhoseClockWasAhead(t *testing.T) {
	for name, mtls := range map[string]bool{"mtls": true, "plaintext": false} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t)
			s.dona("share set db --consumer pay")
			s.startTally("first", mtls)
			second := s.startTally("second", mtls)
			_, local := s.caller("pay", "tcp:db", "")
			s.session(local, "first")
			s.dona("store backup old.backup")

			host := s.cluster.Hosts[0]
			host.Stop(systest.Patience)
			ahead, err := embedded.Open(host.DataDir, embedded.Options{Clock: func() time.Time { return time.Now().AddDate(1, 0, 0) }})
			s.Must(err)
			s.Must(ahead.Update(t.Context(), store.Hard, func(tx store.Tx) error { return tx.Put("clock", nil) }))
			s.Must(ahead.Close())
			s.restart()
			s.awaitCallers("db", 1)
			s.dona("policy set db --primary second")
			s.session(local, "second")

			s.restoreAnew()
			s.awaitCallers("db", 1)
			s.dona("policy set db --primary first")
			s.session(local, "first")
			s.insertRows(local)
			s.expectNoRows(second)
		})
	}
}
