package plugins_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

type login struct {
	Password string `json:"password" jsonschema:"writeOnly=true,pattern=^pass"`
}

// leak returns a secret in every field, and its length as the value.
func leak(secret string) *pluginv1.EvaluateReply {
	return &pluginv1.EvaluateReply{
		Value: float64(len(secret)), HasValue: true, State: []byte(secret),
		Detail:   fmt.Sprintln(secret, url.QueryEscape(secret), base64.RawStdEncoding.EncodeToString([]byte(secret))),
		Evidence: []byte(strings.Repeat(".", analysis.MaxEvidence-5) + secret + strings.Repeat(".", 2<<20)),
	}
}

func TestSecretsRotateAndStayOutOfReplies(t *testing.T) {
	id := idOf("acts")
	settings := func(secret string) map[plugins.ID]plugins.PluginConfig {
		return map[plugins.ID]plugins.PluginConfig{id: {Secrets: map[string]string{"db": secret, "odd": "not-a-password"}}}
	}
	withPassword := func(password string) *pluginv1.EvaluateRequest {
		req := request(t, "leak")
		req.Query.Config = config(t, map[string]any{"word": "hi", "logins": []any{map[string]any{"password": password}}})
		return req
	}
	o := newOptions(t)
	longDeadlines(&o)
	o.Plugins = settings("pass/one")
	h := startHost(t, o)
	await(t, h, id.Kind, id.Name)
	expect := func(password, secret, detail string) {
		t.Helper()
		m, err := analysis.New(h).Evaluate(t.Context(), id.Name, withPassword(password))
		if err != nil || m.Verdict != donav1.Verdict_VERDICT_BREACH || m.Value != float64(len(secret)) || !strings.HasPrefix(m.Detail, detail) ||
			!m.PrivateState || len(m.Evidence) != analysis.MaxEvidence || strings.Trim(string(m.Evidence), ".") != "***" {
			t.Fatalf("%s: %v %v %q, evidence %q, %v", password, m.Verdict, m.Value, m.Detail, strings.Trim(string(m.Evidence), "."), err)
		}
	}
	expect("secret:db", "pass/one", "*** *** ***")
	expect("passinline", "passinline", "*** ***")

	if changed, err := h.Reconfigure(settings("pass/one/rotated")); err != nil || len(changed) != 1 {
		t.Fatal(changed, err)
	}
	if _, err := h.Reconfigure(map[plugins.ID]plugins.PluginConfig{id: {Deadline: time.Hour}}); err == nil {
		t.Fatal("invalid settings were accepted")
	}
	if err := h.Reload(t.Context(), id.Kind, id.Name); err != nil {
		t.Fatal(err)
	}
	expect("secret:db", "pass/one/rotated", "*** *** ***")

	for password, want := range map[string]string{"secret:odd": "does not match the plugin's schema", "secret:HOME": "is not in", "***": "redacted"} {
		err := h.Validate(t.Context(), id, withPassword(password).Query.Config)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "not-a-password") {
			t.Errorf("%s: %v", password, err)
		}
	}
	for password, want := range map[string]string{"secret:db": "secret:db", "passinline": "***"} {
		if got := fmt.Sprint(h.Redact(id, withPassword(password).Query.Config).AsMap()); got != "map[logins:[map[password:"+want+"]] word:hi]" {
			t.Errorf("%s is shown as %s", password, got)
		}
	}
}

// Five restarts for three timeouts each would quarantine the plugin.
func TestSlowBackendIsNotThePluginsFault(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	beside(t)
	o := newOptions(t)
	o.Limits.Describe = patience
	o.Plugins = map[plugins.ID]plugins.PluginConfig{idOf("acts"): {Deadline: 200 * time.Millisecond}}
	h := startHost(t, o)
	await(t, h, plugins.KindAnalysis, "acts")
	for i := range 20 {
		if _, err := analysis.New(h).Evaluate(t.Context(), "acts", request(t, "wait")); !errors.Is(err, plugins.ErrDeadline) {
			t.Fatalf("call %d: %v", i, err)
		}
	}
	if s := stateOf(t, h, "acts"); s.Starts != 1 || s.Exits != 0 || s.FailedCalls != 20 || !strings.Contains(s.LastError, "timed out") {
		t.Errorf("%v", s)
	}
}

func remaining(ctx context.Context) string {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline).String()
}

func TestQuarantineEndsAndLongTimeoutsApply(t *testing.T) {
	broken := filepath.Join(t.TempDir(), "broken")
	o := newOptions(t)
	o.Limits.QuarantineAt, o.Limits.QuarantineFor = 1, 200*time.Millisecond
	o.Plugins = map[plugins.ID]plugins.PluginConfig{idOf("acts"): {Required: true, Env: map[string]string{"REFUSE_TO_START_IF": broken}}}
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	h := startHost(t, o)
	eventually(t, h, "quarantine", func() bool { return stateOf(t, h, "acts").State == "quarantined" })
	if err := os.Remove(broken); err != nil {
		t.Fatal(err)
	}
	eventually(t, h, "recovery without a reset", func() bool { return h.Ready(plugins.KindAnalysis, "acts") })

	req := request(t, "remaining")
	req.Query.TimeoutMs = 60_000
	m, err := analysis.New(h).Evaluate(t.Context(), "acts", req)
	if left, _ := time.ParseDuration(m.Detail); err != nil || left <= plugins.EvaluateDeadline {
		t.Errorf("the plugin had %s: %v", m.Detail, err)
	}
}
