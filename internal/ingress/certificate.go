package ingress

import (
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxProblemBytes is as much of a problem as a host shows.
const maxProblemBytes = 1 << 10

// ReportCertificate implements dona.Ingress.ReportCertificate, which documents it.
func (i *Ingress) ReportCertificate(domain string, expires time.Time, problem error) {
	service := i.config.Service
	if rules := i.Rules(); len(rules) > 0 {
		// Without a rule for exactly this name, any service of the ingress is better than none.
		at := slices.IndexFunc(rules, func(r ingressrule.Rule) bool { return r.Host == domain })
		service = rules[max(at, 0)].Service
	}
	if service == "" || problem == nil {
		return
	}
	text := problem.Error()
	i.client.Reporter().Certificate(service, &donav1.CertificateProblem{
		Domain:      strings.ToValidUTF8(domain, ""),
		ExpiresUnix: max(expires.Unix(), 0),
		Error:       strings.ToValidUTF8(text[:min(len(text), maxProblemBytes)], ""),
	})
}
