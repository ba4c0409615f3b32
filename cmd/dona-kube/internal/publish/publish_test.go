package publish

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type endpoints map[string]*donav1.SyncedEndpoint

func pods(ids ...string) endpoints {
	all := endpoints{}
	for _, id := range ids {
		all[id] = &donav1.SyncedEndpoint{Id: id}
	}
	return all
}

// fixedSource never reports a change, so that only a resync can repair the host.
type fixedSource struct {
	endpoints
	stale    bool
	problems []string
}

func (s fixedSource) Current() bool            { return !s.stale }
func (s fixedSource) Changed() <-chan struct{} { return nil }
func (s fixedSource) Problems() []string       { return s.problems }

func (s fixedSource) Endpoint(key Key, _ *donav1.SyncedEndpoint) *donav1.SyncedEndpoint {
	return s.endpoints[key.ID]
}

func (s fixedSource) TakeChanges(all bool) (keys []Key) {
	for id := range s.endpoints {
		if all {
			keys = append(keys, Key{"web", id})
		}
	}
	return keys
}

// fakeHost has one service with a limit of three endpoints.
type fakeHost struct {
	donav1.EndpointSyncClient
	endpoints
	last   *donav1.SyncEndpointsRequest
	writes string
}

func (h *fakeHost) SyncEndpoints(_ context.Context, req *donav1.SyncEndpointsRequest, _ ...grpc.CallOption) (*donav1.SyncEndpointsReply, error) {
	if len(h.endpoints)+len(req.Put) > 3 {
		return nil, status.Error(codes.ResourceExhausted, "full")
	}
	for _, e := range req.Put {
		h.endpoints[e.Id] = e
		h.writes += "+" + e.Id
	}
	for _, id := range req.Remove {
		delete(h.endpoints, id)
		h.writes += "-" + id
	}
	reply := &donav1.SyncEndpointsReply{PreviousSyncId: h.last.GetSyncId()}
	h.last = req
	return reply, nil
}

func (h *fakeHost) ListSyncedEndpoints(context.Context, *donav1.ListSyncedEndpointsRequest, ...grpc.CallOption) (*donav1.ListSyncedEndpointsReply, error) {
	return &donav1.ListSyncedEndpointsReply{Services: []string{"web"}, Endpoints: slices.Collect(maps.Values(h.endpoints))}, nil
}

// publisher returns a function that runs one heartbeat and checks its writes and problems.
func (h *fakeHost) publisher(t *testing.T) func(source fixedSource, writes, problem string) {
	p := &Publisher{Hosts: []donav1.EndpointSyncClient{h}, Log: slog.New(slog.DiscardHandler)}
	return func(source fixedSource, writes, problem string) {
		t.Helper()
		h.writes = ""
		err := p.step(t.Context(), source, true)
		problems := strings.Join(h.last.Problems, "\n")
		if err != nil || h.writes != writes || !strings.Contains(problems, problem) || problem == "" && problems != "" {
			t.Fatalf("wrote %q with problems %q, error %v; want %q with %q", h.writes, problems, err, writes, problem)
		}
	}
}

func TestRestartWaitsForTheSourceAndSendsOnlyDifferences(t *testing.T) {
	beat := (&fakeHost{endpoints: pods("a", "b")}).publisher(t)
	beat(fixedSource{stale: true}, "", "")
	beat(fixedSource{endpoints: pods("b", "c")}, "+c-a", "")
}

func TestLostWriteIsRepeated(t *testing.T) {
	host, source := &fakeHost{endpoints: pods()}, fixedSource{endpoints: pods("a")}
	beat := host.publisher(t)
	beat(source, "+a", "")
	*host = fakeHost{endpoints: pods()}
	beat(source, "+a", "")
	beat(source, "", "")
}

func TestFullServiceStillAcceptsRemovals(t *testing.T) {
	beat, source := (&fakeHost{endpoints: pods("a", "b", "c")}).publisher(t), fixedSource{endpoints: pods("b", "c", "d")}
	beat(source, "-a", "")
	beat(source, "+d", "full")
	beat(source, "", "")
}

func TestSecondProcessIsReported(t *testing.T) {
	host := new(fakeHost)
	first, second := host.publisher(t), host.publisher(t)
	for range contested + 1 {
		first(fixedSource{}, "", "")
		second(fixedSource{}, "", "")
	}
	first(fixedSource{}, "", "another process")
}

func TestProblemsFitTheLimits(t *testing.T) {
	host, long := new(fakeHost), "a\nb"+strings.Repeat("é", 400)
	host.publisher(t)(fixedSource{problems: slices.Repeat([]string{long}, 30)}, "", fmt.Sprint(31-limits.SyncProblems, " more"))
	if err := limits.Text(host.last.Problems[0], limits.SyncProblemBytes); err != nil || len(host.last.Problems) != limits.SyncProblems {
		t.Errorf("%d problems; the first %v", len(host.last.Problems), err)
	}
}
