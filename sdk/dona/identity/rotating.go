package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/polling"
	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const (
	pollInterval = time.Second // for Dir and the clock, which may jump after a suspend
	leastWait    = 200 * time.Millisecond
	outageWait   = 5 * time.Second // at most, between attempts without a valid SVID
	recoveryWait = time.Second     // that a handshake waits for an expired SVID to be renewed
)

// Config configures [NewRotating]. Set Token, Dir or both.
type Config struct {
	Hosts     string // comma-separated host:port addresses of the hosts that renew the SVID
	Bootstrap string // bootstrap listeners, in the same form: for tokens and expired SVIDs
	Service   string // as in Request
	Path      string // as in Request
	CAFile    string // PEM trust bundle for TLS to Bootstrap; empty = plaintext

	// Discover also uses the bootstrap listeners that Hosts advertise, always over TLS. It
	// is implied if Bootstrap is empty.
	Discover bool

	// Token returns the token to enroll with: at the first start, and when the SVID is revoked
	// or about to expire and cannot be renewed. If it is nil, Dir must contain an SVID. A
	// Kubernetes service account token is required for every renewal, so reread its file.
	Token func(ctx context.Context) (string, error)

	// Dir, if set, is a directory that stores the SVID for the next start and for other
	// programs. An SVID that another program saves there is loaded.
	Dir string

	// AllowExpired makes NewRotating return immediately if the SVID in Dir has expired, and
	// recover in the background.
	AllowExpired bool

	// Expired, if set, is called after each attempt that cannot succeed without help: the
	// SVID has expired, a host has denied its renewal, and the token is missing or was
	// rejected. Attempts continue, so a new token or a new SVID in Dir is picked up. It
	// must not call Close.
	Expired func(error)

	Log *slog.Logger // nil = no logging
}

// Rotating is a [Source] that renews its SVID at about half of its lifetime, and retries with
// backoff if that fails. An expired SVID is renewed within the hosts' identity.renew_grace, or
// else replaced using a token. It is safe for concurrent use.
type Rotating struct {
	config Config
	now    atomic.Pointer[SVID]
	failed atomic.Pointer[error] // of the newest attempt; nil = it worked

	mu      sync.Mutex
	changed chan struct{} // closed when there is a new SVID

	// Used only by first and run.
	files   *svidfile.Source // nil until Dir is readable
	onDisk  *x509svid.SVID   // as last read from files
	unsaved bool

	wake   chan struct{} // a host is reachable, so retry now
	cancel context.CancelFunc
	done   chan struct{}
}

// NewRotating loads the SVID in Config.Dir, renews it if it has expired, or enrolls with a
// token. It retries until ctx is done, but returns a host's rejection immediately. Renewal then
// runs in the background until you call Close.
func NewRotating(ctx context.Context, c Config) (*Rotating, error) {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	r := &Rotating{config: c, changed: make(chan struct{}), wake: make(chan struct{}, 1), done: make(chan struct{})}
	if err := r.first(ctx); err != nil {
		r.closeDir()
		return nil, err
	}
	life, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	go func() { defer close(r.done); defer r.closeDir(); r.run(life) }()
	return r, nil
}

// Close stops renewal. The current SVID remains usable until it expires.
func (r *Rotating) Close() {
	r.cancel()
	<-r.done
}

// Current returns the SVID and a channel that is closed when it is replaced.
func (r *Rotating) Current() (*SVID, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.now.Load(), r.changed
}

// Expires returns the time at which the current SVID expires or has expired.
func (r *Rotating) Expires() time.Time { return r.now.Load().Expires() }

// GetX509SVID implements x509svid.Source. If the SVID has expired, it returns an error that
// includes the reason why renewal failed.
func (r *Rotating) GetX509SVID() (*x509svid.SVID, error) {
	s := r.now.Load()
	if err := checkExpiry(s.X509); err != nil {
		if why := r.failed.Load(); why != nil {
			err = fmt.Errorf("%w, and could not be renewed: %w", err, *why)
		}
		return nil, err
	}
	return s.X509, nil
}

// awaitRecovery is called during a handshake with a host. If the SVID has expired, it
// triggers a renewal and waits briefly, which spares the connection a round of backoff.
func (r *Rotating) awaitRecovery() {
	s, changed := r.Current()
	if !s.expired() {
		return
	}
	select {
	case r.wake <- struct{}{}:
	default:
	}
	select {
	case <-changed:
	case <-r.done:
	case <-time.After(recoveryWait):
	}
}

// GetX509BundleForTrustDomain implements x509bundle.Source.
func (r *Rotating) GetX509BundleForTrustDomain(domain spiffeid.TrustDomain) (*x509bundle.Bundle, error) {
	return r.now.Load().Bundle.GetX509BundleForTrustDomain(domain)
}

