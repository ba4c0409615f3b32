package proxylist

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/textfile"
	"github.com/dodona-project/dodona/internal/text/units"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// A record holds the values of one proxy by field.
type record map[string]string

const (
	fieldHost     = "host" // a host, or a whole proxy as in a line
	fieldPort     = "port"
	fieldUsername = "username"
	fieldPassword = "password"
	fieldProtocol = "protocol"
	fieldExpires  = "expires"
	fieldTTL      = "ttl"
	labelPrefix   = "label."
	ignored       = "_"

	fieldNames = "host, port, username, password, protocol, expires, ttl or label.NAME"
)

// aliases are the normalized column names and JSON keys of each field, best first.
// Vendors that list both a host and an IP address mean the exit address by the latter.
var aliases = map[string][]string{
	fieldHost:     strings.Fields("proxyaddress proxyhost host hostname entrypoint proxyip ip ipaddress proxyserver server address addr endpoint ipport hostport proxy proxyurl url"),
	fieldPort:     strings.Fields("proxyport port portnumber"),
	fieldUsername: strings.Fields("proxyusername proxyuser proxylogin username user login"),
	fieldPassword: strings.Fields("proxypassword proxypass password pass passwd pwd pw"),
	fieldProtocol: strings.Fields("protocol protocols proto scheme"),
	fieldExpires:  strings.Fields("expires expiresat expireat expiretime expiredate expire expiry expirytime expirydate expiration expirationtime expirationdate validuntil deadline endtime dateend"),
	fieldTTL:      strings.Fields("ttl expiresin"),
}

var fieldOf = func() map[string]string {
	fields := map[string]string{}
	for field, names := range aliases {
		for _, name := range names {
			fields[name] = field
		}
	}
	return fields
}()

// normalize makes "Proxy Address", proxy_address and proxyAddress equal.
func normalize(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
}

// CheckField validates a key of Options.Fields.
func CheckField(name string) error {
	if key, ok := strings.CutPrefix(name, labelPrefix); ok {
		return limits.Label(key, "")
	}
	if aliases[name] == nil {
		return errors.New("is not a field (allowed: " + fieldNames + ")")
	}
	return nil
}

// detectFields selects values by their normalized names.
func detectFields(named map[string]string) record {
	rec := record{}
	for field, names := range aliases {
		for _, name := range names {
			if value, ok := named[name]; ok && rec[field] == "" {
				rec[field] = value
			}
		}
	}
	for _, name := range aliases[fieldHost] { // a URL beside the host may add the rest
		if value := named[name]; strings.Contains(value, ":") {
			if e, err := ParseLine(value, true); err == nil && (rec[fieldPort] == "" || e.Host == rec[fieldHost]) {
				rec[fieldHost] = value
				break
			}
		}
	}
	login := cmp.Or(named["auth"], named["proxyauth"], named["credentials"], named["userpass"], named["usernamepassword"])
	if username, password, ok := strings.Cut(login, ":"); ok && rec[fieldUsername]+rec[fieldPassword] == "" {
		rec[fieldUsername], rec[fieldPassword] = username, password
	}
	if kind := cmp.Or(named["proxytype"], named["type"]); protocolName.MatchString(kind) { // not "residential"
		rec[fieldProtocol] = cmp.Or(rec[fieldProtocol], kind)
	}
	// A column per protocol. Beside http, ssl and https mean that the proxy allows CONNECT.
	offered := slices.DeleteFunc([]string{"http", "socks5", "socks4", "socks4a"}, func(name string) bool {
		return !isSet(named[name]) && (name != "http" || named[name] == "" || !isSet(named["ssl"]) && !isSet(named["https"]))
	})
	rec[fieldProtocol] = cmp.Or(rec[fieldProtocol], strings.Join(offered, ","))
	return rec
}

func isSet(flag string) bool {
	return slices.Contains([]string{"1", "1.0", "true", "yes", "y", "x", "+"}, units.Keyword(flag))
}

// parseNamed reads a row or object. mapped returns the value that Options.Fields selects.
func (r *Reader) parseNamed(named map[string]string, mapped func(field string) (string, bool)) (Entry, error) {
	rec := detectFields(named)
	for _, field := range slices.Sorted(maps.Keys(r.o.Fields)) {
		switch value, ok := mapped(field); {
		case r.o.Fields[field] == ignored:
			rec[field] = ""
		case !ok && !strings.HasPrefix(field, labelPrefix):
			return Entry{}, fmt.Errorf("lacks the column or key that source.fields.%s specifies", field)
		default:
			rec[field] = value
		}
	}
	if _, ok := rec[fieldPassword]; !ok && rec[fieldUsername] != "" {
		return Entry{}, missing(fieldPassword)
	}
	e, err := r.parseRecord(rec)
	fields := slices.DeleteFunc(slices.Sorted(maps.Keys(rec)), func(field string) bool { return rec[field] == "" })
	e.layout = "named fields " + strings.Join(fields, ", ")
	return e, err
}

