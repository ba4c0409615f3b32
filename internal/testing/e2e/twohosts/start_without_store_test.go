package twohosts

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRunOutlastsHostsThatWaitForTheirStore(t *testing.T) {
	systest.Long(t)
	python := systest.Tool(t, "python3")
	p := newPair(t)
	p.start()
	s := p.hosts[0].System
	env := []string{"DONA_HOST=" + p.hosts[0].GRPC + "," + p.hosts[1].GRPC}
	dona := func(command string) {
		t.Helper()
		systest.Eventually(t, func() error {
			if output, code := s.Exec(env, s.Program("dona"), strings.Fields(command)...); code != 0 {
				return fmt.Errorf("dona %s exited with %d: %s", command, code, output)
			}
			return nil
		})
	}
	run := func(variant string) *systest.Process {
		return s.Start(variant, env, s.Program("dona"), "run", "web", "--variant", variant, "--", python, "-m", "http.server", "-b", "127.0.0.1", "{port}")
	}
	dona("apply -f " + s.Write("web.yaml", "{service: web, rollout: {auto: true, standby: 1s}}"))
	first := run("v1")
	first.WaitForOutput("web v1 SERVING")

	for _, h := range p.hosts {
		h.Kill()
	}
	p.master().Kill()
	p.start()
	second := run("v2")
	second.WaitForOutput("waiting for its store")
	for i := range p.hosts {
		watch, err := donav1.NewVariantsClient(p.dial(i)).WatchVariant(t.Context(), &donav1.WatchVariantRequest{Service: "web", Variant: "v1"}, grpc.WaitForReady(true))
		systest.Must(t, err)
		if _, err := watch.Recv(); protocol.ReasonOf(err) != protocol.StoreUnavailable {
			t.Fatalf("host %d ended a watch with %v", i, err)
		}
	}

	p.master().Restart()
	second.WaitForOutput("PROGRESSING")
	if exited, how := first.Exited(); exited {
		t.Fatalf("the stable version exited: %s", how)
	}
	dona("rollout promote web --all")
	if code := first.Wait(); code != 0 {
		t.Errorf("the retired version exited with %d:\n%s", code, first.Output())
	}
	for _, h := range p.hosts {
		if exited, how := h.Exited(); exited {
			t.Errorf("%s exited: %s", h.Name, how)
		}
	}
}
