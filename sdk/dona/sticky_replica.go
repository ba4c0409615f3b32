package dona

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/dona/internal/hash"
)

// A pin is a field of the sticky cookie that names the visitor's endpoint in one variant:
// rSERVICE-VARIANT-ENDPOINT-SIGNATURE. The first three parts are hashes, so that a request
// verifies only one signature. Older proxies keep pins, as if they were tags of other services.
const (
	pinMark        = "r"
	maxServicePins = 2
)

// shortHash differs between visitors, so that a cookie does not show how many endpoints exist.
func (v *visit) shortHash(name string) uint64 { return hash.Mix(hash.Sum(v.seed, name)) >> 32 }

func (v *visit) pinPrefix(variant string) string { return string(v.appendPinPrefix(nil, variant)) }

func (v *visit) appendPinPrefix(to []byte, variant string) []byte {
	to = append(to, pinMark+v.prefix+"-"...)
	to = strconv.AppendUint(to, v.shortHash(variant), 36)
	return append(to, '-')
}

func (v *visit) signEndpoint(id string) signature {
	return v.signer().sign(v.prefix, v.unit, "\x00", id) // unlike any variant
}

func (v *visit) keepsReplica() bool { return v.affinity && !v.service.ingress.Load().hashesAttribute }

// keepReplica moves a decision to the visitor's endpoint in the same variant, if that is eligible.
func (v *visit) keepReplica(p *decide.Program, res *decide.Result) {
	if !v.keepsReplica() || len(v.pins) == 0 {
		return
	}
	prefix := string(v.appendPinPrefix(make([]byte, 0, 32), p.Endpoint(res.Endpoint).Variant)) // stays on the stack
	at := slices.IndexFunc(v.pins, func(pin string) bool { return strings.HasPrefix(pin, prefix) })
	if at < 0 {
		return
	}
	endpoint, signed, _ := strings.Cut(v.pins[at][len(prefix):], "-")
	want, _ := strconv.ParseUint(endpoint, 36, 32) // the signature rejects a malformed pin
	if p.Prefer(res, func(id string) bool {
		return v.shortHash(id) == want && v.signEndpoint(id).matches(signed)
	}) {
		v.kept = p.Endpoint(res.Endpoint).ID
	}
}

// pin records the endpoint that responded, and reports whether that changes the cookie.
func (v *visit) pin(e Endpoint) bool {
	if !v.keepsReplica() || e.ID == v.kept {
		return false
	}
	prefix := v.pinPrefix(e.Variant)
	signed := v.signEndpoint(e.ID)
	pin := prefix + strconv.FormatUint(v.shortHash(e.ID), 36) + "-" + string(signed[:])
	if slices.Contains(v.pins, pin) {
		return false
	}
	pins, own := []string{pin}, 1
	for _, old := range v.pins {
		if !strings.HasPrefix(old, pinMark+v.prefix) {
			pins = append(pins, old)
		} else if own < maxServicePins && !strings.HasPrefix(old, prefix) {
			pins, own = append(pins, old), own+1
		}
	}
	v.pins = pins
	return true
}

func isSocketIO(u *url.URL) bool { return strings.Contains(u.RawQuery, "EIO=") }

// continuesSession recognizes the requests that follow a Socket.IO handshake. Outside a browser,
// nothing else distinguishes them from API calls, which change variant at a rollout's steps.
func continuesSession(u *url.URL) bool {
	return isSocketIO(u) && u.Query().Has("sid")
}

// lostSession reports whether a variant rejected a session that another variant may have opened.
// That happens to a healthy canary, for example when a visitor opens a second tab.
func (v *visit) lostSession(resp *http.Response, variant string) bool {
	return v != nil && v.session && resp != nil && resp.StatusCode == http.StatusBadRequest &&
		slices.ContainsFunc(v.pins, func(pin string) bool {
			return strings.HasPrefix(pin, pinMark+v.prefix) && !strings.HasPrefix(pin, v.pinPrefix(variant))
		})
}