func missing(field string) error {
	return fmt.Errorf("has no %s; if the list uses another name for it, set source.fields.%[1]s", field)
}

func (r *Reader) parseRecord(rec record) (Entry, error) {
	e, err := rec.address()
	if err != nil {
		return e, err
	}
	if username, password := rec[fieldUsername], rec[fieldPassword]; username != "" {
		c, err := secret.NewCredential(username, password)
		if err != nil {
			return e, err
		}
		if !e.Credential.IsZero() && e.Credential.Username() != username {
			return e, errors.New("has two different usernames; set source.fields or source.template")
		}
		e.Credential = c
	} else if password != "" {
		return e, missing(fieldUsername)
	}
	if offered := units.Keyword(rec[fieldProtocol]); offered != "" && e.Protocol == controlplanev1.Proxy_PROTOCOL_UNSPECIFIED {
		if e.Protocol, err = chooseProtocol(offered, r.o.Protocol); err != nil {
			return e, err
		}
	}
	if e.Expires, err = rec.expiry(r.o.Now, r.o.Zone); err != nil {
		return e, err
	}
	e.labels, err = rec.labels()
	return e, err
}

// Data frames and spreadsheets export the port 8080 as 8080.0.
var wholeNumber = regexp.MustCompile(`^(\d+)\.00?$`)

func (rec record) address() (e Entry, err error) {
	host, port := textfile.Trim(rec[fieldHost]), wholeNumber.ReplaceAllString(textfile.Trim(rec[fieldPort]), "$1")
	switch {
	case host == "":
		return e, missing(fieldHost)
	case strings.Trim(port, "0123456789") != "":
		return e, errors.New("must have a port from 1 to 65535, in digits only")
	case strings.Contains(host, ":") && !isAddress(strings.Trim(host, "[]")):
		if e, err = ParseLine(host, true); port == "" {
			return e, err
		} else if err != nil {
			return ParseLine(host+":"+port, true) // scheme://host
		}
		host = e.Host
	case port == "":
		return e, missing(fieldPort)
	}
	e.Host, e.Port, err = hostPort(net.JoinHostPort(strings.Trim(host, "[]"), port))
	return e, err
}

// chooseProtocol selects one from a value such as "http/socks5".
func chooseProtocol(offered string, preferred controlplanev1.Proxy_Protocol) (chosen controlplanev1.Proxy_Protocol, err error) {
	err = errScheme
	for name := range strings.FieldsFuncSeq(offered, func(r rune) bool { return strings.ContainsRune(" ,;|/(", r) }) {
		if name == "socks" {
			name = "socks5"
		}
		lastResort := chosen != preferred && upstream.Proxy{Protocol: chosen}.SOCKS4()
		if p, ok := schemes[name]; ok && (err != nil || p == preferred || lastResort) {
			chosen, err = p, nil
		}
	}
	return chosen, err
}

func (rec record) expiry(now time.Time, zone *time.Location) (time.Time, error) {
	never := []string{"", "0", "-1", "-", "never", "none", "null", "n/a"}
	if text := units.Keyword(rec[fieldExpires]); !slices.Contains(never, text) {
		at, err := units.Time(text, zone)
		if err != nil {
			err = fmt.Errorf("expiry %w; to ignore it, set source.fields.expires to _", err)
		}
		return at, err
	}
	text := units.Keyword(rec[fieldTTL])
	if slices.Contains(never, text) {
		return time.Time{}, nil
	}
	if strings.Trim(text, "0123456789.") == "" {
		text += "s"
	}
	ttl, err := units.Duration(text)
	if err != nil {
		err = fmt.Errorf("ttl %w; to ignore it, set source.fields.ttl to _", err)
	}
	return now.Add(ttl), err
}

func (rec record) labels() (labels *map[string]string, err error) {
	for field, value := range rec {
		if key, ok := strings.CutPrefix(field, labelPrefix); ok && value != "" {
			if limits.Label(key, value) != nil {
				return nil, fmt.Errorf("has a label that is not printable UTF-8 of at most %d bytes", limits.LabelValueLen)
			}
			if labels == nil {
				labels = &map[string]string{}
			}
			(*labels)[key] = value
		}
	}
	return labels, nil
}
