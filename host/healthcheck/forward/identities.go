package forward

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/identity"
)

const (
	// Each issuance is audited, so one SVID serves many checks. Its key stays in this process.
	lifetime = time.Hour
	// minAge limits the issuances for an endpoint whose handshakes keep failing.
	minAge = time.Minute
)

// An IssueFunc is [identity.Issuer.ForProbe].
type IssueFunc func(ctx context.Context, service string, ttl time.Duration) (*identity.SVID, error)

// A credential is an identity.Source of the SDK.
type credential struct {
	*x509svid.SVID
	*x509bundle.Bundle

	issued, expires time.Time
	renewal         time.Time // guarded by identities.mu
}

// identities keeps the SVID of each service's probe.
type identities struct {
	issue IssueFunc

	mu  sync.Mutex
	all map[string]*credential
}

func (i *identities) get(ctx context.Context, service string) (*credential, error) {
	if i.issue == nil {
		return nil, errors.New("it issues no identities; set bootstrap.listen, or give the probe a port")
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	now := time.Now()
	if c := i.all[service]; c != nil && now.Before(c.renewal) {
		return c, nil
	}
	maps.DeleteFunc(i.all, func(_ string, c *credential) bool { return !now.Before(c.expires) })
	next, err := i.create(ctx, service)
	if err == nil {
		i.all[service] = next
		return next, nil
	}
	if c := i.all[service]; c != nil {
		return c, nil
	}
	return nil, err
}

// doubt renews an SVID early, because its CA or its trust bundle may have been replaced.
func (i *identities) doubt(service string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.all[service]; c != nil && c.issued.Add(minAge).Before(c.renewal) {
		c.renewal = c.issued.Add(minAge)
	}
}

func (i *identities) create(ctx context.Context, service string) (*credential, error) {
	issued, err := i.issue(ctx, service, lifetime)
	if err != nil {
		return nil, err
	}
	svid, err := x509svid.Parse(issued.Cert, issued.Key)
	if err != nil {
		return nil, err
	}
	bundle, err := x509bundle.Parse(svid.ID.TrustDomain(), issued.Bundle)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	return &credential{SVID: svid, Bundle: bundle, issued: now, expires: issued.Expires, renewal: now.Add(issued.Expires.Sub(now) / 2)}, nil
}
