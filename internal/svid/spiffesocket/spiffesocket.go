// Package spiffesocket gets a program's identity from the SPIFFE Workload API, which a SPIRE
// agent or dona svid agent serves. The host, the CLI, the gateway and the checker call it.
package spiffesocket

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/logger"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
)

// Env is the standard variable for the API's address.
const Env = workloadapi.SocketEnv

// StartupWait is how long a server waits for its first SVID. An agent needs a few
// seconds to learn of a new workload.
const StartupWait = 30 * time.Second

// Source follows the agent's updates, and keeps the last SVID while it is unavailable.
type Source struct {
	*workloadapi.X509Source
	id spiffeid.ID
}

// ID returns the SPIFFE ID of the first SVID.
func (s *Source) ID() spiffeid.ID { return s.id }

// Open waits for an SVID. If the agent offers several, it uses the first that prefer
// accepts, or else the agent's default. prefer may be nil.
func Open(address string, wait time.Duration, prefer func(spiffeid.ID) bool) (*Source, error) {
	if err := workloadapi.ValidateAddress(address); err != nil {
		return nil, fmt.Errorf("%s must be an address such as unix:///run/spire/agent.sock, got %.120q: %w", Env, address, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	log := &lastError{Logger: logger.Null}
	source, err := workloadapi.NewX509Source(ctx,
		workloadapi.WithClientOptions(workloadapi.WithAddr(address), workloadapi.WithLogger(log)),
		workloadapi.WithDefaultX509SVIDPicker(func(svids []*x509svid.SVID) *x509svid.SVID {
			for _, svid := range svids {
				if prefer != nil && prefer(svid.ID) {
					return svid
				}
			}
			return svids[0] // go-spiffe rejects a response without SVIDs
		}))
	if err != nil {
		if cause := log.err.Load(); cause != nil {
			err = *cause
		}
		return nil, fmt.Errorf("%s: no SVID from %s within %s: %w", Env, address, wait, err)
	}
	svid, err := source.GetX509SVID()
	if err != nil {
		_ = source.Close()
		return nil, fmt.Errorf("%s: %w", Env, err)
	}
	return &Source{source, svid.ID}, nil
}

// lastError keeps the reason for the last retry, which go-spiffe only logs.
type lastError struct {
	logger.Logger
	err atomic.Pointer[error]
}

func (l *lastError) Errorf(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	l.err.Store(&err)
}
