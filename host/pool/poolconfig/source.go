package poolconfig

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// SecretRef checks a reference to a secret of the host: file:<name> or
// env:<variable>.
func SecretRef(s string) error {
	_, err := secret.ParseRef(s)
	return err
}

// source reads where proxies come from. Each type has keys of its own.
func source(v strict.Value) (s Source, static []listed) {
	s = Source{Format: Lines, Interval: DefaultSourceEvery}
	given := map[string]strict.Value{}
	keep := func(key string, read func(strict.Value)) func(strict.Value) {
		return func(v strict.Value) { given[key] = v; read(v) }
	}
	known := false
	v.NotEmpty("headers")
	v.Fields(strict.Fields{
		"type": func(v strict.Value) {
			types := []SourceType{Static, File, HTTP}
			if i := v.Enum(string(Static), string(File), string(HTTP)); i >= 0 {
				s.Type, known = types[i], true
			}
		},
		"mode": func(v strict.Value) {
			if i := v.Enum(string(Sync), string(Accumulate)); i >= 0 {
				s.Mode = []SourceMode{Sync, Accumulate}[i]
			}
		},
		"proxies": keep("proxies", func(v strict.Value) { s.Proxies, static = proxies(v) }),
		"path":    keep("path", func(v strict.Value) { v.String(&s.Path, listPath) }),
		"url":     keep("url", func(v strict.Value) { v.String(&s.URL, webURL) }),
		"format": keep("format", func(v strict.Value) {
			if v.Enum(string(Lines), string(JSON), "csv", "tsv") == 1 {
				s.Format = JSON
			}
		}),
		"interval":   keep("interval", func(v strict.Value) { v.Duration(&s.Interval, Least, Most) }),
		"template":   keep("template", func(v strict.Value) { v.String(&s.Template, proxylist.CheckTemplate) }),
		"items":      keep("items", func(v strict.Value) { v.String(&s.Items, jsonPath) }),
		"fields":     keep("fields", func(v strict.Value) { s.Fields = sourceFields(v) }),
		"timezone":   keep("timezone", func(v strict.Value) { v.String(&s.Timezone, timezone) }),
		"headers":    keep("headers", func(v strict.Value) { s.Headers = sourceHeaders(v) }),
		"pagination": keep("pagination", func(v strict.Value) { s.Pagination = pagination(v) }),
	}, "type")
	if !known {
		return s, nil
	}
	for key, types := range map[string][]SourceType{
		"proxies": {Static}, "path": {File}, "url": {HTTP}, "format": {File, HTTP}, "interval": {File, HTTP},
		"template": {File, HTTP}, "items": {File, HTTP}, "fields": {File, HTTP}, "timezone": {File, HTTP}, "headers": {HTTP}, "pagination": {HTTP},
	} {
		at, is := given[key]
		allowed := false
		for _, t := range types {
			allowed = allowed || t == s.Type
		}
		switch {
		case is && !allowed:
			at.Refuse("is not valid for source type %s (only for %s)", s.Type, strings.Join(texts(types), ", "))
		case !is && allowed && (key == "proxies" || key == "path" || key == "url"):
			v.Refuse("type %s requires %s", s.Type, key)
		}
	}
	if s.Type == Static {
		s.Format, s.Interval = "", 0
	}
	return s, static
}

func texts(types []SourceType) (words []string) {
	for _, t := range types {
		words = append(words, string(t))
	}
	return words
}

// listed is a proxy of a static source.
type listed struct {
	entry proxylist.Entry
	at    strict.Value
}

// proxies reads the list of a static source. Its items are judged as the lines of
// any list are, without the credentials that a published document must not hold.
func proxies(v strict.Value) (lines []string, all []listed) {
	seen := map[string]bool{}
	v.Items(MaxStaticProxies, func(_ int, v strict.Value) {
		var line string
		v.String(&line, func(s string) error {
			entry, err := proxylist.ParseLine(s, false)
			switch {
			case err != nil:
				return err
			case seen[entry.String()]:
				return errors.New("is a duplicate")
			}
			seen[entry.String()] = true
			all = append(all, listed{entry, v})
			return nil
		})
		lines = append(lines, line)
	})
	return lines, all
}

func listPath(s string) error {
	if s == "" || !filepath.IsLocal(s) || len(s) > 1<<10 || strings.ContainsAny(s, "\r\n") {
		return fmt.Errorf("must be a relative path inside the host's pool.lists_dir, got %s", limits.QuoteOrEmpty(s))
	}
	return nil
}

// webURL checks a URL that is fetched. It quotes nothing of what may hold a
// secret.
func webURL(s string) error {
	const allowed = "(expected an http:// or https:// URL with a host and no userinfo)"
	if len(s) > limits.URLLen {
		return fmt.Errorf("must be at most %d bytes, got %d", limits.URLLen, len(s))
	}
	u, err := url.Parse(s)
	switch {
	case err != nil || strings.ContainsAny(s, " \t\r\n"):
		return errors.New("is not a URL " + allowed)
	case u.User != nil:
		return errors.New("must not contain credentials " + allowed)
	case u.Scheme != "http" && u.Scheme != "https":
		return fmt.Errorf("has unsupported scheme %s %s", limits.QuoteOrEmpty(u.Scheme), allowed)
	case u.Hostname() == "" || u.Fragment != "":
		return errors.New("lacks a host or contains a fragment " + allowed)
	}
	port := u.Port()
	if port == "" {
		port = "80"
	}
	host := u.Hostname()
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return limits.Address(host + ":" + port)
}

// hostPattern checks a host, or *. and a suffix of hosts: in the one spelling in
// which they are compared.
func hostPattern(s string) error {
	name, wild := strings.CutPrefix(s, "*.")
	t, err := target.ParseHost(name)
	wildAddress := wild && t.Addr.IsValid()
	invalidName := t.Name != "" && ingressrule.CheckHost(s) != nil
	canonical := err == nil && t.Host() == name
	if !canonical || wildAddress || invalidName {
		return fmt.Errorf("must be a hostname, IP address or *.suffix, got %s", limits.QuoteOrEmpty(s))
	}
	return nil
}

func cidr(s string) error {
	p, err := netip.ParsePrefix(s)
	if err != nil {
		return fmt.Errorf("must be a CIDR range such as 10.0.0.0/8, got %s", limits.QuoteOrEmpty(s))
	}
	if p != p.Masked() {
		return fmt.Errorf("%s has host bits set; use %s", limits.Quote(s), p.Masked())
	}
	return nil
}

func method(s string) error {
	ok := s != "" && len(s) <= 32
	for i := 0; ok && i < len(s); i++ {
		ok = s[i] >= 'A' && s[i] <= 'Z' || s[i] == '-'
	}
	if !ok {
		return fmt.Errorf("must be an HTTP method such as GET or CONNECT, got %s", limits.QuoteOrEmpty(s))
	}
	return nil
}
