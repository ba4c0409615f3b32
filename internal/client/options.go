package client

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/spec/name"
	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// Options are what the options of dona.Dial set. Start with [DefaultOptions].
type Options struct {
	Credentials   credentials.TransportCredentials
	Identity      identity.Source // of credentials; nil unless WithIdentity set them
	Dialer        func(context.Context, string) (net.Conn, error)
	Private       bool // connections of this client alone
	TrustDomain   string
	CacheDir      string
	NoCache       bool
	CallerService string
	CallerRegion  string
	CallerZone    string
	Interval      time.Duration
	FixedInterval bool
	Log           *slog.Logger
	Observer      Observer // nil = nobody
	Outliers      OutlierConfig
	StreamGrace   time.Duration
	Random        func() float64
	MTLSToAll     bool
	MTLSTo        []string // services
	ForwardsUnit  bool
}

// DefaultOptions returns the options of a client that sets none.
func DefaultOptions() *Options {
	return &Options{
		Credentials: insecure.NewCredentials(),
		CallerZone:  os.Getenv("DONA_ZONE"),
		Interval:    time.Second,
		Log:         slog.New(slog.DiscardHandler),
		Random:      rand.Float64,
	}
}

// normalize validates the options and resolves the cache directory.
func (o *Options) normalize() error {
	o.Interval = max(o.Interval, 10*time.Millisecond)
	if err := o.Outliers.normalize(); err != nil {
		return err
	}
	if err := o.checkMTLS(); err != nil {
		return err
	}
	if o.StreamGrace < 0 {
		return fmt.Errorf("stream grace period must not be negative, got %v", o.StreamGrace)
	}
	if o.CallerService != "" {
		if err := person.CheckOr(o.CallerService, name.Service); err != nil {
			return fmt.Errorf("caller service %w", err)
		}
	}
	if o.CallerRegion != "" {
		if err := name.Name(o.CallerRegion); err != nil {
			return fmt.Errorf("caller region %w", err)
		}
	}
	if o.CallerZone != "" {
		if err := name.Name(o.CallerZone); err != nil {
			return fmt.Errorf("caller zone (WithZone or DONA_ZONE) %w", err)
		}
	}
	if o.NoCache {
		o.CacheDir = ""
		return nil
	}
	if o.CacheDir == "" && o.TrustDomain != "" {
		if strings.ContainsAny(o.TrustDomain, `/\:`) || strings.HasPrefix(o.TrustDomain, ".") {
			return fmt.Errorf("trust domain %q must be a name such as prod.example.org", o.TrustDomain)
		}
		base, err := userCacheDir()
		if err != nil {
			o.Log.Warn("no cache directory; the snapshot cache is disabled", "error", err)
			return nil
		}
		o.CacheDir = filepath.Join(base, "dona", o.TrustDomain)
	}
	return nil
}

// ForwardsUnit reports whether calls carry their unit to the service that they call.
func (c *Client) ForwardsUnit() bool { return c.opts.ForwardsUnit }

// Options returns the client's options, which must not be modified.
func (c *Client) Options() *Options { return c.opts }
