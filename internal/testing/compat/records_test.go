//go:build compat

package compat

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const serviceFile = `
service: shop
segments:
  staff: {match: [email ends_with @example.com]}
flags:
  page-size: {type: number, default: 20, match: ["segment(staff) and country in CH,DE -> 50"]}
  theme: {type: string, default: light, value: dark, percent: 12.5}
rollout: {steps: [5, {percent: 25, approve: true}, 100], step: 1h, gate: sequential}
`

// startWithOperatorRecords starts a released host and stores a service file, a rollout history, tokens, a
// revocation, a queued notification and an audit archive.
// The returned function checks them against the upgraded host.
func (d *deployment) startWithOperatorRecords() (check func()) {
	t := d.t
	var upgraded, notified atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err != nil || !upgraded.Load() {
			w.WriteHeader(http.StatusServiceUnavailable) // the event stays queued
		} else if strings.Contains(string(body), "before the upgrade") {
			notified.Store(true)
		}
	}))
	t.Cleanup(receiver.Close)
	receivers := fmt.Sprintf("receivers: [{name: chat, format: slack, url: %q, services: [shop]}]", receiver.URL)
	d.configureHost(fmt.Sprintf("notifications: {file: %q}", d.Write("notifications.yaml", receivers)))
	d.startHost(released)

	d.dona("apply -f", d.Write("shop.yaml", serviceFile))
	d.enroll("--service shop", "shop")
	d.start(released.program("dona"), "register", "shop", "--identity", d.Path("shop"), "--variant", "v1", "--address", receiver.Listener.Addr().String())
	d.awaitEndpoints("shop", 1)
	d.retry("rollout start shop --canary v2 --stable v1 --steps 10,100 --step 1h")
	d.dona("rollout abort shop --reason", "before the upgrade")
	d.dona("rollout start shop --canary v3 --stable v1 --steps 10,100 --step 1h") // moves the first one to the history
	valid := query(d, &donav1.CreateApiTokenReply{}, "token create ci --role deployer --service shop")
	revoked := query(d, &donav1.CreateApiTokenReply{}, "token create leaked --role viewer")
	d.dona("token revoke", revoked.GetInfo().GetId())
	d.enroll("--path admin/alice", "alice")
	d.dona("svid revoke admin/alice --reason stolen")
	d.dona("attest prune --older-than 0s")
	d.dona("store backup --archive-only archive.backup")
	d.Write("exported.yaml", d.exportShop())
	before := d.operatorRecords()

	return func() {
		d.expectRecords(d.operatorRecords(), before)
		d.dona("diff --prune -f exported.yaml") // fails if anything would change
		d.expectRevoked("alice", d.address)
		if err := d.runWithToken(revoked.GetToken(), "status shop"); err == nil || !strings.Contains(err.Error(), "token") {
			t.Errorf("a call with a revoked API token: %v", err)
		}

		// The stored token starts a rollout from the stored template.
		d.Write("next.yaml", "{service: shop, variant: v4}")
		systest.Within(t, patience, func() error { return d.runWithToken(valid.GetToken(), "apply --supersede -f next.yaml") }) // v1 must register again
		if got := query(d, &donav1.StatusReply{}, "status shop").GetRollout(); !slices.Equal(got.GetSteps(), []uint32{5, 25, 100}) {
			t.Errorf("the rollout does not use the template: %v", got)
		}

		d.checkArchive()

		upgraded.Store(true)
		systest.UntilWithin(t, patience, "the queued notification is delivered", notified.Load)
	}
}

// checkArchive checks the audit entries that startWithOperatorRecords has archived, and their backup.
func (d *deployment) checkArchive() {
	d.dona("store restore archive.backup --data-dir restored")
	d.dona("attest verify-segments restored/segments")
	d.dona("attest fetch shop --out archive")
	if got := d.verifyAttestation("archive"); got.FirstSeq != 1 {
		d.t.Errorf("the report omits the archived entries: %+v", got)
	}
}

// flagsSection matches the flags of an export. 0.2.0 lists their unnamed values, and later
// versions write them inline.
var flagsSection = regexp.MustCompile(`(?m)^flags:\n( .*\n)*`)

func (d *deployment) exportShop() string {
	return query(d, &donav1.ExportReply{}, "export shop").GetContent()
}

// operatorRecords returns the state that startWithOperatorRecords stores.
func (d *deployment) operatorRecords() map[string]proto.Message {
	d.t.Helper()
	history, err := donav1.NewInsightsClient(d.connect("host/admin/operator", d.address)).ListRollouts(d.t.Context(), &donav1.ListRolloutsRequest{Service: "shop"})
	must(d.t, err)
	history.Rollouts = slices.DeleteFunc(history.Rollouts, (*donav1.RolloutDetail).GetCurrent)
	for _, r := range history.Rollouts {
		// Hosts after 0.7.0 repeat the stored time in the status.
		if ended := r.Status.EndedUnix; ended != 0 && ended != r.EndedUnixMs/1000 {
			d.t.Errorf("the status of a rollout that ended at %d ms has ended_unix %d", r.EndedUnixMs, ended)
		}
		r.Status.EndedUnix = 0
		// They also derive a summary from the record.
		if summary := r.Status.Summary; summary != nil && summary.Variant != r.Status.CanaryVariant {
			d.t.Errorf("the summary of a rollout of %s is %v", r.Status.CanaryVariant, summary)
		}
		r.Status.Summary, r.Status.Outcome = nil, ""
	}
	return map[string]proto.Message{
		"service file":             &donav1.ExportReply{Content: flagsSection.ReplaceAllString(d.exportShop(), "")},
		"value flags and segments": &donav1.ConfigSnapshot{Flags: query(d, &donav1.StatusReply{}, "status shop").GetConfig().GetFlags()},
		"API tokens":               query(d, &donav1.ListApiTokensReply{}, "token list"),
		"revocations":              d.revocations(),
		"rollout history":          history,
	}
}

func (d *deployment) revocations() *donav1.ListIdentitiesReply {
	identities := query(d, &donav1.ListIdentitiesReply{}, "svid list")
	identities.Identities = slices.DeleteFunc(identities.Identities, func(i *donav1.IdentityInfo) bool { return i.GetRevokedUnix() == 0 })
	return identities
}

// runWithToken runs a CLI command against the HTTPS listener, without a certificate.
func (d *deployment) runWithToken(token, command string) error {
	args := []string{"DONA_IDENTITY=", "DONA_API_TOKEN=" + token, d.cli.program("dona"),
		"--timeout=1m", "--host", d.httpAddress, "--ca-file", "host/admin/operator/bundle.pem"}
	_, err := d.Run("env", append(args, strings.Fields(command)...)...)
	return err
}
