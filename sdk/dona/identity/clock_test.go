package identity_test

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

func TestSVIDIsReplacedAfterTheClockWentBack(t *testing.T) {
	for via, want := range map[string]int{"renewal": 1, "token": 2} {
		h := newFakeHost(t, 12*time.Hour, "/host/h1") // less than the life of its CA
		h.mu.Lock()
		h.uses, h.deaf = 2, via == "token"
		h.mu.Unlock()
		r := rotating(t, identity.Config{Hosts: h.hosts, Bootstrap: h.first, Token: good})
		first := valid(t, r)
		identity.SetClockBack(r, 3*time.Hour)
		donatest.Until(t, "a new SVID", func() bool { return valid(t, r) != first })
		if got := h.count(via); got != want {
			t.Errorf("got %d SVIDs by %s, want %d", got, via, want)
		}
	}
}
