package sticky

import (
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/hash"
)

// A pin is a field of the sticky cookie that names the visitor's endpoint in one variant:
// rSERVICE-VARIANT-ENDPOINT-SIGNATURE. The first three parts are hashes, so that a request
// verifies only one signature.
const (
	pinMark        = "r"
	maxServicePins = 2
)

// shortHash differs between visitors, so that a cookie does not show how many endpoints exist.
func (c *Cookie) shortHash(name string) uint64 { return hash.Mix(hash.Sum(c.seed, name)) >> 32 }

func (c *Cookie) pinPrefix(variant string) string { return string(c.appendPinPrefix(nil, variant)) }

func (c *Cookie) appendPinPrefix(to []byte, variant string) []byte {
	to = append(to, pinMark+c.signer.prefix+"-"...)
	to = strconv.AppendUint(to, c.shortHash(variant), 36)
	return append(to, '-')
}

func (c *Cookie) signEndpoint(id string) signature {
	return c.signer.inUse().sign(c.signer.prefix, c.Unit, "\x00", id) // unlike any variant
}

// Pin is a parsed pin that has not been verified.
type Pin struct {
	cookie   *Cookie
	endpoint uint64
	signed   string
}

// FindPin returns the visitor's pin in a variant.
func (c *Cookie) FindPin(variant string) (_ Pin, found bool) {
	prefix := string(c.appendPinPrefix(make([]byte, 0, 32), variant)) // stays on the stack
	at := slices.IndexFunc(c.pins, func(pin string) bool { return strings.HasPrefix(pin, prefix) })
	if at < 0 {
		return Pin{}, false
	}
	text, signed, _ := strings.Cut(c.pins[at][len(prefix):], "-")
	endpoint, _ := strconv.ParseUint(text, 36, 32) // the signature rejects a malformed pin
	return Pin{c, endpoint, signed}, true
}

// Names reports whether the pin is valid for an endpoint's ID.
func (p Pin) Names(id string) bool {
	return p.cookie.shortHash(id) == p.endpoint && p.cookie.signEndpoint(id).matches(p.signed)
}

// SetPin records the visitor's endpoint in a variant, and reports whether that changes the cookie.
func (c *Cookie) SetPin(variant, id string) bool {
	prefix := c.pinPrefix(variant)
	signed := c.signEndpoint(id)
	pin := prefix + strconv.FormatUint(c.shortHash(id), 36) + "-" + string(signed[:])
	if slices.Contains(c.pins, pin) {
		return false
	}
	pins, own := []string{pin}, 1
	for _, old := range c.pins {
		if !strings.HasPrefix(old, pinMark+c.signer.prefix) {
			pins = append(pins, old)
		} else if own < maxServicePins && !strings.HasPrefix(old, prefix) {
			pins, own = append(pins, old), own+1
		}
	}
	c.pins = pins
	return true
}

// HasOtherPin reports whether the visitor has an endpoint in any variant except the given one.
func (c *Cookie) HasOtherPin(variant string) bool {
	return slices.ContainsFunc(c.pins, func(pin string) bool {
		return strings.HasPrefix(pin, pinMark+c.signer.prefix) && !strings.HasPrefix(pin, c.pinPrefix(variant))
	})
}
