package forward

import (
	"fmt"
	"net/http"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// checkLabels rejects a request whose labels select no proxy, unless it may wait for one.
// A ban report is routed without its labels.
func (c *client) checkLabels(routing *worker.Routing) *refusal {
	if routing.Whole() == routing {
		return nil
	}
	waits := routing.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT
	switch {
	case routing.UnknownLabels:
		why := fmt.Sprintf("this gateway knows no proxy with %s in routing %s; check the labels in the username", c.describeLabels(), routing.Name)
		return &refusal{status: http.StatusMisdirectedRequest, token: "destination_not_found", why: why}
	case routing.AllDenied && routing.Empty():
		why := fmt.Sprintf("every proxy with %s is excluded from routing %s because it has not passed the routing's URL check", c.describeLabels(), routing.Name)
		return &refusal{status: http.StatusServiceUnavailable, token: "destination_unavailable", why: why}
	case routing.Empty() && !waits:
		why := fmt.Sprintf("this gateway has no healthy proxy with %s in routing %s", c.describeLabels(), routing.Name)
		return &refusal{status: http.StatusServiceUnavailable, token: "destination_unavailable", why: why}
	}
	return nil
}

func (c *client) describeLabels() string {
	pairs := make([]string, len(c.labels))
	for i, l := range c.labels {
		pairs[i] = printable(l.Key) + "=" + printable(l.Value)
	}
	return strings.Join(pairs, " and ")
}

// printable escapes control characters and invalid UTF-8.
func printable(text string) string {
	quoted := fmt.Sprintf("%q", text)
	return quoted[1 : len(quoted)-1]
}

// labelSuffix spells the request's labels in one way, however the username has them. It is
// empty without labels.
func (c *client) labelSuffix() string {
	var suffix strings.Builder
	for _, l := range c.labels {
		suffix.WriteString("-" + l.Key + "-" + l.Value)
	}
	return suffix.String()
}
