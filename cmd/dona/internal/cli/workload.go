package cli

import (
	"cmp"
	"context"
	"log/slog"
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/sdk/dona"
)

// nonWorkloadPath matches the SPIFFE ID paths of Dodona's other roles.
var nonWorkloadPath = regexp.MustCompile(`^/(admin|host|controller|[^/]+/(worker|checker))/[^/]+$`)

// workloadOptions configure the SDK client of a long-running command.
type workloadOptions struct {
	caller   string // caller service; a workload identity's own service overrides it
	region   string // caller region, or empty
	cacheDir string // empty = no disk cache
	enroll   tokenFlags
}

// workload is the SDK client of a long-running command. It outlives the command's
// context, which a signal cancels, so that the command can drain before close.
type workload struct {
	client   *dona.Client
	log      *slog.Logger   // stderr; JSON with --json
	identity identitySource // nil without mTLS
	service  string         // of the identity; empty unless it is a workload identity
}

// dialWorkload creates a client from the global flags without waiting for a host.
// Identity files are reloaded on change, and a workload identity is kept renewed.
func (a *app) dialWorkload(ctx context.Context, o workloadOptions, extra ...dona.Option) (*workload, error) {
	hosts, err := a.hostAddress()
	if err != nil {
		return nil, err
	}
	if a.timeout <= 0 {
		return nil, usage("--timeout must be positive, got %s", a.timeout)
	}
	w := &workload{log: a.serviceLogger()}
	options := []dona.Option{dona.WithLogger(w.log), dona.WithCacheDir(o.cacheDir)}
	if w.identity, err = a.openWorkloadIdentity(ctx, hosts, o.enroll, w.log); err != nil {
		return nil, err
	}
	if w.identity != nil {
		if service, ok := strings.CutPrefix(w.identity.ID().Path(), "/svc/"); ok {
			w.service = service
		} else if !nonWorkloadPath.MatchString(w.identity.ID().Path()) {
			w.service = o.caller // a foreign ID: the host checks this against identity.roles_file
		}
		options = append(options, dona.WithIdentity(w.identity))
	}
	options = append(options, dona.WithCaller(cmp.Or(w.service, o.caller), o.region))
	if w.client, err = dona.Dial(context.WithoutCancel(ctx), hosts, append(options, extra...)...); err != nil {
		w.close()
		return nil, usage("%v", err)
	}
	return w, nil
}

// close deregisters endpoints and sends pending reports, within two seconds.
func (w *workload) close() {
	if w.client != nil {
		if err := w.client.Close(); err != nil {
			w.log.Warn("could not deliver the final updates to a host", "error", err)
		}
	}
	if w.identity != nil {
		_ = w.identity.Close()
	}
}
