//go:build linux

package canary

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// relayScript makes a server of the test a process that dona run can start.
const relayScript = `import asyncio, os, sys

async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()

async def relay(reader, writer):
    back, forth = await asyncio.open_connection(*sys.argv[1].split(":"))
    await asyncio.gather(copy(reader, forth), copy(back, writer), return_exceptions=True)

async def main():
    await (await asyncio.start_server(relay, "127.0.0.1", os.environ["PORT"])).serve_forever()

asyncio.run(main())
`

// failingSometimes fails 8% of its requests, which is above the limit of the other gates.
func failingSometimes() http.HandlerFunc {
	var requests atomic.Int64
	return func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1)%12 == 0 {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, "a response") // the client may have left
	}
}

// plainRelease replaces v1 of a service with v2, without any rollout setting.
type plainRelease struct {
	*sandbox
	client   *dona.Client
	service  string
	backends map[string]string // by variant
}

func (r plainRelease) register(variant string) {
	registration, err := r.client.Register(r.Context(), dona.OwnEndpoint{Service: r.service, ID: variant, Variant: variant, Address: r.backends[variant]})
	r.Must(err)
	r.Must(registration.Wait(r.Context()))
}

func (r plainRelease) registerBoth() {
	r.register("v1")
	r.register("v2")
}

func (r plainRelease) apply(keys string) {
	r.Settle(fmt.Sprintf("echo '{service: %s, %s}' | dona apply -f -", r.service, keys))
}

func (r plainRelease) sync(canary *donav1.SyncedVariant) {
	request := &donav1.SyncVariantsRequest{Source: "cluster", Service: r.service, Stable: &donav1.SyncedVariant{Name: "v1"}, Canary: canary}
	systest.Settle(r, func() error {
		_, err := donav1.NewEndpointSyncClient(r.Dial(r.Host)).SyncVariants(r.Context(), request)
		return err
	})
}

// sendRequests sends 25 requests a second until the function that it returns is called.
func (r plainRelease) sendRequests() (stop func()) {
	var stopped atomic.Bool
	client := &http.Client{Transport: r.client.Transport(dona.TransportConfig{}), Timeout: systest.Patience}
	go func() {
		for ; !stopped.Load() && r.Context().Err() == nil; time.Sleep(40 * time.Millisecond) {
			if response, err := client.Get("http://" + r.service + "/"); err == nil {
				_, _ = io.Copy(io.Discard, response.Body)
				_ = response.Body.Close()
			}
		}
	}()
	return func() { stopped.Store(true) }
}

var entryPoints = map[string]func(r plainRelease){
	"rollout": func(r plainRelease) {
		r.registerBoth()
		r.Settle("dona rollout start " + r.service + " --stable v1 --canary v2")
	},
	"deploy": func(r plainRelease) {
		r.register("v1")
		r.Sh("dona artifact register %s --version 2 --digest sha256:%064d", r.service, 2)
		r.Sh("dona release create %s --artifact 2 --variant v2", r.service)
		r.Settle("dona deploy start " + r.service + " --release 1 --strategy canary --stable v1")
		r.register("v2")
	},
	"file": func(r plainRelease) {
		r.registerBoth()
		r.apply("variant: v2, from: v1, rollout: {}")
	},
	"auto": func(r plainRelease) {
		r.register("v1")
		r.apply("rollout: {auto: true}")
		r.register("v2")
	},
	"console": func(r plainRelease) {
		r.registerBoth()
		file := &donav1.ServiceFile{Name: "console", Content: fmt.Sprintf(`{"service": %q, "variant": "v2", "from": "v1"}`, r.service)}
		systest.Settle(r, func() error {
			_, err := donav1.NewDeclarativeClient(r.Dial(r.Host)).Apply(r.Context(), &donav1.ApplyRequest{Files: []*donav1.ServiceFile{file}, Retry: true})
			return err
		})
	},
	"run": func(r plainRelease) {
		const run = "dona run %s --variant %s -- python3 relay.py %s"
		r.Background(r.service+"-v1", run, r.service, "v1", r.backends["v1"])
		r.Sh("dona rollout watch %s --variant v1", r.service)
		r.Background(r.service+"-v2", run, r.service, "v2", r.backends["v2"])
	},
	"controller": func(r plainRelease) {
		r.sync(nil)
		r.register("v1")
		r.sync(&donav1.SyncedVariant{Name: "v2"})
		r.register("v2")
	},
}

