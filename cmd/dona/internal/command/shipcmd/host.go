package shipcmd

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// remoteFlags would select another host than the site's.
var remoteFlags = []string{"host", "identity", "api-token-file", "ca-file"}

// A siteHost is a site of this machine, and the connection to its host.
type siteHost struct {
	app  *cliapp.App
	site *ship.Site
	conn *cliapp.Conn
}

func (h *siteHost) note(text string) { h.app.Note(render.Clean(text)) }

// selectHost ignores the caller's variables, which may be for another cluster. An added machine has
// only the site's identity, which can read the status of a variant and control nothing.
func (h *siteHost) selectHost() {
	getenv := h.app.Getenv
	h.app.Getenv = func(name string) string {
		if strings.HasPrefix(name, "DONA_") || name == "SPIFFE_ENDPOINT_SOCKET" {
			return ""
		}
		return getenv(name)
	}
	if h.site.Joined() {
		h.app.Host, h.app.Identity = h.site.Access()
	}
}

func (h *siteHost) status(name string) (status *donav1.VariantStatus, err error) {
	err = h.conn.WatchVariant(h.site.Service, name, func(v *donav1.VariantStatus) (bool, error) {
		status = v
		return true, nil
	})
	return status, err
}

func (r *release) readHistory() error {
	stable, err := r.stable()
	if err == nil {
		r.history = ship.History{Stable: stable, Status: r.status}
	}
	return err
}

func (h *siteHost) stable() (string, error) {
	if !h.site.Joined() {
		reply, err := h.conn.StatusIfExists(h.site.Service)
		return render.StableVariant(reply), err
	}
	names, err := h.site.Versions()
	if err != nil {
		return "", err
	}
	lastStep := "" // a stable version whose canary has all traffic
	for _, name := range names {
		switch v, err := h.status(name); {
		case err != nil:
			return "", err
		case v.GetState() == donav1.VariantStatus_STATE_SERVING:
			return name, nil
		case v.GetState() == donav1.VariantStatus_STATE_HELD && v.GetOutcome() == donav1.VariantStatus_OUTCOME_PROMOTED:
			lastStep = name
		}
	}
	return lastStep, nil
}

func (h *siteHost) control(operation string, request *donav1.ControlRolloutRequest) error {
	request.Service = h.site.Service
	_, err := cliapp.Call(h.conn, operation+" "+h.site.Service, h.conn.Control.ControlRollout, request)
	return err
}

// isPremature reports whether the host rejected a call because of the rollout's current state.
func isPremature(err error) bool { return cliapp.HasKind(err, "FAILED_PRECONDITION") }

func inProgress(rollout *donav1.RolloutStatus) bool {
	return rollout != nil && !render.Ended(rollout.GetState())
}

func hasEndpoint(reply *donav1.StatusReply, name string) bool {
	return slices.ContainsFunc(reply.GetConfig().GetEndpoints(), func(e *donav1.Endpoint) bool {
		return e.GetVariant() == name && e.GetLbWeight() > 0
	})
}
