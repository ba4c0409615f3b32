package plugins

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/protocol/schema"
	"github.com/dodona-project/dodona/plugins/runner"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// SecretPrefix starts a reference to one of [PluginConfig.Secrets] in a writeOnly
// field of a configuration.
const SecretPrefix = "secret:"

// publicEnv are variables whose values are not masked.
var publicEnv = []string{"PROBE_ALLOW", "SSL_CERT_FILE", "SSL_CERT_DIR", "NO_PROXY", "no_proxy", "PATH", "LANG", "TZ"}

// minSecretLine is the shortest line of a multi-line secret that is masked by itself.
const minSecretLine = 16

// masked lists the secrets of a process, in the encodings in which requests and error
// messages commonly quote them.
func (c PluginConfig) masked() (forms []string) {
	secrets := slices.AppendSeq(slices.Clone(c.Masked), maps.Values(c.Secrets))
	for name, value := range c.Env {
		if !slices.Contains(publicEnv, name) {
			secrets = append(secrets, value)
		}
	}
	for _, value := range runner.NetworkEnvironment(c.Env) {
		if u, err := url.Parse(value); err == nil {
			password, _ := u.User.Password()
			secrets = append(secrets, password)
		}
	}
	for _, s := range secrets {
		// Shells and HTTP headers drop the surrounding whitespace.
		forms = slices.Concat(forms, encodings(s), encodings(strings.TrimSpace(s)))
		for line := range strings.Lines(s) {
			if line = strings.TrimSpace(line); len(line) >= minSecretLine {
				forms = append(forms, line)
			}
		}
	}
	return forms
}

// jsonDialects turn Go's JSON escaping into that of other common encoders.
var jsonDialects = []*strings.Replacer{
	strings.NewReplacer(`\u0026`, "&", `\u003c`, "<", `\u003e`, ">"),            // Python, JavaScript
	strings.NewReplacer(`\u0026`, "&", `\u003c`, "<", `\u003e`, ">", "/", `\/`), // PHP
	strings.NewReplacer("=", `\u003d`, "'", `\u0027`),                           // Gson
	strings.NewReplacer("+", `\u002B`, "'", `\u0027`),                           // .NET
}

func encodings(secret string) []string {
	if len(secret) < minSecretLen {
		return nil
	}
	quoted, _ := json.Marshal(secret)
	escaped := string(quoted[1 : len(quoted)-1])
	forms := []string{secret, printable(secret), escaped, url.QueryEscape(secret), url.PathEscape(secret),
		base64.RawStdEncoding.EncodeToString([]byte(secret))}
	for _, dialect := range jsonDialects {
		forms = append(forms, dialect.Replace(escaped))
	}
	return forms
}

// Redactor returns a function that masks the secrets of this configuration in a text.
func (c PluginConfig) Redactor() func(string) string {
	m := newMask(nil)
	for _, form := range c.masked() {
		m.hold(form)
	}
	return Identity{mask: m}.Redact
}

// Redact masks the secrets of the process that responded.
func (i Identity) Redact(text string) string {
	if i.mask == nil {
		return text
	}
	return i.mask.replace(text, false)
}

// RedactBytes is Redact for binary fields.
func (i Identity) RedactBytes(data []byte) []byte {
	if i.mask == nil || len(data) == 0 {
		return data
	}
	return []byte(i.Redact(string(data)))
}

// inlineSecrets lists the literal values of writeOnly fields.
func inlineSecrets(s *schema.Schema, config *structpb.Struct) (found []string) {
	s.MapSecrets(config, func(_, value string) string {
		if !strings.HasPrefix(value, SecretPrefix) {
			found = append(found, value)
		}
		return value
	})
	return found
}

// resolve replaces secret references and validates the result against the schema.
func (c PluginConfig) resolve(s *schema.Schema, config *structpb.Struct) (_ *structpb.Struct, bad []Violation) {
	secretPaths := map[string]bool{}
	config = s.MapSecrets(config, func(path, value string) string {
		secretPaths[path] = true
		name, reference := strings.CutPrefix(value, SecretPrefix)
		secret, defined := c.Secrets[name]
		switch {
		case value == hidden:
			bad = append(bad, Violation{Path: path, Message: "is a redacted value; specify the secret again"})
		case reference && defined:
			return secret
		case reference:
			bad = append(bad, Violation{Path: path, Message: fmt.Sprintf("%s is not in the plugin's secrets setting", quote(name))})
		}
		return value
	})
	if len(bad) > 0 {
		return nil, bad
	}
	bad = s.Check(config)
	for i, v := range bad {
		if secretPaths[v.Path] { // the validator quotes values
			bad[i].Message = "the secret does not match the plugin's schema"
		}
	}
	return config, bad
}

var allSecret, _ = schema.Compile(`{"writeOnly":true}`)

// schemaOf returns the schema of a built-in without starting it, or nil if it is invalid.
func schemaOf(p *plugin.Plugin) (s *schema.Schema) {
	if text, err := p.ConfigSchema(); err == nil {
		s, _ = schema.Compile(text)
	}
	return s
}

// Redact returns a configuration for display, without the literal values of its
// writeOnly fields. If the plugin's schema is not known here, every string is masked.
func (h *Host) Redact(id ID, config *structpb.Struct) *structpb.Struct {
	var known *schema.Schema
	if s, ok := h.known(id); ok && config != nil {
		s.mu.Lock()
		known = s.schema
		s.mu.Unlock()
		if known == nil && s.builtinSchema != nil {
			known = s.builtinSchema()
		}
	}
	return cmp.Or(known, allSecret).MapSecrets(config, func(_, value string) string {
		if strings.HasPrefix(value, SecretPrefix) {
			return value
		}
		return hidden
	})
}
