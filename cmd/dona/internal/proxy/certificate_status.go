package proxy

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/autotls"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/polling"
)

const (
	// A host clears the alarm of a problem that is not repeated for a minute.
	repeatProblems = 15 * time.Second
	// maxExpiryNotice is how early a certificate from files raises an alarm.
	maxExpiryNotice = 7 * 24 * time.Hour
)

func (s *Server) certificateStatuses() []autotls.Status {
	switch {
	case s.config.ACME != nil:
		return s.config.ACME.Statuses()
	case s.config.Certificate == nil:
		return nil
	}
	leaf := s.config.Certificate.Leaf()
	status := autotls.Status{Domain: leaf.Subject.CommonName, Expires: leaf.NotAfter}
	if len(leaf.DNSNames) > 0 {
		status.Domain = strings.ToLower(leaf.DNSNames[0])
	}
	status.Domain = cmp.Or(status.Domain, "the proxy")
	if time.Until(leaf.NotAfter) < min(leaf.NotAfter.Sub(leaf.NotBefore)/10, maxExpiryNotice) {
		status.Problem = errors.New("replace the files of the proxy's --tls-cert and --tls-key")
	}
	return []autotls.Status{status}
}

// reportCertificates sends the problems of certificates to the hosts, which raise alarms.
func (s *Server) reportCertificates(ctx context.Context) {
	var reported time.Time
	for backoff.Sleep(ctx, polling.Until(time.Second)) == nil {
		if time.Since(reported) < repeatProblems {
			continue
		}
		for _, status := range s.certificateStatuses() {
			ingress := s.ingressFor(status.Domain)
			if status.Problem != nil && ingress != nil {
				ingress.ReportCertificate(status.Domain, status.Expires, status.Problem)
				reported = time.Now()
			}
		}
	}
}

var expiryDesc = prometheus.NewDesc("dona_proxy_certificate_expiry_timestamp_seconds",
	"When the listener's certificate expires; 0 if there is none yet. The domain is empty for --tls-cert.", []string{"domain"}, nil)

// expiryCollector has a series for each name that is served now.
type expiryCollector struct{ server *Server }

func (expiryCollector) Describe(ch chan<- *prometheus.Desc) { ch <- expiryDesc }

func (c expiryCollector) Collect(ch chan<- prometheus.Metric) {
	for _, status := range c.server.certificateStatuses() {
		if c.server.config.ACME == nil {
			status.Domain = ""
		}
		ch <- prometheus.MustNewConstMetric(expiryDesc, prometheus.GaugeValue, float64(max(status.Expires.Unix(), 0)), status.Domain)
	}
}
