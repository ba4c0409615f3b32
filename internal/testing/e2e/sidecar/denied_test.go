//go:build linux

package sidecar

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// raisedAlarms is a receiver of notifications.
type raisedAlarms struct {
	mu      sync.Mutex
	sources []string
}

func (r *raisedAlarms) receive(_ http.ResponseWriter, req *http.Request) {
	var event struct{ Type, Source string }
	if json.NewDecoder(req.Body).Decode(&event) != nil || event.Type != "alarm.raised" {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sources = append(r.sources, event.Source)
}

func (r *raisedAlarms) count(source string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(r.sources), func(other string) bool { return other != source }))
}

// The host denies two instances of tally, vote's mTLS port denies ads, and office cannot be placed.
func TestDeniedCallersAppearInTheStatus(t *testing.T) {
	s := &system{Sandbox: shell.New(t, "redis-server", "curl"), identities: map[string]string{}}
	var raised raisedAlarms
	receivers := fmt.Sprintf(`receivers: [{name: team, url: "http://%s", signing_key: %s}]`, systest.Serve(t, raised.receive), strings.Repeat("test", 11))
	s.cluster = s.StartCluster(fmt.Sprintf("notifications: {file: %q}", s.Write("notifications.yaml", receivers)), "a", "b")
	a, b := s.cluster.Hosts[0].GRPC, s.cluster.Hosts[1].GRPC
	s.Export("DONA_HOST="+a, "DONA_IDENTITY="+s.cluster.Admin)
	s.dona("region set eu-west --boundary eu")
	s.dona("share set vote --consumer edge,office")
	var served atomic.Int64
	_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/count" {
			served.Add(1)
		}
		_, _ = io.WriteString(w, "counted")
	})
	_, port := s.secure("vote", "--region eu-west", app)
	_, tally := s.caller("tally", "vote", "--region eu-west")
	s.caller("tally", "vote", "--region eu-west --host "+b)
	_, office := s.caller("office", "vote", "--region home")
	ads := fmt.Sprintf("curl -sS --cacert %[1]s/bundle.pem --cert %[1]s/cert.pem --key %[1]s/key.pem --connect-to ::%s https://vote/count", s.identity("ads"), port)

	s.awaitResponse("http://"+tally+"/count", "503 no endpoint can serve this request: no data: no access to service vote: vote is not shared with tally")
	s.awaitResponse("http://"+office+"/count", "503 no endpoint can serve this request: residency:")
	statuses := []string{"dona status vote --host " + a, "dona status vote --host " + b, "dona status --host " + b + " 2>&1"}
	alarm := regexp.MustCompile(`alarm: caller \w+ .*?(dona (?:share|region) [^;\n]*)`)
	var fixes [][]string
	for _, status := range statuses {
		systest.Eventually(s, func() error {
			s.Sh("%s", ads)
			text := s.Sh("%s", status)
			if fixes = alarm.FindAllStringSubmatch(text, -1); len(fixes) != 3 {
				return fmt.Errorf("%s must have three alarms:\n%s", status, text)
			}
			return nil
		})
	}
	s.MustPrint(0, "dona share add vote --consumer ads", "dona status vote --json")
	s.MustPrint(0, "dona region set home --boundary eu", "dona store info --json --host "+b)
	systest.Until(t, "the notifications", func() bool { return raised.count("denied_caller") >= 2 && raised.count("residency") >= 1 })
	if n := served.Load(); n != 0 {
		t.Errorf("vote has served %d denied calls", n)
	}

	for _, fix := range fixes {
		s.Settle(fix[1])
	}
	s.awaitResponse("http://"+tally+"/count", "200 counted")
	s.awaitResponse("http://"+office+"/count", "200 counted")
	s.AwaitOutput(ads, "counted")
	for _, status := range statuses {
		systest.Until(t, "the end of the alarms", func() bool { return !alarm.MatchString(s.Sh("%s", status)) })
	}
	s.expect(fmt.Sprint(raised.count("denied_caller"), raised.count("residency")), "2 1")
}
