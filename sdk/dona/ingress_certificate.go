package dona

import (
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxProblemBytes is as much of a problem as a host shows.
const maxProblemBytes = 1 << 10

// ReportCertificate reports a problem with the TLS certificate that visitors get for a domain.
// expires is zero if there is no certificate. A host raises an alarm for the domain's service, and
// clears it a minute after the last report. The call does not block.
func (i *Ingress) ReportCertificate(domain string, expires time.Time, problem error) {
	service := i.config.Service
	if rules := i.Table().Rules(); len(rules) > 0 {
		// Without a rule for exactly this name, any service of the ingress is better than none.
		at := slices.IndexFunc(rules, func(r ingressrule.Rule) bool { return r.Host == domain })
		service = rules[max(at, 0)].Service
	}
	if service == "" || problem == nil {
		return
	}
	text := problem.Error()
	i.client.reporter.Certificate(service, &donav1.CertificateProblem{
		Domain:      strings.ToValidUTF8(domain, ""),
		ExpiresUnix: max(expires.Unix(), 0),
		Error:       strings.ToValidUTF8(text[:min(len(text), maxProblemBytes)], ""),
	})
}
