//go:build compat

package compat

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestAlertsAcrossVersions reads a rollout's warnings with the CLI and the console of one version,
// from the host of the other.
func TestAlertsAcrossVersions(t *testing.T) { eachReleaseIf(t, since080, testAlertsAcrossVersions) }

func testAlertsAcrossVersions(t *testing.T, released version) {
	for name, v := range map[string]struct{ clients, host version }{
		"released clients": {released, current},
		"released host":    {current, released},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, released, "embedded")
			d.cli = v.clients
			d.startHost(v.host)
			d.startNotesRollout(released)
			d.failSaves(released)
			console := d.startConsole()
			for reader, r := range map[string]*donav1.RolloutStatus{
				"CLI":     query(d, &donav1.StatusReply{}, "status notes").GetRollout(),
				"console": callConsole(console, "Insights/GetRollout", `{"service": "notes"}`, &donav1.RolloutDetail{}).GetStatus(),
			} {
				if r.GetSummary().GetVariant() != "v2" || len(r.GetWarnings()) == 0 {
					t.Errorf("the %s gets %v", reader, r)
				}
				if v.clients == current {
					expectAlertsOfNotes(t, reader, r)
				}
			}
			d.dona("rollout rollback notes")
			if out, code := d.Exec(nil, v.clients.program("dona"), "rollout", "watch", "notes", "--variant", "v2"); code != 1 {
				t.Errorf("the watch exited with %d: %s", code, out)
			}
		})
	}
}

func expectAlertsOfNotes(t *testing.T, reader string, r *donav1.RolloutStatus) {
	t.Helper()
	var got []string
	for _, a := range r.GetTypedWarnings() {
		got = append(got, fmt.Sprintf("%s %s %q %s", a.Kind, a.Variant, a.Route, a.GoBack))
	}
	for _, want := range []string{`KIND_ROUTE_FAILING v2 "POST /notes" v1`, `KIND_UNCAUGHT_ERROR v2 "" v1`} {
		if !slices.Contains(got, want) || r.GetCause() > donav1.RolloutStatus_CAUSE_OTHER {
			t.Errorf("the %s gets %s and %q, want %q", reader, r.GetCause(), got, want)
		}
	}
}

// A console is a running dona ui.
type console struct {
	t           *testing.T
	origin, key string
}

var consoleLink = regexp.MustCompile(`(http://[\d.:]+)/\S*#key=(\w+)\s`)

func (d *deployment) startConsole() console {
	ui := d.start(d.cli.program("dona"), "ui")
	var link []string
	systest.Until(d.t, "the console's link", func() bool {
		link = consoleLink.FindStringSubmatch(ui.Output())
		return link != nil
	})
	return console{d.t, link[1], link[2]}
}

func callConsole[M proto.Message](c console, method, body string, reply M) M {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, c.origin+"/dona.v1."+method, strings.NewReader(body))
	must(c.t, err)
	request.Header.Set("Authorization", "Bearer "+c.key)
	response, err := http.DefaultClient.Do(request)
	must(c.t, err)
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	must(c.t, err)
	if err := protojson.Unmarshal(data, reply); err != nil {
		c.t.Fatalf("%s returned %s: %v", method, data, err)
	}
	return reply
}

// TestCauseAfterAnOlderHostsTransition lets hosts of two versions take turns on one rollout. The older
// one preserves the stored cause, although it replaces the reason.
func TestCauseAfterAnOlderHostsTransition(t *testing.T) {
	eachReleaseIf(t, before090, func(t *testing.T, released version) {
		d := newDeployment(t, released, "embedded")
		d.cli = current
		expect := func(want donav1.RolloutStatus_Cause) {
			t.Helper()
			if r := d.tillRollout(); r.GetCause() != want {
				t.Errorf("got %v, want %s", r, want)
			}
		}
		d.startHost(current)
		d.enroll("--service till", "till")
		d.servePages(current, "till", "v1", nil)
		d.awaitEndpoints("till", 1)
		d.retry("rollout start till --stable v1 --canary v2 --steps 100 --step 1h")
		d.dona("rollout pause till --reason", "after the promotion, a later dona ship requested v3")
		expect(donav1.RolloutStatus_CAUSE_OPERATOR)

		d.stopHost()
		d.startHost(released)
		d.awaitEndpoints("till", 1)
		d.retry("rollout abort till --reason", "a later dona ship requested v3")
		expect(donav1.RolloutStatus_CAUSE_WITHDRAWN)

		d.stopHost()
		d.startHost(current)
		expect(donav1.RolloutStatus_CAUSE_WITHDRAWN)
	})
}

// TestShipAcrossVersions runs the dona ship of one version against the host of the other.
func TestShipAcrossVersions(t *testing.T) {
	eachReleaseIf(t, since080, func(t *testing.T, released version) {
		for cli, host := range map[string]string{"current": "released", "released": "current"} {
			t.Run(host+" host", func(t *testing.T) {
				t.Parallel()
				runOnMachine(t, "ship-mixed.sh", []version{released, current}, cli, host)
			})
		}
	})
}
