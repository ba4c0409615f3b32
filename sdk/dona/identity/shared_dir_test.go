package identity_test

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// Instances share an identity directory, so one may start while another saves a renewal.
func TestOpenDuringARenewal(t *testing.T) {
	ca := svidtest.NewCA(t, "example.org")
	dir := t.TempDir()
	renew := func() error {
		return identity.Save(dir, &identity.SVID{X509: ca.Issue("/svc/web"), Bundle: ca.Bundle()})
	}
	fatal(t, renew())
	for range 30 {
		var saved atomic.Bool
		var readers sync.WaitGroup
		for range 4 {
			readers.Go(func() {
				for !saved.Load() {
					files, err := svidfile.Open(dir, svidfile.Options{})
					if err != nil {
						t.Error(err)
						return
					}
					_ = files.Close()
				}
			})
		}
		err := renew()
		saved.Store(true)
		readers.Wait()
		fatal(t, err)
	}
}
