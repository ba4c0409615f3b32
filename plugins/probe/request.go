package probe

import (
	"fmt"
	"net/url"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// checkRequest refuses what no plugin could make sense of, so that plugins need
// not, and their errors are about targets. The error is nil or a *RequestError.
func checkRequest(req *pluginv1.CheckRequest) error {
	refuse := func(field, format string, args ...any) error {
		return &RequestError{Field: field, Text: fmt.Sprintf(format, args...)}
	}
	hasProxy, hasEndpoint := req.GetProxy() != nil, req.GetEndpointAddress() != ""
	switch {
	case hasProxy && hasEndpoint:
		return refuse("endpoint_address", "and proxy are both set: set exactly one of them")
	case !hasProxy && !hasEndpoint:
		return refuse("proxy", "and endpoint_address are both missing: set exactly one of them")
	case hasEndpoint && req.GetCredential() != nil:
		return refuse("credential", "is set for an endpoint: it applies only to proxies")
	}
	switch level := req.GetLevel(); {
	case level != basic && level != egress && level != targetLevel:
		return refuse("level", "is %s: must be BASIC, EGRESS or TARGET", level)
	case level == egress && hasEndpoint:
		return refuse("level", "is EGRESS: must be BASIC or TARGET for an endpoint")
	}
	if d := req.GetTimeout(); d.CheckValid() != nil || d.AsDuration() < MinTimeout || d.AsDuration() > MaxTimeout {
		return refuse("timeout", "is %s: must be between %v and %v", durationText(d), MinTimeout, MaxTimeout)
	}
	if wrong := checkURL(req); wrong != "" {
		return refuse("url", "%s", wrong)
	}
	if n := len(req.GetExpectStatus()); n > MaxExpectStatus {
		return refuse("expect_status", "has %d codes: the limit is %d", n, MaxExpectStatus)
	}
	for i, code := range req.GetExpectStatus() {
		if !isStatus(code) {
			return refuse(fmt.Sprintf("expect_status[%d]", i), "is %d: must be between 100 and 599", code)
		}
	}
	return nil
}

// checkURL returns what is wrong with the URL, empty when nothing is.
func checkURL(req *pluginv1.CheckRequest) string {
	text := req.GetUrl()
	switch {
	case text == "" && (req.GetLevel() == targetLevel || req.GetLevel() == egress) && req.GetProxy() != nil:
		return "is empty: required for EGRESS and TARGET checks of a proxy"
	case text == "":
		return ""
	case len(text) > MaxURL:
		return fmt.Sprintf("has %d bytes: the limit is %d", len(text), MaxURL)
	}
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
		return "is not an http or https URL with a host" // it may hold a password, so it is not quoted
	case u.User != nil:
		return "must not contain user info"
	}
	return ""
}
