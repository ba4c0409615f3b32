package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/svid"
)

// obtain gets the SVID that follows current, which is nil at the first start. It renews
// current if it can, and uses the token if current is revoked or about to expire.
func (c *Config) obtain(ctx context.Context, current *SVID) (*SVID, error) {
	if current == nil || svid.IssuedForServiceAccount(current.X509.Certificates[0]) && c.Token != nil {
		return c.enroll(ctx, current)
	}
	next, err := c.renew(ctx, current)
	revoked := status.Code(err) == codes.Unauthenticated
	usable := !revoked && !current.clockWentBack() && time.Until(current.Expires()) > lifeOf(current)/10
	if err == nil || c.Token == nil || usable {
		return next, err
	}
	next, failed := c.enroll(ctx, current)
	if failed != nil {
		return nil, errors.Join(failed, err)
	}
	return next, nil
}

// attemptTimeout leaves time for another attempt before a short-lived SVID expires.
func attemptTimeout(current *SVID) time.Duration {
	if current == nil {
		return within
	}
	return min(max(lifeOf(current)/4, 2*time.Second), within)
}

func (c *Config) renew(ctx context.Context, current *SVID) (*SVID, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout(current))
	defer cancel()
	if !current.expired() {
		next, err := Renew(ctx, c.Hosts, current.source())
		if err == nil || !current.clockWentBack() {
			return next, err
		}
	}
	config, err := hostTLS(c.CAFile, current)
	if err != nil {
		return nil, err
	}
	config.GetClientCertificate = tlsconfig.GetClientCertificate(current.X509)
	renew := func(ctx context.Context, address string) (*SVID, error) {
		next, err := renewAt(ctx, address, config, current.ID())
		if err != nil && strings.Contains(err.Error(), "does not look like a TLS handshake") {
			err = fmt.Errorf("the bootstrap listener at %s does not use TLS, so it cannot renew an expired SVID", address)
		}
		return next, err
	}
	return firstSuccess(ctx, append(attemptsAt(c.Bootstrap, renew), c.discovered(current, renew)...))
}

func (c *Config) enroll(ctx context.Context, current *SVID) (*SVID, error) {
	token, err := c.Token(ctx)
	if err != nil {
		return nil, fmt.Errorf("token: %w", err)
	}
	req := Request{Token: token, Service: c.Service, Path: c.Path, CAFile: c.CAFile}
	if current != nil { // the identity must not change while it is in use
		req.Service, req.Path = "", strings.TrimPrefix(current.ID().Path(), "/")
		if service, ok := strings.CutPrefix(req.Path, "svc/"); ok {
			req.Service, req.Path = service, ""
		}
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout(current))
	defer cancel()
	at := func(secure bool) issuer {
		return func(ctx context.Context, address string) (*SVID, error) {
			return redeem(ctx, address, req, current, secure)
		}
	}
	return firstSuccess(ctx, append(attemptsAt(c.Bootstrap, at(c.CAFile != "")), c.discovered(current, at(true))...))
}

// An issuer requests an SVID at one address, and an attempt has its address bound.
type (
	issuer  func(ctx context.Context, address string) (*SVID, error)
	attempt func(ctx context.Context) (*SVID, error)
)

// attemptsAt returns one attempt for each address in a comma-separated list.
func attemptsAt(addresses string, issue issuer) (attempts []attempt) {
	for address := range strings.SplitSeq(addresses, ",") {
		if address = strings.TrimSpace(address); address != "" {
			attempts = append(attempts, func(ctx context.Context) (*SVID, error) { return issue(ctx, address) })
		}
	}
	return attempts
}

// discovered returns an attempt at the bootstrap listener of each host, if discovery is on
// and the hosts can be verified.
func (c *Config) discovered(current *SVID, issue issuer) []attempt {
	if c.Bootstrap != "" && !c.Discover || c.CAFile == "" && current == nil {
		return nil
	}
	return attemptsAt(c.Hosts, func(ctx context.Context, host string) (*SVID, error) {
		config, err := hostTLS(c.CAFile, current)
		if err != nil {
			return nil, err
		}
		address, err := findBootstrap(ctx, host, config)
		if err != nil {
			return nil, err
		}
		return issue(ctx, address)
	})
}

// hedgeDelay is how long an attempt runs alone. A host that is frozen, or is waiting for
// its store, delays a renewal by this much.
const hedgeDelay = 500 * time.Millisecond

// firstSuccess starts the attempts in order, each when one has failed or after hedgeDelay.
// If all fail, it returns the most informative error.
func firstSuccess(ctx context.Context, attempts []attempt) (_ *SVID, err error) {
	type result struct {
		svid *SVID
		err  error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, len(attempts))
	for started, failed := 0, 0; failed < len(attempts); {
		var hedge <-chan time.Time
		if started < len(attempts) {
			try := attempts[started]
			running.Go(func() {
				svid, err := try(ctx)
				results <- result{svid, err}
			})
			started, hedge = started+1, time.After(hedgeDelay)
		}
		select {
		case <-hedge:
		case r := <-results:
			if r.err == nil {
				return r.svid, nil
			}
			if failed++; err == nil || detail(r.err) > detail(err) {
				err = r.err
			}
		}
	}
	return nil, cmp.Or(err, errors.New("no address is configured"))
}

// detail ranks errors: a host that is down says less about the cause than one that
// responded, and a rejection says most.
func detail(err error) int {
	switch {
	case !temporary(err):
		return 2
	case !strings.Contains(err.Error(), "dial tcp"):
		return 1
	}
	return 0
}
