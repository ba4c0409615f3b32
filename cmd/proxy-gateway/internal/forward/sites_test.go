package forward_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func getFrom(site string) string { return strings.ReplaceAll(getShop, "shop.example", site) }

func TestBanScopeOfStatuses(t *testing.T) {
	for scope, otherExits := range map[string]int{"": 8, forward.ScopeRouting: 1, forward.ScopeSite: 8} {
		var log bytes.Buffer
		e := startExits(t, 8, failureModes[0], donav1.Algorithm_ALGORITHM_ROUND_ROBIN, func(o *forward.Options) {
			o.BanScope, o.Address = scope, func(id string) string { return id + ":8080" }
			o.Log = slog.New(slog.NewTextHandler(&log, nil))
		})
		for i := range 7 {
			e.refused[i].Store(true)
		}
		e.repeat(30, getShop)
		if got := e.repeat(24, getFrom("other.example")); len(got) != otherExits {
			t.Errorf("scope %q: the other site got %v", scope, got)
		}
		retried := e.Stats.Retried.Load()
		for _, text := range []string{getShop, getFrom("SHOP.example.:443"), connectShop} {
			if got := e.repeat(8, text); got["p07"] != 8 || e.Stats.Retried.Load() != retried {
				t.Errorf("scope %q, %q: %v", scope, text, got)
			}
		}
		e.Close()
		if !strings.Contains(log.String(), "site=shop.example address=p03:8080") {
			t.Errorf("scope %q: logged %s", scope, &log)
		}
		for _, o := range e.outcomes {
			if o.Verdict == controlplanev1.Outcome_VERDICT_BANNED && o.SiteBan != (scope != forward.ScopeRouting) {
				t.Errorf("scope %q: reported %+v", scope, o)
			}
		}
	}
}

func TestSiteBansEndWithTrials(t *testing.T) {
	e := startExits(t, 8, failureModes[0], donav1.Algorithm_ALGORITHM_ROUND_ROBIN, func(o *forward.Options) { o.BanScope = forward.ScopeSite })
	for i := range 7 {
		e.refused[i].Store(true)
	}
	e.repeat(30, getShop)
	e.refused[2].Store(false)
	if got := e.repeat(30, getShop); got["p07"] != 30 {
		t.Errorf("during the bans: %v", got)
	}
	e.clock.Add(int64(time.Hour))
	if got := e.repeat(100, getShop); got[""] > 0 || got["p02"] == 0 || e.Ejected() != 6 {
		t.Errorf("after the bans: %v, %d in force", got, e.Ejected())
	}
	e.clock.Add(int64(2 * time.Hour))
	e.do(getFrom("other.example"))
	if e.Ejected() != 0 {
		t.Errorf("%d bans of a site without requests are kept", e.Ejected())
	}
}

func TestBanScopeOfReports(t *testing.T) {
	p := startMocks(t, 8, func(o *forward.Options, _ *rule) { o.BanScope, o.MarkRequests = forward.ScopeSite, true })
	for _, m := range p.mocks[:7] {
		if got := p.do(banAs(":", "url=https://Shop.example/cart&proxy="+m.id)); !strings.HasSuffix(got.body, "only for shop.example\n") {
			t.Fatalf("got %+v", got)
		}
	}
	if got := p.repeat(24, getFrom("other.example")); len(got) != 8 {
		t.Errorf("the other site got %v", got)
	}
	for _, text := range []string{getShop, connectShop} {
		if got := p.repeat(8, text); got[p.mocks[7].id] != 8 {
			t.Errorf("%q: %v", text, got)
		}
	}
	p.Close()
	o := p.outcomes[0]
	if got := fmt.Sprint(o.Verdict, o.SiteBan, o.ClientBan, o.EjectedFor, " ", o.TargetHost); got != "VERDICT_BANNED true true 10m0s shop.example" {
		t.Errorf("reported %s", got)
	}
}