// first gets the SVID to begin with.
func (r *Rotating) first(ctx context.Context) error {
	if r.config.Dir != "" {
		switch err := r.loadDir(); {
		case err == nil && (r.config.AllowExpired || !r.now.Load().expired()):
			return nil
		case err == nil:
		case r.config.Token == nil:
			return fmt.Errorf("no bootstrap token and no valid SVID on disk: %w", err)
		case !errors.Is(err, os.ErrNotExist):
			r.config.Log.Warn("ignoring the SVID on disk", "error", err)
		}
	} else if r.config.Token == nil {
		return errors.New("a bootstrap token is required to obtain an SVID")
	}
	wait := leastWait
	var last error // why there is none yet, which a try that was cut short does not know
	for {
		err := r.rotate(ctx)
		if err == nil {
			return nil
		}
		if s := r.now.Load(); s != nil {
			err = errors.Join(checkExpiry(s.X509), err)
		}
		if ctx.Err() != nil {
			return cmp.Or(last, err)
		}
		last = err
		if !temporary(err) {
			return err
		}
		r.config.Log.Warn("no SVID yet", "error", err)
		if backoff.Sleep(ctx, jitter(wait)) != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
		wait = backoff.Double(wait, leastWait, outageWait)
	}
}

// temporary reports whether a retry may succeed; for joined errors, whether any may.
func temporary(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok { //nolint:errorlint // only errors.Join at the top
		return slices.ContainsFunc(joined.Unwrap(), temporary)
	}
	return slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Canceled, codes.Aborted, codes.Internal}, status.Code(err))
}

// meant refuses an SVID on disk that is another one's.
func (r *Rotating) meant(s *SVID) error {
	want := ""
	switch c := r.config; {
	case c.Service != "":
		want = "/svc/" + c.Service
	case c.Path != "":
		want = "/" + c.Path
	}
	if want != "" && s.ID().Path() != want {
		return fmt.Errorf("SVID was issued for %s", s.ID())
	}
	return nil
}

// run renews until ctx ends.
func (r *Rotating) run(ctx context.Context) {
	var scheduled *SVID
	var premature *SVID // the last one whose renewal was brought forward because the clock went back
	var next, attempted time.Time
	var wait time.Duration // after a failure
	for ctx.Err() == nil {
		r.syncDir()
		s := r.now.Load()
		if s != scheduled {
			scheduled, next, wait = s, r.renewal(s), 0
			if earliest := attempted.Add(leastWait); next.Before(earliest) { // this machine's clock may be ahead
				next = earliest
			}
		}
		if s != premature && s.clockWentBack() {
			premature, next = s, time.Time{}
		}
		if until := time.Until(next); until > 0 {
			select {
			case <-ctx.Done():
			case <-time.After(min(until, polling.Until(pollInterval))):
			case <-r.wake:
				if s.expired() {
					next = attempted.Add(leastWait)
				}
			}
			continue
		}
		expired := s.expired()
		err := r.rotate(ctx)
		attempted = time.Now().Round(0)
		if err == nil || ctx.Err() != nil {
			continue
		}
		r.failed.Store(&err)
		if wait = backOff(wait, lifeOf(s)); expired && temporary(err) {
			wait = min(wait, outageWait)
		}
		next = attempted.Add(jitter(wait))
		if !expired {
			r.config.Log.Warn("SVID renewal failed", "expires", s.Expires(), "again_in", time.Until(next).Round(time.Millisecond), "error", err)
			continue
		}
		r.config.Log.Error("the SVID has expired and could not be renewed", "expired", s.Expires(), "again_in", time.Until(next).Round(time.Millisecond), "error", err)
		if !temporary(err) && r.config.Expired != nil {
			_, cause := r.GetX509SVID()
			r.config.Expired(cmp.Or(cause, err))
		}
	}
}

// renewal is when half of an SVID's lifetime is over, give or take a tenth of it, by the
// wall clock.
func (r *Rotating) renewal(s *SVID) time.Time {
	if svid.IssuedForServiceAccount(s.X509.Certificates[0]) && r.config.Token == nil {
		return s.Expires() // only the agent that wrote it can renew it
	}
	return s.Expires().Add(-time.Duration(float64(lifeOf(s)) * (0.4 + 0.2*rand.Float64())))
}

// lifeOf is how long an SVID lives here.
func lifeOf(s *SVID) time.Duration { return max(s.Expires().Sub(s.got), 0) }

// backOff is the wait after a failure that follows one with the wait last: from a 200th
// of the SVID's life, by doubling, to a 20th.
func backOff(last, life time.Duration) time.Duration {
	least := min(max(life/200, leastWait), 5*time.Second)
	most := min(max(life/20, time.Second), time.Minute)
	return backoff.Double(last, least, most)
}

func jitter(d time.Duration) time.Duration {
	return backoff.Jitter(d-d/4, d+d/4)
}

// publish serves an SVID.
func (r *Rotating) publish(s *SVID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now.Store(s)
	r.failed.Store(nil)
	close(r.changed)
	r.changed = make(chan struct{})
}

// rotate gets, serves and saves the next SVID.
func (r *Rotating) rotate(ctx context.Context) error {
	s, err := r.config.obtain(ctx, r.now.Load())
	if err != nil {
		return err
	}
	r.publish(s)
	r.config.Log.Info("new SVID", "id", s.ID().String(), "expires", s.Expires())
	if r.config.Dir != "" {
		err := Save(r.config.Dir, s)
		if r.unsaved = err != nil; r.unsaved {
			r.config.Log.Warn("failed to save the SVID to disk; keeping it in memory and retrying", "dir", r.config.Dir, "error", err)
		}
	}
	return nil
}
