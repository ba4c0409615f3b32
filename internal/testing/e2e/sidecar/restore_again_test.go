//go:build linux

package sidecar

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// restart starts the stopped host. Callers wait for the grace period, so it is shorter than the default.
func (s *system) restart() {
	s.Helper()
	host := s.cluster.Hosts[0]
	host.Flags = []string{"--restart-grace", "3s"}
	host.Serve()
}

// restoreAnew restores old.backup into a new data directory. That gets the keys, and the named files.
func (s *system) restoreAnew(kept ...string) {
	s.Helper()
	host := s.cluster.Hosts[0]
	host.Stop(systest.Patience)
	s.Sh("rm -rf lost; mv %[1]s lost; dona store restore old.backup --data-dir %[1]s; cd lost; cp -a ca attestation.* %[2]s %[1]s",
		host.DataDir, strings.Join(kept, " "))
	s.restart()
}

func (s *system) status(service string) *donav1.StatusReply {
	status, _ := donav1.NewControlPlaneClient(s.cluster.Hosts[0].Conn).GetStatus(s.Context(), &donav1.GetStatusRequest{Service: service})
	return status
}

// awaitCallers waits until some callers have the host's snapshot of a service.
func (s *system) awaitCallers(service string, n uint32) {
	s.Helper()
	systest.Until(s, "the callers have the current snapshot", func() bool { return s.status(service).GetWatchers().GetOnCurrentVersion() >= n })
}

// A counted is a version of web that counts the requests of sendAsUsers.
type counted struct {
	stop     func()
	requests atomic.Int64
}

func (s *system) startCounted(variant string) *counted {
	app := &counted{}
	server, address := s.serveHTTP(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			app.requests.Add(1)
		}
	})
	p := s.start("register", "web", "--variant %s --address %s", variant, address)
	app.stop = func() {
		p.Stop(systest.Patience)
		_ = server.Close()
	}
	return app
}

// sendAsUsers sends 60 requests that must succeed, and returns how many of them an application got.
func (s *system) sendAsUsers(local string, app *counted) int64 {
	s.Helper()
	before := app.requests.Load()
	for user := range 60 {
		s.expect(send(direct, http.MethodPost, "http://"+local, "order", "X-User", fmt.Sprint("user-", user)), "200")
	}
	return app.requests.Load() - before
}

const startHalf = "rollout start web --canary v2 --stable v1 --steps 50,100 --step 1h"

func TestRepeatedRestoreKeepsRollbacksAndReachesCallers(t *testing.T) {
	s := newSystem(t)
	s.dona("share set db --consumer pay")
	first := s.startTally("first", true)
	s.startTally("second", true)
	_, db := s.caller("pay", "tcp:db", "")
	s.session(db, "first")
	s.startCounted("v1")
	canary := s.startCounted("v2")
	s.dona(startHalf)
	s.dona("flag set web dark --type bool --percent 100")
	systest.Until(s, "the first step", func() bool { return s.status("web").GetRollout().GetStepPercent() == 50 })
	s.dona("store backup old.backup")
	s.dona("rollout rollback web")
	s.dona("flag set web dark --disabled")

	s.restoreAnew("rules.cache")
	_, web := s.caller("shop", "web", "")
	s.awaitCallers("web", 1)
	if got := s.sendAsUsers(web, canary); got > 0 {
		t.Errorf("the rolled-back version got %d of 60 requests", got)
	}
	s.cluster.Hosts[0].Stop(systest.Patience)
	s.restart()
	s.dona("share add db --consumer blog")
	s.awaitCallers("db", 1)

	s.restoreAnew("rules.cache")
	s.dona("store release")
	status := s.status("web")
	state, share := status.GetRollout().GetState(), status.GetConfig().GetWeights()[0].GetWeight()
	if state != donav1.RolloutStatus_STATE_PAUSED || share != 0 {
		t.Errorf("the restored rollout is %v at %d%%", state, share)
	}
	if flags := status.GetConfig().GetFlags(); len(flags) != 1 || !flags[0].Disabled {
		t.Errorf("the restored flags are %v", flags)
	}
	s.MustPrint(1, "quarantined", "dona rollout resume web")
	s.awaitCallers("db", 1)
	s.dona("policy set db --primary second")
	s.session(db, "second")
	s.insertRows(db)
	s.expectNoRows(first)
	s.dona("store check")
}
