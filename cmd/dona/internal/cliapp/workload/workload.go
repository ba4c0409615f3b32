// Package workload enrolls and renews workload identities, and creates the SDK client of a
// long-running command. dona proxy, dona register, dona call and dona svid call it.
package workload

import (
	"cmp"
	"context"
	"log/slog"
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/sdk/dona"
)

// nonWorkloadPath matches the SPIFFE ID paths of Dodona's other roles.
var nonWorkloadPath = regexp.MustCompile(`^/(admin|person|host|controller|[^/]+/(worker|checker))/[^/]+$`)

// Options configure the SDK client of a long-running command.
type Options struct {
	Caller  string      // caller service; a workload identity's own service overrides it
	Region  string      // caller region, or empty
	Cache   dona.Option // nil = no disk cache
	Enroll  TokenFlags
	People  bool // a person's identity calls as that person, and overrides Caller
	NoCalls bool // it routes nothing, so it has no telemetry to export
	MTLS    bool // call endpoints over mTLS; ignored without an identity, which the command must reject
}

// Workload is the SDK client of a long-running command. It outlives the command's context,
// which a signal cancels, so that the command can drain before Close.
type Workload struct {
	Client   *dona.Client
	Log      *slog.Logger          // stderr; JSON with --json
	Identity cliapp.IdentitySource // nil without mTLS
	Service  string                // of the identity; empty unless it is a workload identity

	telemetry *telemetry // nil unless it is exported
}

// Dial creates a client from the global flags without waiting for a host.
// Identity files are reloaded on change, and a workload identity is kept renewed. If the OTEL_*
// variables name a collector, the client's decisions are exported to it.
func Dial(ctx context.Context, a *cliapp.App, o Options, extra ...dona.Option) (*Workload, error) {
	hosts, err := a.HostAddress()
	if err != nil {
		return nil, err
	}
	if a.Timeout <= 0 {
		return nil, cliapp.Usagef("--timeout must be positive, got %s", a.Timeout)
	}
	w := &Workload{Log: a.ServiceLogger()}
	if o.Cache == nil {
		o.Cache = dona.WithoutCache()
	}
	options := []dona.Option{dona.WithLogger(w.Log), o.Cache}
	if w.Identity, err = openIdentity(ctx, a, hosts, o.Enroll, w.Log); err != nil {
		return nil, err
	}
	if w.Identity != nil {
		if service, ok := strings.CutPrefix(w.Identity.ID().Path(), "/svc/"); ok {
			w.Service = service
		} else if !nonWorkloadPath.MatchString(w.Identity.ID().Path()) {
			w.Service = o.Caller // a foreign ID: the host checks this against identity.roles_file
		}
		if o.People {
			o.Caller = cmp.Or(person.OfPath(w.Identity.ID().Path()), o.Caller)
		}
		options = append(options, dona.WithIdentity(w.Identity))
		if o.MTLS {
			options = append(options, dona.WithMTLS())
		}
	}
	caller := cmp.Or(w.Service, o.Caller)
	options = append(options, dona.WithCaller(caller, o.Region))
	if !o.NoCalls {
		w.telemetry = startTelemetry(context.WithoutCancel(ctx), a.Getenv, caller, w.Log)
	}
	if w.telemetry != nil {
		options = append(options, dona.WithObserver(w.telemetry.observer))
	}
	if w.Client, err = dona.Dial(context.WithoutCancel(ctx), hosts, append(options, extra...)...); err != nil {
		w.Close()
		return nil, cliapp.Usagef("%v", err)
	}
	return w, nil
}

// Close deregisters endpoints and sends pending reports, within two seconds. It then flushes
// telemetry, within one more.
func (w *Workload) Close() {
	if w.Client != nil {
		if err := w.Client.Close(); err != nil {
			w.Log.Warn("could not deliver the final updates to a host", "error", err)
		}
	}
	if w.telemetry != nil {
		w.telemetry.close()
	}
	if w.Identity != nil {
		_ = w.Identity.Close()
	}
}
