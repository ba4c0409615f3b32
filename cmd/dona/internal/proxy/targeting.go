package proxy

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/sdk/dona"
)

// maxUnit is the longest unit that the SDK accepts, in bytes.
const maxUnit = 1024

// Source is a request header or a cookie.
type Source struct {
	Name   string
	Cookie bool
}

// Attribute maps a source to a flag attribute.
type Attribute struct {
	Name   string
	Source Source
}

// Targeting lists the only parts of a request that influence the choice of variant.
type Targeting struct {
	Unit       []Source // the first that is present wins
	Attributes []Attribute
}

func (s Source) value(r *http.Request) string {
	switch {
	case s.Cookie:
		if cookie, err := r.Cookie(s.Name); err == nil {
			return cookie.Value
		}
		return ""
	case http.CanonicalHeaderKey(s.Name) == "Host":
		return r.Host
	case strings.EqualFold(s.Name, protocol.UnitHeader):
		return protocol.DecodeUnit(r.Header[protocol.UnitHeader])
	}
	return r.Header.Get(s.Name)
}

func (t Targeting) request(r *http.Request) (req dona.Request) {
	for _, source := range t.Unit {
		if req.Unit = source.value(r); req.Unit != "" {
			break
		}
	}
	if len(req.Unit) > maxUnit {
		req.Unit = fmt.Sprintf("%x", sha256.Sum256([]byte(req.Unit)))
	}
	for _, a := range t.Attributes {
		// A repeated header is a list, so that a rule sees each of its lines.
		if lines := r.Header.Values(a.Source.Name); !a.Source.Cookie && slices.ContainsFunc(lines, func(line string) bool { return line != lines[0] }) {
			req.Attributes = append(req.Attributes, dona.Any(a.Name, slices.Clone(lines)))
		} else if value := a.Source.value(r); value != "" {
			req.Attributes = append(req.Attributes, dona.String(a.Name, value))
		}
	}
	return req
}
