package forward

import (
	"net/http"

	"github.com/dodona-project/dodona/sdk/worker"
)

// checkLabels rejects a request whose labels select no proxy.
func (c *client) checkLabels(routing *worker.Routing) *refusal {
	if len(c.labels) == 0 || routing.Whole() != routing {
		return nil
	}
	return &refusal{status: http.StatusMisdirectedRequest, token: "destination_not_found", why: "no proxy has the labels in the username"}
}
