package reach

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Ports select a health port. The endpoint probes embed it in their configuration.
type Ports struct {
	Port      uint16 `json:"port,omitempty" jsonschema:"minimum=1,maximum=65535,description=port to check instead of the endpoint's"`
	PortLabel string `json:"port_label,omitempty" jsonschema:"maxLength=63,description=endpoint label that holds the port; takes precedence over port"`
}

// Address returns the host:port to check. The host is always the endpoint's, and the
// caller still has to dial it with [DialerFor].
func (p Ports) Address(req *pluginv1.CheckRequest) (string, error) {
	address := cmp.Or(req.GetForwardedTo(), req.GetEndpointAddress())
	host, _, err := SplitAddress(address)
	label, labeled := req.GetLabels()[p.PortLabel]
	switch {
	case err != nil || p == Ports{}:
		return address, err
	case !labeled && p.Port != 0:
		return net.JoinHostPort(host, strconv.Itoa(int(p.Port))), nil
	}
	if port, err := strconv.ParseUint(label, 10, 16); err != nil || port == 0 {
		return "", &Refusal{What: address, Why: fmt.Sprintf("its label %q must be a port between 1 and 65535", p.PortLabel)}
	}
	return net.JoinHostPort(host, label), nil
}

const maxHeaders = 32

// Credentials are the request headers of a probe. Any of them may be a secret.
type Credentials struct {
	Headers     map[string]string `json:"headers,omitempty" jsonschema:"description=up to 32 request headers in printable ASCII; framing headers such as Content-Length are rejected. For gRPC they are metadata and Host sets the authority" jsonschema_extras:"writeOnly=true"`
	BearerToken string            `json:"bearer_token,omitempty" jsonschema:"writeOnly=true,description=sent as Authorization: Bearer TOKEN"`
}

// Both HTTP and gRPC accept these names and values.
var headerName, headerValue = regexp.MustCompile(`^[\w.-]+$`), regexp.MustCompile(`^[ -~]*$`)

// framingHeaders are set by the transport.
var framingHeaders = []string{"Connection", "Content-Length", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}

// Header returns the headers of a request.
func (c Credentials) Header() http.Header {
	h := http.Header{}
	for name, value := range c.Headers {
		h.Add(name, value)
	}
	if c.BearerToken != "" {
		h.Add("Authorization", "Bearer "+c.BearerToken)
	}
	return h
}

// CheckHeaders validates the headers. Errors never quote a value.
func (c Credentials) CheckHeaders() (err error) {
	if len(c.Headers) > maxHeaders {
		return fmt.Errorf("headers has %d entries: the limit is %d", len(c.Headers), maxHeaders)
	}
	for name, values := range c.Header() {
		switch {
		case !headerName.MatchString(name) || slices.Contains(framingHeaders, name):
			err = errors.Join(err, fmt.Errorf("header %.64q cannot be set", name))
		case len(values) > 1:
			err = errors.Join(err, fmt.Errorf("header %s is set twice", name))
		case !headerValue.MatchString(values[0]):
			err = errors.Join(err, fmt.Errorf("header %s must be one line of printable ASCII", name))
		}
	}
	return err
}
