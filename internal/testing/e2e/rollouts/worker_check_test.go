package rollouts

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const mailerService = `service: mailer
rollout:
  auto: true
  steps: [100]
  step: 2s
  analysis:
    - name: sent
      prometheus_url: http://%s
      query: sum(sent{variant="{{canary}}"})
      min: 1
      interval: 1s
      after_promotion: 1h
`

func TestAChecksBreachStopsAWorker(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	var sentByV3 atomic.Int64
	sentByV3.Store(5)
	prometheus := startPrometheus(t, s, func() string {
		return fmt.Sprintf("sent{variant=\"v2\"} 0\nsent{variant=\"v3\"} %d\n", sentByV3.Load())
	})
	c := s.StartCluster("", "a")
	c.MustDona("apply -f " + s.Write("mailer.yaml", fmt.Sprintf(mailerService, prometheus)))
	identity := c.Enroll("mailer", "svc/mailer")
	work := func(variant string) *systest.Process {
		args := "run mailer --worker --host " + c.Hosts[0].GRPC + " --identity " + identity + " --variant " + variant + " -- sleep 1000"
		return s.Start(variant, nil, systest.Programs(t)+"/dona", strings.Fields(args)...)
	}
	expectRolledBack := func(p *systest.Process) {
		t.Helper()
		if code := p.Wait(); code != 6 {
			t.Fatalf("%s exited %d, want 6:\n%s", p.Name, code, p.Output())
		}
	}

	stable := work("v1")
	stable.WaitForOutput("it is the stable version")
	expectRolledBack(work("v2"))

	promoted := work("v3")
	promoted.WaitForOutput("PROMOTED")
	sentByV3.Store(0)
	expectRolledBack(promoted)
	if exited, how := stable.Exited(); exited {
		t.Errorf("v1 has not waited for the check after the promotion: %s", how)
	}
}
