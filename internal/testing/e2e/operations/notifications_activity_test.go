//go:build linux

package operations

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const activityReceivers = `
cluster: prod-eu
console_url: https://dodona.example
receivers:
  - name: chat
    url: %[1]s/chat
    headers: {Authorization: {env: CHAT_TOKEN}}
    events: [flag.change, rollout.start, rollout.step]
    format: text
    template: '[{{.Cluster}}] {{.Summary}}{{if .Flag}} ({{.Reason}}){{end}}'
  - {name: program, url: %[1]s/program, signing_key: %[2]s, events: [flag.change, rollout.step]}
  - {name: existing, url: %[1]s/existing, signing_key: %[2]s}
`

func TestFlagChangesAndRolloutStepsAreAnnounced(t *testing.T) {
	s := newSandbox(t, "curl")
	var mu sync.Mutex
	bodies, seen := map[string][]string{}, map[string]bool{}
	address := systest.Serve(s, func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if r.URL.Path == "/chat" && r.Header.Get("Authorization") != "Bearer confidential" {
			t.Errorf("headers: %v", r.Header)
		}
		mu.Lock()
		defer mu.Unlock()
		if id := r.URL.Path + r.Header.Get("webhook-id"); err == nil && !seen[id] {
			seen[id], bodies[r.URL.Path] = true, append(bodies[r.URL.Path], string(body))
		}
	})
	await := func(path, text string) (all string) {
		t.Helper()
		systest.Until(s, text, func() bool {
			mu.Lock()
			defer mu.Unlock()
			all = strings.Join(bodies[path], "\n")
			return strings.Contains(all, text)
		})
		return all
	}
	s.Write("notifications.yaml", fmt.Sprintf(activityReceivers, "http://"+address, strings.Repeat("key0", 8)))
	s.Export("DONA_NOTIFICATIONS_FILE=notifications.yaml", "CHAT_TOKEN=Bearer confidential")
	s.StartMTLSHost("web")
	s.registerIdleVariants()

	s.Write("web.yaml", "{service: web, segments: {staff: {match: [email in private@example.com]}}, flags: {dark: {type: bool, percent: 100}}}")
	s.Sh("dona apply -f web.yaml --reason launch; dona apply -f web.yaml") // the second changes nothing
	s.Sh("dona flag set web dark --disabled")
	s.post("ControlPlane/SetFlag", `{"rule":{"service":"web","flag":"dark"},"delete":true,"reason":"cleanup"}`)
	s.post("Flags/RevertFlag", `{"service":"web","flag":"dark","reason":"mistake"}`)

	s.Sh("dona rollout start web --canary v2 --stable v1 --steps 10,50,100 --step 1h")
	await("/chat", "v2 is now at 10%")
	s.post("ControlPlane/ControlRollout", `{"service":"web","action":"ACTION_PROMOTE_STEP"}`)
	s.Sh("dona rollout abort web")

	s.Sh("dona artifact register web --version 2 --digest sha256:%064d; dona release create web --artifact 2 --variant v3", 2)
	s.Sh("dona deploy start web --release 1 --strategy canary --stable v1 --steps 20,100 --step 1h")
	s.RegisterWeb("v3", systest.Serve(s, http.NotFound))
	await("/chat", "v3 is now at 20%")
	s.Sh("dona rollout abort web")

	s.Sh("echo '{service: web, rollout: {auto: true, steps: [30, 100], step: 1h}}' | dona apply -f -")
	s.RegisterWeb("v4", systest.Serve(s, http.NotFound))
	got := strings.Split(strings.ReplaceAll(await("/chat", "v4 is now at 30%"), "[prod-eu] web: ", ""), "\n")
	slices.Sort(got[:2]) // one apply
	if want := []string{
		"flag dark was created (launch)", "segment staff was created (launch)",
		"flag dark was switched off ()", "flag dark was deleted (cleanup)", "flag dark was reverted (mistake)",
		"started a rollout from v1 to v2", "v2 is now at 10% (step 1 of 3)", "v2 is now at 50% (step 2 of 3)",
		"started a rollout from v1 to v3", "v3 is now at 20% (step 1 of 2)",
		"started a rollout from v1 to v4", "v4 is now at 30% (step 1 of 2)",
	}; !slices.Equal(got, want) {
		t.Errorf("chat got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}

	payloads := await("/program", `"step":2,"steps":3,"percent":10,"next_percent":50}`)
	for _, want := range []string{
		`"cluster":"prod-eu"`, `/admin/operator","url":"https://dodona.example/ui/#/services/web/flags/dark",` +
			`"flag":{"key":"dark","action":"update","disabled":true,"switched_off":true}`,
	} {
		if !strings.Contains(payloads, want) || strings.Contains(payloads, "private") {
			t.Errorf("want %s and no rule value in:\n%s", want, payloads)
		}
	}
	existing := await("/existing", "the rollout of v3 was aborted")
	for _, eventType := range []string{"flag.change", "rollout.start", "rollout.step"} {
		if strings.Contains(existing, eventType) {
			t.Errorf("a receiver without events got %s:\n%s", eventType, existing)
		}
	}
	s.MustPrint(1, "", "grep -rF confidential cluster logs")
}
