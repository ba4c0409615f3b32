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
type exposureError struct {
	address, want string
	cannotClose   error // nil unless dona has tried to close the port
}

func (e *exposureError) Error() string {
	text := fmt.Sprintf("the application listens on %s, where callers can bypass mTLS; make it listen only on %s", e.address, e.want)
	if e.cannotClose != nil {
		text += fmt.Sprintf(" (dona cannot close the port: %v)", e.cannotClose)
	}
	return text
}

// checkExposure updates the endpoint's ExposedAddress. It returns a *relocation if that requires a
// new registration, and with RefuseExposure an *exposureError unless the port can be closed.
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
		return s.closePort(exposed)
	case exposed != "":
		s.Log.Warn("other machines can reach the application without mTLS", "address", exposed)
	}
	s.Endpoint.ExposedAddress = exposed
	if s.registration != nil {
		return &relocation{s.Endpoint, s.Health}
	}
	return nil
}

// closePort returns an *exposureError if the port stays open. An application that has chosen one
// address is meant to be reached there, so that is not closed.
func (s *supervisor) closePort(exposed string) error {
	refusal := &exposureError{address: exposed, want: s.appAddress()}
	if address, err := netip.ParseAddrPort(exposed); err != nil || !address.Addr().IsUnspecified() {
		return refusal
	}
	if refusal.cannotClose = s.port.close(&s.Config); refusal.cannotClose != nil {
		return refusal
	}
	return nil
}

// reopenPort must wait until the command has stopped.
func (s *supervisor) reopenPort() {
	if err := s.port.reopen(); err != nil {
		s.Log.Warn("cannot remove the nftables rule; it ends with dona", "error", err)
	}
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
