package proxycheck

import (
	"net/http"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Vendors sell many logins or ports at one host name, and limit the connections of the whole
// account. dona pool check and the hosts share two rules that adapt to such a limit:
//
//   - [Window] limits the checks of one address, unless the concurrency is explicit.
//   - Checks that a vendor rejected while others were in flight are repeated in rounds, each
//     with at most [RepeatLimit] in flight and no other check of that host name. A rejection
//     counts when the check ran alone, or when the vendor accepted no check of its round.
//     Dead proxies therefore cost one round, and never lower the limit of other checks.
//
// dona pool check has no later check to correct a result, so it also waits for a blocked account.

// Outcome is the part of a check's result that these rules use.
type Outcome struct {
	Result  controlplanev1.HealthObservation_Result
	Class   controlplanev1.ErrorClass
	Status  uint32
	Latency time.Duration
}

func (o Outcome) failed() bool { return o.Result == controlplanev1.HealthObservation_RESULT_FAILURE }

// Passed reports whether a check succeeded.
func (o Outcome) Passed() bool { return o.Result == controlplanev1.HealthObservation_RESULT_SUCCESS }

// TimedOut reports whether a check failed for lack of a response.
func (o Outcome) TimedOut() bool {
	return o.failed() && o.Class == controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT
}

// Rejected reports whether a check failed in a way that a connection limit can explain.
func (o Outcome) Rejected() bool {
	if !o.failed() {
		return false
	}
	switch o.Class {
	case controlplanev1.ErrorClass_ERROR_CLASS_RESET, controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH, controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS:
		return true
	case controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS:
		// The status of a plain HTTP request may be the proxy's own.
		switch o.Status {
		case http.StatusPaymentRequired, http.StatusForbidden, http.StatusTooManyRequests, http.StatusServiceUnavailable:
			return true
		}
		return o.Status > http.StatusGatewayTimeout // vendors invent such codes
	}
	return false
}

// Accepted reports whether a check occupied one of the vendor's connections.
func (o Outcome) Accepted() bool {
	wrongResponse := o.failed() && o.Class == controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS && !o.Rejected()
	return o.Passed() || o.TimedOut() || wrongResponse
}

// RepeatLimit returns the concurrency at which to repeat a check that was rejected with
// inFlight checks at its host name, including itself. previous is the limit of that attempt,
// or 0 if it was the first. A result of 0 means that the rejection counts.
func RepeatLimit(inFlight, previous int) int {
	if previous > 0 {
		inFlight = min(inFlight, previous)
	}
	return inFlight / 2
}

const (
	// MinWindow is the initial and smallest limit of a [Window].
	MinWindow = 16

	maxCredit   = 1024
	failureCost = 4
	slowPass    = 4 * time.Second // the vendor may be queueing checks
)

// Window limits the concurrent checks at each address of one host name. It starts to grow
// after two full windows have passed, because a short list gains too little to risk a
// rejection. The zero value is ready to use.
type Window struct{ credit int }

// Limit returns how many checks may be in flight at one address.
func (w Window) Limit() int { return max(MinWindow, w.credit-MinWindow) }

// After returns the window that follows a check's outcome.
func (w Window) After(o Outcome) Window {
	switch {
	case o.Passed() && o.Latency < slowPass:
		w.credit = min(w.credit+1, maxCredit)
	case o.Rejected() || o.TimedOut():
		w.credit = max(w.credit-failureCost, 0)
	}
	return w
}