func (s *sandbox) dialDevelopmentHost() *dona.Client {
	client, err := dona.Dial(s.Context(), s.Host, dona.WithoutCache())
	s.Must(err)
	s.Cleanup(func() { _ = client.Close() })
	return client
}

// The default steps take over two minutes, so all releases run concurrently.
func TestEveryEntryPointGivesTheSameVerdicts(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartHost("--dev")
	s.Write("relay.py", relayScript)
	client, control := s.dialDevelopmentHost(), donav1.NewControlPlaneClient(s.Dial(s.Host))
	rollout := func(service string) *donav1.RolloutStatus {
		reply, _ := control.GetStatus(s.Context(), &donav1.GetStatusRequest{Service: service}) // the caller tries again
		return reply.GetRollout()
	}
	versions := []struct {
		name    string
		handler func() http.HandlerFunc
		want    donav1.RolloutStatus_State
		reason  string
	}{
		{"bad", func() http.HandlerFunc { return http.NotFound }, donav1.RolloutStatus_STATE_ROLLED_BACK, "404"},
		{"good", failingSometimes, donav1.RolloutStatus_STATE_PROMOTED, ""},
	}
	stops := map[string]func(){}
	for _, v := range versions {
		for name, start := range entryPoints {
			backends := map[string]string{"v1": systest.Serve(s, failingSometimes()), "v2": systest.Serve(s, v.handler())}
			r := plainRelease{s, client, name + "-" + v.name, backends}
			start(r)
			systest.Until(s, "the rollout of "+r.service, func() bool { return rollout(r.service) != nil })
			stops[r.service] = r.sendRequests()
		}
	}
	for _, v := range versions {
		for name := range entryPoints {
			service := name + "-" + v.name
			systest.UntilWithin(s, 8*time.Minute, "the verdict on "+service, func() bool { return rollout(service).GetEndedUnix() != 0 })
			stops[service]()
			if got := rollout(service); got.GetState() != v.want || !strings.Contains(got.GetReason(), v.reason) {
				t.Errorf("%s is %s, want %s: %s", service, got.GetState(), v.want, got.GetReason())
			}
		}
	}
}

func TestOrdinaryCommandsKeepStoredSafeguards(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	r := plainRelease{s, s.dialDevelopmentHost(), "web", map[string]string{"v1": s.Address(), "v2": s.Address()}}
	r.register("v1")
	r.apply("rollout: {steps: [{percent: 0, approve: true}, 100], max_latency: 100ms, rehearse_exclude: [/jobs]}")
	r.register("v2")
	s.MustPrint(0, "kept without --prune: rollout.steps", "echo '{service: web, rollout: {step: 1s}}' | dona apply -f -")
	const stored = "rollout:\n  steps:\n    - percent: 0%\n      approve: true\n    - 100%\n  step: 1s\n  rehearse_exclude: [/jobs]\n  max_latency: 100ms"
	if got := strings.TrimSpace(s.Sh("dona export web")); !strings.HasSuffix(got, stored) {
		t.Errorf("the export is\n%s", got)
	}

	s.MustPrint(0, "stored rollout settings apply: steps with an approval, step, rehearse_exclude, max_latency", "dona rollout start web --stable v1 --canary v2 --max-crashes 3")
	s.UntilPrinted("dona rollout approve web", "dona rollout status web")
	s.Sh("dona rollout rollback web")
	s.MustPrint(1, "was rolled back and is not restarted", "echo '{service: web, variant: v2}' | dona apply -f -")
	s.MustPrint(0, "overrides these stored settings: steps with an approval", "dona rollout start web --stable v1 --canary v2 --retry --steps 50,100")

	s.Sh("dona policy set pay --region eu-west; dona share set pay --consumer web")
	s.MustPrint(1, "dona policy set pay --clear-residency", "dona service delete pay")
	s.MustPrint(1, "dona share clear pay", "dona policy set pay --clear-residency; dona service delete pay")
	s.Sh("dona share clear pay; dona service delete pay")
}
