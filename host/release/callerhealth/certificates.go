package callerhealth

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/text"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// certificateAlarmFor is how long an alarm outlasts its last report.
	certificateAlarmFor = time.Minute
	// maxCertificates limits the alarms of one service.
	maxCertificates = 20
	maxDomainBytes  = 253
)

// certificates are the problems that this host's proxies have reported, by service and domain.
type certificates struct {
	mu        sync.Mutex
	byService map[string]map[string]certificateAlarm
}

type certificateAlarm struct {
	text     string
	reported time.Time
}

func (c *certificates) observe(service string, problems []*donav1.CertificateProblem) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byService == nil {
		c.byService = map[string]map[string]certificateAlarm{}
	}
	if c.byService[service] == nil {
		c.byService[service] = map[string]certificateAlarm{}
	}
	alarms := c.byService[service]
	for _, p := range problems {
		domain := text.Clip(p.GetDomain(), maxDomainBytes)
		if _, known := alarms[domain]; known || len(alarms) < maxCertificates {
			line := fmt.Sprintf("service %s: the certificate of %s %s: %s", service, domain, validity(p.GetExpiresUnix()), p.GetError())
			alarms[domain] = certificateAlarm{text.Line(line), time.Now()}
		}
	}
}

func validity(expiresUnix int64) string {
	expires := time.Unix(expiresUnix, 0).UTC()
	switch {
	case expiresUnix == 0:
		return "is missing"
	case time.Now().After(expires):
		return "expired at " + expires.Format(time.RFC3339)
	}
	return "expires at " + expires.Format(time.RFC3339)
}

// CertificateAlarms lists the certificates that a proxy cannot obtain, renew or save.
func (t *Tracker) CertificateAlarms() (all []alarm.Alarm) {
	c := &t.certificates
	c.mu.Lock()
	defer c.mu.Unlock()
	for service, alarms := range c.byService {
		maps.DeleteFunc(alarms, func(_ string, a certificateAlarm) bool { return time.Since(a.reported) > certificateAlarmFor })
		if len(alarms) == 0 {
			delete(c.byService, service)
		}
		for domain, a := range alarms {
			all = append(all, alarm.Alarm{ID: service + "/" + domain, Service: service, Text: a.text})
		}
	}
	alarm.Sort(all)
	return all
}
