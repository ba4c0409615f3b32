package register

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// exposureInterval is how often a healthy application's listeners are inspected again.
const exposureInterval = time.Minute

// exposureError means that other machines can reach the application without mTLS.
type exposureError struct{ address, want string }

func (e *exposureError) Error() string {
	return fmt.Sprintf("the application listens on %s, where callers can bypass mTLS; make it listen only on %s", e.address, e.want)
}

// checkExposure updates the endpoint's ExposedAddress. It returns a *relocation if that requires a
// new registration, and an *exposureError with RefuseExposure.
func (s *supervisor) checkExposure(ctx context.Context) error {
	if s.AppAddress == "" {
		return nil
	}
	s.exposureChecked = time.Now()
	exposed, listening := s.exposedAddress(ctx)
	switch {
	case !listening, exposed == s.Endpoint.ExposedAddress:
		return nil
	case s.RefuseExposure:
		return &exposureError{exposed, s.appAddress()}
	case exposed != "":
		s.Log.Warn("other machines can reach the application without mTLS", "address", exposed)
	}
	s.Endpoint.ExposedAddress = exposed
	if s.registration != nil {
		return &relocation{s.Endpoint, s.Health}
	}
	return nil
}

// exposedAddress returns an address other than loopback at which the application's port is open, or "".
// The mTLS port may have the same number.
func (s *supervisor) exposedAddress(ctx context.Context) (exposed string, listening bool) {
	_, port, _ := net.SplitHostPort(s.appAddress()) // it has been validated
	own, _ := netip.ParseAddrPort(s.Endpoint.Address)
	addresses := slices.DeleteFunc(listenAddresses(ctx, port), func(a netip.AddrPort) bool { return a == own })
	for _, address := range addresses {
		if address.Addr().IsLoopback() {
			continue
		}
		if s.Command == nil || !isUnrelated(address, s.Command.Process.Pid) {
			return address.String(), true
		}
	}
	return "", len(addresses) > 0
}

// refuse stops an exposed command, and reports a crash, so that a watch of its variant gets a result.
func (s *supervisor) refuse(ctx context.Context, cause *exposureError) {
	atStartup := s.registration == nil
	err := s.setHealth(context.WithoutCancel(ctx), healthChange{cause: cause})
	s.stopChild() // first, because no host may be available
	if err == nil && atStartup {
		s.awaitCrashRecord(ctx)
	}
	s.deregister(context.WithoutCancel(ctx), s.registration, s.starting)
}
