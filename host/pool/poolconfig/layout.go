package poolconfig

import (
	"cmp"
	"errors"
	"net/textproto"
	"time"
	_ "time/tzdata" // every host must be able to parse a stored source.timezone

	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/jsonpath"
)

const maxHeaders = 16

// The types of pagination.
const (
	PageByLink   = "link"   // the response contains the URL of the next page
	PageByCursor = "cursor" // the response contains the next value of Param
	PageByNumber = "page"   // Param counts pages
	PageByOffset = "offset" // Param counts items
	PageNone     = "none"   // only the first page is read
)

// Pagination specifies how an http source requests further pages.
type Pagination struct {
	Type  string `yaml:"type,omitempty"`  // empty = PageByLink
	Next  string `yaml:"next,omitempty"`  // JSON path of the URL or cursor; empty = detected
	Param string `yaml:"param,omitempty"` // query parameter; empty = the name of the type
}

// Zone returns the time zone of expiry times that have no UTC offset.
func (s Source) Zone() (*time.Location, error) {
	if t, err := time.Parse("Z07:00", s.Timezone); err == nil {
		_, offset := t.Zone()
		return time.FixedZone(s.Timezone, offset), nil
	}
	zone, err := time.LoadLocation(s.Timezone)
	if err != nil || zone == time.Local {
		return nil, errors.New("must be a time zone such as Asia/Shanghai, or an offset such as +08:00")
	}
	return zone, nil
}

func timezone(name string) error {
	_, err := Source{Timezone: name}.Zone()
	return err
}

func jsonPath(s string) error {
	_, err := jsonpath.Parse(s)
	return err
}

func sourceFields(v strict.Value) map[string]string {
	return stringMap(v, limits.Labels, func(field, column string) error {
		if column == "" {
			return errors.New("must be a column name or JSON path, or _ to ignore the field")
		}
		return proxylist.CheckField(field)
	})
}

func sourceHeaders(v strict.Value) map[string]string {
	seen := map[string]bool{}
	return stringMap(v, maxHeaders, func(name, ref string) error {
		name = textproto.CanonicalMIMEHeaderKey(name)
		if !httpguts.ValidHeaderFieldName(name) || seen[name] || name == "Host" {
			return errors.New("must be a unique HTTP header name other than Host")
		}
		seen[name] = true
		return SecretRef(ref)
	})
}

// stringMap returns nil for an empty mapping.
func stringMap(v strict.Value, most int, check func(key, value string) error) map[string]string {
	m := map[string]string{}
	v.Entries(most, func(key string, v strict.Value) {
		var value string
		v.String(&value, func(s string) error { return check(key, s) })
		m[key] = value
	})
	if len(m) == 0 {
		return nil
	}
	return m
}

func pagination(v strict.Value) (p Pagination) {
	v.Fields(strict.Fields{
		"type": func(v strict.Value) {
			types := []string{PageByLink, PageByCursor, PageByNumber, PageByOffset, PageNone}
			if i := v.Enum(types...); i >= 0 {
				p.Type = types[i]
			}
		},
		"next":  func(v strict.Value) { v.String(&p.Next, jsonPath) },
		"param": func(v strict.Value) { v.String(&p.Param, nil) },
	})
	switch kind := cmp.Or(p.Type, PageByLink); {
	case p.Next != "" && kind != PageByLink && kind != PageByCursor:
		v.Refuse("next requires type link or cursor")
	case p.Next == "" && kind == PageByCursor:
		v.Refuse("type cursor requires next, the JSON path of the cursor")
	case p.Param != "" && (kind == PageByLink || kind == PageNone):
		v.Refuse("param requires type cursor, page or offset")
	}
	return p
}
