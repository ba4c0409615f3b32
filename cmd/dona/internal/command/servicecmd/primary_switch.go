package servicecmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// switchTimeout is how long endpoints and callers get to confirm a switch. A new primary alone may take 3 s.
const switchTimeout = 10 * time.Second

// awaitSwitch returns the state of a switch once nobody has to confirm it, or the time is over. It is
// nil if no primary was replaced.
func awaitSwitch(c *cliapp.Conn, service string) (*donav1.PrimarySwitch, error) {
	deadline := time.Now().Add(switchTimeout)
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		status, err := c.Status(service)
		if err != nil {
			return nil, unconfirmedSwitch("the switch is stored, but its result is unknown; run the command again (%v)", err)
		}
		last := status.GetConnections().GetLastSwitch()
		awaited := len(last.GetPendingPrimaries()) + len(last.GetUnconfirmedCallers())
		pending := awaited > 0 || slices.ContainsFunc(last.GetUnfenced(), (*donav1.UnfencedEndpoint).GetMayConfirm)
		if !pending || time.Now().After(deadline) {
			return last, nil
		}
		if err := backoff.Sleep(c.Ctx, pause); err != nil {
			return nil, err
		}
	}
}

// reportSwitch warns about the former primaries that are not fenced. It returns an error if a caller may
// still write to one, or the new primary may refuse sessions.
func reportSwitch(a *cliapp.App, last *donav1.PrimarySwitch) error {
	for _, former := range last.GetUnfenced() {
		a.Warnf("the former primary %s is not fenced, because %s", render.Clean(former.GetId()), render.Clean(former.GetReason()))
	}
	callers := render.Clean(strings.Join(last.GetUnconfirmedCallers(), ", "))
	if more := last.GetMoreUnconfirmedCallers(); more > 0 {
		callers += fmt.Sprintf(" and %d more", more)
	}
	switch {
	case callers != "":
		return unconfirmedSwitch("the switch applies, but these callers have not confirmed it and may still write to the former primary: %s; "+
			"stop that database, or run dona caller forget ID for a caller that has stopped", callers)
	case len(last.GetPendingPrimaries()) > 0:
		return unconfirmedSwitch("the switch applies, but the new primary %s has not confirmed it, and refuses sessions until it reaches a host",
			render.Clean(strings.Join(last.GetPendingPrimaries(), ", ")))
	}
	return nil
}

func unconfirmedSwitch(format string, args ...any) error {
	return &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: "UNCONFIRMED", Message: fmt.Sprintf(format, args...)}
}
