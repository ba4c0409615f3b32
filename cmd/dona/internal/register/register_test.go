package register

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
)

func TestOnlyLastingRejectionsStopTheApplication(t *testing.T) {
	for _, c := range []struct {
		code    codes.Code
		reason  protocol.Reason
		message string
		want    bool
	}{
		{codes.Unauthenticated, protocol.StaleCertificate, "the client certificate has expired; reconnect with a new one", false},
		{codes.Unavailable, protocol.StoreUnavailable, "the store is unavailable", false},
		{codes.Unauthenticated, "", "the client certificate has been revoked", true},
		{codes.PermissionDenied, "", "this identity may not call this method", true},
	} {
		if got := permanent(fmt.Errorf("register: %w", reasontest.Error(c.code, c.reason, c.message))); got != c.want {
			t.Errorf("%s: permanent is %t", c.message, got)
		}
	}
}

func TestReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			s    supervisor
			want int
		}{
			"starting":                 {supervisor{}, 0},
			"registered but unhealthy": {supervisor{served: true}, 0},
			"waiting for a host":       {supervisor{healthySince: time.Now()}, 0},
			"registered":               {supervisor{healthySince: time.Now(), served: true}, 1},
			"hosts are down":           {supervisor{healthySince: time.Now().Add(-readyWithoutHost)}, 1},
		} {
			reports := 0
			c.s.Ready = func() { reports++ }
			c.s.reportReady()
			c.s.reportReady()
			if reports != c.want {
				t.Errorf("%s: got %d reports, want %d", name, reports, c.want)
			}
		}
	})
}
