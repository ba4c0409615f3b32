package apply

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Every rollout setting with a value other than its default, as flags and as YAML.
const (
	allFlags = `--steps 0.5:2m:approve,10,100 --step 1m --gate sequential --max-error 1.25 --min-requests 7
--max-latency 300ms --max-latency-ratio 1.5 --latency-percentile 99 --compare-stable --failure-status 404,429
--success-status 503 --max-crashes 0 --hang-after 5s --progress-deadline 1h --abort-on-deadline --reshuffle
--query p99=up --prometheus http://prometheus.invalid --provider p99=prometheus --provider-config p99={"a":1}
--min p99=1 --max p99=2 --query-timeout p99=250ms --query-interval p99=10s --query-delay p99=45s --initial-delay p99=20s
--failure-limit p99=3 --skip-steps p99=1 --after-promotion p99=2h --advisory p99 --provider smoke=exec --when smoke=before-traffic --query-timeout smoke=30m
--warmup 1m --route pay=post/checkout/ --route all=/ --min-capacity 50% --standby 0s --evidence-wait 2m
--rehearse --rehearse-path /about,https://example.com/ --rehearse-exclude /jobs --explore links`
	allKeys = `steps: [{percent: 0.5, duration: 2m, approve: true}, 10, 100], step: 1m, gate: sequential, max_error: 1.25, min_requests: 7,
max_latency: 300ms, max_latency_ratio: 1.5, latency_percentile: 99, compare_stable: true, failure_statuses: [404, 429],
success_statuses: [503], max_crashes: 0, hang_after: 5s, progress_deadline: 1h, abort_on_deadline: true, reshuffle: true,
analysis: [{name: p99, query: up, prometheus_url: "http://prometheus.invalid", provider: prometheus, config: {a: 1},
min: 1, max: 2, timeout: 250ms, interval: 10s, delay: 45s, initial_delay: 20s, failure_limit: 3, skip_steps: 1, after_promotion: 2h, advisory: true},
{name: smoke, provider: exec, when: before-traffic, timeout: 30m}],
warmup: 1m, routes: [pay=POST /checkout, all=/], min_capacity: 50, standby: 0s, evidence_wait: 2m,
rehearse: true, rehearse_paths: [/about, "https://example.com/"], rehearse_exclude: [/jobs], explore: links`
)

// recordingHost records the request of dona rollout start.
type recordingHost struct {
	donav1.UnimplementedControlPlaneServer
	donav1.UnimplementedVariantsServer
	donav1.UnimplementedEvaluationsServer
	started chan *donav1.StartRolloutRequest
}

func (recordingHost) WatchVariant(_ *donav1.WatchVariantRequest, stream donav1.Variants_WatchVariantServer) error {
	return stream.Send(&donav1.VariantStatus{})
}

func (recordingHost) GetRolloutRecords(context.Context, *donav1.GetRolloutRecordsRequest) (*donav1.GetRolloutRecordsReply, error) {
	return &donav1.GetRolloutRecordsReply{}, nil
}

// EvaluateChecks rejects the CLI's probe, as a host that knows after_promotion does.
func (recordingHost) EvaluateChecks(context.Context, *donav1.EvaluateChecksRequest) (*donav1.EvaluateChecksReply, error) {
	return nil, status.Error(codes.InvalidArgument, "after_promotion requires a check that repeats")
}

func (h recordingHost) StartRollout(ctx context.Context, r *donav1.StartRolloutRequest) (*donav1.Empty, error) {
	h.started <- r
	return h.UnimplementedControlPlaneServer.StartRollout(ctx, r)
}

func parseTemplate(t *testing.T, yaml string) *donav1.StartRolloutRequest {
	t.Helper()
	docs, err := parse([]*donav1.ServiceFile{{Name: "web.yaml", Content: yaml}})
	if err != nil || len(problemsOf(docs)) > 0 {
		t.Fatalf("%v %v in\n%s", err, problemsOf(docs), yaml)
	}
	return docs[0].rollout
}

func TestTemplatesSurviveAnExport(t *testing.T) {
	for _, keys := range []string{
		allKeys, "auto: true", "", "auto: true, gate: threshold, reshuffle: false, min_capacity: 0",
		"auto: true, analysis: [{name: own, provider: sequential, config: {limit: 2}}]",
	} {
		s := newSpec()
		s.service, s.rollout = "web", parseTemplate(t, "{service: web, rollout: {"+keys+"}}")
		if got := parseTemplate(t, render(s.codec())); !proto.Equal(got, s.rollout) {
			t.Errorf("%s\nis exported as\n%s", keys, render(s.codec()))
		}
	}
}

func TestFlagsAndFilesGiveTheSameRequest(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	dona := filepath.Join(t.TempDir(), "dona")
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", dona, "../../cmd/dona").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	host, server := recordingHost{started: make(chan *donav1.StartRolloutRequest, 1)}, grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, host)
	donav1.RegisterVariantsServer(server, host)
	donav1.RegisterEvaluationsServer(server, host)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	compare := func(flags, keys string) *donav1.StartRolloutRequest {
		t.Helper()
		want := parseTemplate(t, "{service: web, rollout: {"+keys+"}}")
		want.Service, want.CanaryVariant, want.StableVariant = "web", "v2", "v1"
		cmd := exec.Command(dona, strings.Fields("rollout start web --canary v2 --stable v1 --timeout 5m "+flags)...)
		cmd.Env = []string{"DONA_HOST=" + listener.Addr().String()}
		if out, err := cmd.CombinedOutput(); len(host.started) == 0 {
			t.Fatalf("the host got no request: %v\n%s", err, out)
		}
		if got := limits.ResolveRollout(nil, <-host.started); !proto.Equal(got, want) {
			t.Errorf("the flags give\n%v\nthe file gives\n%v", got, want)
		}
		return want
	}
	compare("", "")
	compare("--gate compare --reshuffle=false", "gate: compare, reshuffle: false")
	compare("--max-error 5 --min-requests 20", "max_error: 5, min_requests: 20")
	const advisory = "analysis: [{name: own, provider: exec}, " + advisoryComparison + "]"
	compare("--provider own=exec --advisory compare", advisory)
	compare("--provider own=exec --advisory compare --advisory compare", advisory)
	compare("--provider compare=exec --advisory compare", "analysis: [{name: compare, provider: exec, advisory: true}]")
	all := compare(allFlags, allKeys)
	all.NoTraffic = compare("--no-traffic --steps 100:approve", "no_traffic: true, steps: [{percent: 100, approve: true}]").NoTraffic

	// These fields are options of one run, an older form of schedule, the absence of max, and keys without a flag.
	notSettings := []string{"supersede", "retry", "steps", "no_max_value", "auto", "accept", "explore_pages", "inspect", "explore_login", "bake_seconds", "share_limit"}
	notSettings = append(notSettings, "worker") // only the host sets it
	check := proto.CloneOf(all.Analysis[0])
	proto.Merge(check, all.Analysis[1])
	for _, m := range []proto.Message{all, check, all.Schedule[0], all.Routes[0]} {
		fields := m.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			if f := fields.Get(i); !m.ProtoReflect().Has(f) && !slices.Contains(notSettings, string(f.Name())) {
				t.Errorf("%s is not set: give it a flag and a key, and add them to allFlags and allKeys", f.FullName())
			}
		}
	}
}
