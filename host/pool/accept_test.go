package pool_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/routing/pooldigest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// watchSites replaces the stream with one that accepts every optional field.
func (x *worker) watchSites() {
	x.stream = x.open(x.p, &controlplanev1.WatchSnapshotsRequest{WorkerId: x.id, SessionId: x.session, AcceptBans: true, AcceptSites: true})
}

func TestOnlyWorkersThatEnforceARateGetIt(t *testing.T) {
	w := newWorld(t)
	w.add("dc", 2)
	old, current := w.join("old"), w.join("current")
	current.watchSites()
	current.next()
	limited := strings.Replace(document, "tier: gold", "tier: silver", 1) + "    perSite: 5/20s\n    ban: {duration: 1m}\n"
	resp, err := w.p.Publish(w.ctx, operator, &controlplanev1.PublishConfigRequest{Yaml: limited})
	w.must(err)
	const problem = "routing all has perSite 5/20s, but these gateways ignore it until you upgrade them: old"
	if !slices.Contains(resp.Warnings, problem) {
		t.Errorf("the warnings are %q", resp.Warnings)
	}
	w.allocate()
	if !slices.Contains(w.p.Alarms(), problem) {
		t.Errorf("the alarms are %q", w.p.Alarms())
	}

	hasProxy := func(s *controlplanev1.WorkerSnapshot) bool { return len(s.Proxies) > 0 }
	rate := current.until("with a proxy", hasProxy).Routings[0].PerSite
	if rate.GetRequests() != 5 || rate.GetPeriod().AsDuration() != 20*time.Second {
		t.Errorf("the rate is %v", rate)
	}
	s := old.until("with a proxy", hasProxy)
	if r := s.Routings[0]; r.PerSite != nil || r.BanDuration != nil {
		t.Errorf("a worker got fields that it does not accept: %v", r)
	}
	if sum := pooldigest.OfSnapshot(s); !bytes.Equal(sum[:], s.Checksum) {
		t.Error("the checksum covers omitted fields")
	}

	old.watchSites()
	old.next()
	w.allocate()
	if alarms := w.p.Alarms(); len(alarms) > 0 {
		t.Errorf("after the upgrade, the alarms are %q", alarms)
	}
}
