package forward

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// One address of a vendor may lead to another exit with each connection. So a request that has no
// untried proxy left spends its remaining retries on the tried ones.

// repeatTried returns a proxy that the request has already failed through, or nil. Only the last
// failure of each proxy may count against it, so the earlier one is reported as inconclusive.
func (c *client) repeatTried() Lease {
	attemptFailed := c.failedAttempt == c.count // and is not just slow
	if !attemptFailed || c.unlisted {
		return nil
	}
	for i, f := range c.failures {
		ejected, banned := c.s.outliers.Excluded(c.routing, c.site, f.ProxyID)
		excluded := ejected || banned || c.isBanned(f.ProxyID)
		if excluded || !mayDependOnExit(f) {
			continue
		}
		if lease, _ := c.pickProxy(c.routing, f.ProxyID); lease != nil {
			c.report(&f.Outcome)
			c.failures = slices.Delete(c.failures, i, i+1)
			return lease
		}
	}
	return nil
}

// mayDependOnExit is false for a failure that a new connection would only repeat, or make worse.
func mayDependOnExit(f outlier.Failure) bool {
	switch f.Class {
	case controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH, controlplanev1.ErrorClass_ERROR_CLASS_TLS:
		return false
	case controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL: // an invalid HTTP response is the same from every exit
		return f.Stage == controlplanev1.Outcome_STAGE_TUNNEL
	}
	deniedOrLate := f.Status/100 == 4 || f.Status == http.StatusGatewayTimeout
	return !deniedOrLate && f.Cause != outlier.Ban && f.Cause != outlier.Unrelated
}
