package agent

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/dodona-project/dodona/sdk/dona/identity"
)

const (
	renewalPoll = 250 * time.Millisecond
	staleLock   = 30 * time.Second
)

// RenewFiles keeps the SVID in dir renewed until ctx ends. files must reload dir on
// change. It renews after about two thirds of the remaining lifetime, so it never
// acts while an agent that renews at half of it maintains the same directory.
func RenewFiles(ctx context.Context, hosts, dir string, files identity.Source, log *slog.Logger) {
	// Polling the wall clock also covers a suspended machine.
	tick := time.NewTicker(renewalPoll)
	defer tick.Stop()
	var expires, due time.Time
	for {
		if svid, err := files.GetX509SVID(); err == nil && !svid.Certificates[0].NotAfter.Equal(expires) {
			expires = svid.Certificates[0].NotAfter
			due = expires.Add(-time.Duration(float64(time.Until(expires)) * (0.3 + 0.08*rand.Float64())))
		}
		if now := time.Now(); now.After(due) && now.After(expires) {
			log.Error("the identity has expired; replace it with dona svid issue", "dir", dir, "expires", expires)
			due = now.Add(time.Minute)
		} else if now.After(due) {
			svid, err := identity.Renew(ctx, hosts, files)
			if err == nil {
				err = saveExclusively(dir, svid)
			}
			if err != nil && ctx.Err() == nil {
				log.Warn("could not renew the identity; retrying", "dir", dir, "expires", expires, "error", err)
			}
			due = time.Now().Add(min(max(time.Until(expires)/10, time.Second), time.Minute))
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// saveExclusively prevents processes that share dir from leaving one's key next to
// another's certificate.
func saveExclusively(dir string, svid *identity.SVID) error {
	lock := filepath.Join(dir, ".renewing")
	if info, err := os.Stat(lock); err == nil && time.Since(info.ModTime()) > staleLock {
		_ = os.Remove(lock) // left by a crash
	}
	if err := os.Mkdir(lock, 0o700); err != nil {
		return fmt.Errorf("lock the identity directory: %w", err)
	}
	defer func() { _ = os.Remove(lock) }()
	return identity.Save(dir, svid)
}
