package dona_test

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
)

func TestExpiredConnectionDoesNotProlongTheBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := deploy(hostA)
		d.up(hostA, moved(7))
		defer d.downAll()
		h := d.hosts[hostA]
		reject := func(err error) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.watchErr = err
		}
		reject(reasontest.Error(codes.Unauthenticated, protocol.StaleCertificate, "the client certificate has expired; reconnect with a new one"))
		c := d.client(t, hostA, 0.99)
		defer c.Close()
		svc := c.Service("checkout")
		<-time.After(2 * time.Minute)
		before := len(d.watches(hostA))
		<-time.After(time.Minute)
		if n := len(d.watches(hostA)) - before; n < 12 {
			t.Errorf("%d attempts in a minute, want one at least every 5 s", n)
		}
		reject(nil)
		after(t, 5*time.Second, "ready", func() bool { return svc.Status().Version == 7 })
	})
}
