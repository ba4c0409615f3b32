package notify

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"text/template"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/secretfile"
)

const (
	maxReceivers = 32
	maxFilters   = 256
	maxHeaders   = 32
	maxCluster   = 64
	minKeyBytes  = 24
)

// reservedHeader matches the headers that the host or its HTTP client sets.
var reservedHeader = regexp.MustCompile(`(?i)^(webhook-.*|proxy-.*|content-(type|length|encoding)|host|connection|keep-alive|expect|te|trailer|transfer-encoding|upgrade)$`)

// Config is a validated notifications file. The zero value has no receivers.
type Config struct {
	cluster    string
	consoleURL string
	receivers  []*receiver
}

type receiver struct {
	name     string
	format   string
	template *template.Template // nil = the format's own body
	headers  map[string]config.Secret
	url, key config.Secret
	services access.Scope // empty = all, and alarms about no service
	events   []string
	client   *http.Client
}

func (r *receiver) wants(e *event) bool {
	return (len(r.services) == 0 || r.services.Allows(e.Service)) && slices.Contains(r.events, e.Type)
}

// Load reads a notifications file. The error lists every problem with its line, and
// contains no URL, key or header value.
func Load(file string) (c Config, err error) {
	text, err := strict.Load(file)
	if err != nil {
		return c, fmt.Errorf("%s: %w", file, err)
	}
	add := func(_ int, item strict.Value) {
		r := readReceiver(item, file)
		if r.name != "" && slices.ContainsFunc(c.receivers, func(other *receiver) bool { return other.name == r.name }) {
			item.Refuse("repeats the name %s", r.name)
		}
		c.receivers = append(c.receivers, r)
	}
	err = strict.Read(file, text, func(root strict.Value) {
		root.Fields(strict.Fields{
			"cluster":     func(v strict.Value) { v.String(&c.cluster, func(s string) error { return limits.Text(s, maxCluster) }) },
			"console_url": func(v strict.Value) { v.String(&c.consoleURL, checkConsoleURL) },
			"receivers":   func(v strict.Value) { v.Items(maxReceivers, add) },
		}, "receivers")
	})
	if c.consoleURL != "" {
		c.consoleURL = strings.TrimSuffix(strings.TrimRight(c.consoleURL, "/"), "/ui") + "/ui/"
	}
	return c, err
}

func readReceiver(item strict.Value, file string) *receiver {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, IdleConnTimeout: maxBackoff}
	r := &receiver{format: "json", events: defaultTypes, client: &http.Client{
		Transport: transport, Timeout: sendTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	var templateValue *strict.Value
	knownFormat, hasKey := item.IsMapping(), false
	item.NotEmpty("services", "events", "ca_file", "template", "headers")
	item.Fields(strict.Fields{
		"name": func(v strict.Value) { v.String(&r.name, limits.Name) },
		"format": func(v strict.Value) {
			names := slices.Sorted(maps.Keys(formats))
			i := v.Enum(names...)
			knownFormat, r.format = i >= 0, names[max(0, i)]
		},
		"template": func(v strict.Value) { templateValue = &v },
		"headers":  func(v strict.Value) { r.headers = readHeaders(v, file) },
		"url": func(v strict.Value) {
			r.url = config.ReadSecret(v, file)
			if _, err := r.address(); err != nil {
				v.Refuse("is invalid: %v", err)
			}
		},
		"signing_key": func(v strict.Value) {
			r.key, hasKey = config.ReadSecret(v, file), true
			if _, err := r.signer(); err != nil {
				v.Refuse("is invalid: %v", err)
			}
		},
		"ca_file": func(v strict.Value) { transport.TLSClientConfig = &tls.Config{RootCAs: readRoots(v, file)} },
		"services": func(v strict.Value) {
			r.services = readFilter(v, func(v strict.Value, into *string) { v.String(into, access.CheckPattern) })
		},
		"events": func(v strict.Value) {
			r.events = readFilter(v, func(v strict.Value, into *string) { *into = eventTypes[max(0, v.Enum(eventTypes...))] })
		},
	}, "name", "url")
	switch {
	case !knownFormat: // already reported
	case templateValue != nil: // read last, because it depends on the format and the events
		templateValue.String(new(string), r.setTemplate)
	case r.format == "form" || r.format == "text":
		item.Refuse("requires a template for this format")
	case r.format == "json" && !hasKey:
		item.Refuse("requires signing_key, a template or format: slack")
	}
	return r
}

func readHeaders(v strict.Value, file string) map[string]config.Secret {
	headers := map[string]config.Secret{}
	v.Entries(maxHeaders, func(name string, v strict.Value) {
		name = http.CanonicalHeaderKey(name)
		_, repeated := headers[name]
		headers[name] = config.ReadSecret(v, file)
		switch _, err := headerValue(headers[name]); {
		case !httpguts.ValidHeaderFieldName(name):
			v.Refuse("is not a valid header name")
		case reservedHeader.MatchString(name):
			v.Refuse("is a reserved header")
		case repeated:
			v.Refuse("is specified twice")
		case err != nil:
			v.Refuse("is invalid: %v", err)
		}
	})
	return headers
}

func readFilter(v strict.Value, read func(strict.Value, *string)) (list []string) {
	v.Items(maxFilters, func(i int, item strict.Value) {
		list = append(list, "")
		read(item, &list[i])
	})
	if len(list) == 0 {
		v.Refuse("must list 1 to %d items; remove the key to use the default", maxFilters)
	}
	return list
}

func readRoots(v strict.Value, file string) *x509.CertPool {
	var path string
	config.ReadPath(file, &path)(v)
	roots := x509.NewCertPool()
	if data, err := secretfile.ReadPublic(path, 4<<20); err != nil {
		v.Refuse("cannot be read: %v", err)
	} else if !roots.AppendCertsFromPEM(data) {
		v.Refuse("contains no PEM certificate")
	}
	return roots
}

func isHTTP(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}

func checkConsoleURL(text string) error {
	if !isHTTP(text) || len(text) > 512 || strings.ContainsAny(text, "@?#<>| ") {
		return errors.New("must be an http:// or https:// URL without user info, a query or a fragment")
	}
	return nil
}

// address, signer and headerValue resolve their secrets on every call, so that files can be rotated.
func (r *receiver) address() (string, error) {
	text, err := r.url.Resolve()
	if text = strings.TrimSpace(text); err == nil && !isHTTP(text) {
		return "", errors.New("expected an http:// or https:// URL")
	}
	return text, err
}

func (r *receiver) signer() (*standardwebhooks.Webhook, error) {
	text, err := r.key.Resolve()
	if err != nil {
		return nil, err
	}
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(strings.TrimSpace(text), "whsec_"))
	if err != nil || len(key) < minKeyBytes {
		return nil, fmt.Errorf("expected a key of at least %d bytes in base64; create one with: openssl rand -base64 32", minKeyBytes)
	}
	return standardwebhooks.NewWebhookRaw(key)
}

func headerValue(secret config.Secret) (string, error) {
	text, err := secret.Resolve()
	if text = strings.TrimSpace(text); err == nil && (text == "" || !httpguts.ValidHeaderFieldValue(text) || strings.Contains(text, "\u00a0")) {
		return "", errors.New("expected one line of text without control characters or no-break spaces")
	}
	return text, err
}
