package host

import (
	"context"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/kubeauth"
)

// loadServiceAccounts reads kubernetes.accounts_file, if it is set.
func (h *Host) loadServiceAccounts() (err error) {
	c := h.config.Kubernetes
	if c.AccountsFile == "" {
		return nil
	}
	if c.APIServer == "" {
		name, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
		if name == "" || port == "" {
			return wrong("kubernetes.api_server", "is required with kubernetes.accounts_file unless the host runs in a pod")
		}
		c.APIServer = "https://" + net.JoinHostPort(name, port)
	}
	if h.accounts, err = kubeauth.New(c, h.config.TrustDomain, &h.alarms, h.log.Named("kubernetes")); err != nil {
		return wrong("kubernetes.accounts_file", "is invalid:\n%v", err)
	}
	return nil
}

// watchControllers raises alarms for endpoint controllers that are silent or report
// problems, whichever host they call.
func (h *Host) watchControllers(ctx context.Context) error {
	var active atomic.Pointer[[]string]
	active.Store(new([]string))
	h.alarms.Poll("controller", func() []string { return *active.Load() })
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if alarms, err := h.plane.SyncAlarms(ctx); err == nil { // the store has its own alarm
			active.Store(&alarms)
		}
	}
}
