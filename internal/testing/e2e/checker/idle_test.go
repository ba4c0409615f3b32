package checker

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestIdleCheckerIsReady(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	c := p.startChecker("idle")
	c.WaitForOutput("nothing to check")
	systest.Until(t, "readiness without a stream", func() bool { return c.metric("connected") == "0" && c.ready() && c.metric("connected") == "0" })
	p.Kill()
	systest.Until(t, "the checker to miss its host", func() bool { return !c.ready() })
}
