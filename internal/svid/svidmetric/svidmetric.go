// Package svidmetric exports the expiry of a program's own certificate, for the host, dona
// proxy, the gateway and the checker.
package svidmetric

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
)

// expiring is a source such as identity.Rotating, whose GetX509SVID fails after the expiry.
type expiring interface{ Expires() time.Time }

// Expiry returns the gauge for the SVID in source.
func Expiry(source x509svid.Source) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "dona_identity_expiry_timestamp_seconds", Help: "When this program's own certificate expires, in Unix time; 0 if it cannot be read.",
	}, func() float64 {
		if r, ok := source.(expiring); ok {
			return float64(r.Expires().Unix())
		}
		svid, err := source.GetX509SVID()
		if err != nil {
			return 0
		}
		return float64(svid.Certificates[0].NotAfter.Unix())
	})
}
