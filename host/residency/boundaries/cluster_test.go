package boundaries_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// cluster is the service plane with the service pay, in virtual time.
type cluster struct {
	t       *testing.T
	store   store.Store
	audit   *audit.Log
	plane   *service.Plane
	feeds   *snapshot.Feeds
	reports *service.Reports
	editor  boundaries.Editor
	batches uint64

	stopped sync.Map // host IDs
}

type noRollouts struct{}

func (noRollouts) Report(store.Tx, string, []*donav1.CallOutcome, time.Time) error { return nil }

func inCluster(t *testing.T, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		st := embedded.OpenMemory(embedded.Options{})
		c := &cluster{t: t, store: st, audit: audit.New("example.org")}
		t.Cleanup(func() { c.must(st.Close()) })
		c.plane = service.New(st, c.audit, "h1")
		c.reports = service.NewReports(c.plane, noRollouts{}, time.Now, nil)
		c.editor = boundaries.Editor{Store: st, Audit: c.audit, Plane: c.plane}
		var err error
		c.feeds, err = snapshot.New(snapshot.Options{Store: st, Source: c.plane.Source()})
		c.must(err)
		t.Cleanup(c.feeds.Close)
		test(c)
	})
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) equal(got, want string) {
	c.t.Helper()
	if got != want {
		c.t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func (c *cluster) update(fn func(store.Tx) error) {
	c.t.Helper()
	c.must(c.store.Update(c.t.Context(), store.Hard, fn))
}

func (c *cluster) view(fn func(store.ReadTx) error) {
	c.t.Helper()
	c.must(c.store.View(c.t.Context(), fn))
}

func (c *cluster) register(id, variant, region, address string) {
	c.t.Helper()
	beat := &donav1.EndpointHeartbeat{Service: "pay", EndpointId: id, Variant: variant, Region: region, Address: address}
	c.update(func(tx store.Tx) error {
		return c.plane.Registered(tx, &statev1.Lease{Scope: "pay", Id: id}, nil, beat)
	})
}

func (c *cluster) end(id string, reason session.Reason) {
	c.t.Helper()
	c.update(func(tx store.Tx) error { return c.plane.Ended(tx, &statev1.Lease{Scope: "pay", Id: id}, reason) })
}

// threeInstances registers one endpoint in each region.
func (c *cluster) threeInstances() {
	c.register("west", "v1", "eu-west", "10.1.0.1:80")
	c.register("central", "v1", "eu-central", "10.2.0.1:80")
	c.register("east", "v1", "us-east", "10.3.0.1:80")
}

func (c *cluster) threeRegions() {
	c.setRegion("eu-west", "eu", "10.1.0.0/16")
	c.setRegion("eu-central", "eu", "10.2.0.0/16")
	c.setRegion("us-east", "", "10.3.0.0/16")
}

func (c *cluster) setRegion(name, boundary string, networks ...string) {
	c.t.Helper()
	_, err := c.editor.Set(c.t.Context(), "admin", &donav1.SetRegionRequest{Name: name, Boundary: &boundary, Networks: networks, Force: true, ReleaseCallers: true})
	c.must(err)
	c.must(c.plane.PlaceEndpoints(c.t.Context()))
}

func (c *cluster) setPolicy(req *donav1.SetServicePolicyRequest) {
	c.t.Helper()
	req.Service = "pay"
	c.must(c.plane.SetPolicy(c.t.Context(), "admin", req, nil, nil))
}

func (c *cluster) build() (s *service.Snapshot) {
	c.t.Helper()
	c.view(func(tx store.ReadTx) (err error) {
		s, err = c.plane.Build(tx, "pay", nil)
		return err
	})
	return s
}

func (c *cluster) version() uint64 { return c.build().Config.Version }

// watcher applies frames as a client does.
type watcher struct {
	c    *cluster
	sub  *snapshot.Subscription
	held *mirror.Snapshot
}

// watch starts a client, which may have a cached snapshot.
func (c *cluster) watch(region, address string, cached *mirror.Snapshot) *watcher {
	c.t.Helper()
	w := snapshot.Watcher{AcceptDelta: true, View: service.CallerView(region, regions.IP(address))}
	if cached != nil {
		w.LastVersion, w.LastChecksum = cached.Version(), cached.Config().Checksum
	}
	sub, err := c.feeds.Subscribe("pay", w)
	c.must(err)
	c.t.Cleanup(sub.Close)
	return &watcher{c, sub, cached}
}

// config returns the snapshot once no further frame arrives.
func (w *watcher) config() *donav1.ConfigSnapshot {
	w.c.t.Helper()
	for {
		ctx, cancel := context.WithTimeout(w.c.t.Context(), time.Second)
		frame, err := w.sub.Next(ctx)
		cancel()
		if err != nil {
			return w.held.Config()
		}
		next := new(donav1.ConfigSnapshot)
		w.c.must(proto.Unmarshal(frame.EncodedMessage(), next))
		switch {
		case frame.Unchanged:
		case w.held != nil && next.Version <= w.held.Version():
			w.c.t.Fatalf("a client with version %d rejects version %d", w.held.Version(), next.Version)
		case frame.Base != 0:
			w.held, err = w.held.Apply(next)
		default:
			w.held, err = mirror.Full(next)
		}
		w.c.must(err)
	}
}

// reaches returns the endpoints that calls go to, or their error.
func (w *watcher) reaches() string {
	w.c.t.Helper()
	program, err := decide.Compile(w.config(), nil)
	w.c.must(err)
	reached := map[string]bool{}
	for range 500 {
		result := program.Decide(&decide.Request{})
		if result.Err != nil {
			return result.Err.Error()
		}
		reached[program.Endpoint(result.Endpoint).ID] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(reached)), " ")
}

// host is one of the hosts on the cluster's store.
type host struct {
	c  *cluster
	id string
}

func (h host) Self() (host, process string) { return h.id, "process-" + h.id }

func (h host) Running(_ store.ReadTx, id, _ string) (bool, time.Time, error) {
	_, stopped := h.c.stopped.Load(id)
	return !stopped, time.Time{}, nil
}

func (c *cluster) startHost(id string) (tracker *callerledger.Tracker, crash func()) {
	tracker = callerledger.New(c.store, c.audit, host{c, id})
	ctx, cancel := context.WithCancel(c.t.Context())
	go func() { _ = tracker.Run(ctx) }()
	return tracker, func() {
		cancel()
		c.stopped.Store(id, true)
	}
}

func client(name, region, address string) callerledger.Client {
	return callerledger.Client{Name: "orders/" + name, Service: "orders", Origin: callerledger.Origin{Region: region, IP: regions.IP(address)}}
}

func call(endpoint string, version uint64, count uint32) *donav1.CallOutcome {
	return &donav1.CallOutcome{Service: "pay", Variant: "v1", EndpointId: endpoint, Success: true, ConfigVersion: version, Count: count, UnixMs: time.Now().UnixMilli()}
}

// report sends calls for the service orders, without a caller_region.
func (c *cluster) report(name string, calls ...*donav1.CallOutcome) *donav1.StatsBatch {
	c.t.Helper()
	c.batches++
	batch := &donav1.StatsBatch{ReporterId: name, Sequence: c.batches, Calls: calls}
	c.send(batch)
	return batch
}

func (c *cluster) send(batch *donav1.StatsBatch) {
	c.t.Helper()
	_, _, err := c.reports.Take(c.t.Context(), service.Reporter{Actor: "orders", Service: "orders"}, batch)
	c.must(err)
}

// entries returns the details of a chain's entries of one kind.
func (c *cluster) entries(chain, kind string) (details []map[string]string) {
	c.t.Helper()
	c.must(c.audit.Summarize(c.t.Context(), c.store, chain))
	var lines []store.LogEntry
	c.view(func(tx store.ReadTx) (err error) {
		lines, err = tx.ReadLog("audit/"+chain, 1, 0)
		return err
	})
	for _, line := range lines {
		var entry struct {
			Kind   string
			Detail map[string]string
		}
		c.must(json.Unmarshal(line.Payload, &entry))
		if entry.Kind == kind {
			details = append(details, entry.Detail)
		}
	}
	return details
}

// flowRows returns the rows of pay.
func (c *cluster) flowRows() (rows []residency.Flow) {
	c.t.Helper()
	for _, detail := range c.entries("pay", residency.KindFlow) {
		c.must(residency.EachFlow(func(key string) string { return detail[key] }, func(f residency.Flow) { rows = append(rows, f) }))
	}
	return rows
}

// flows sums the calls to pay by their routes.
func (c *cluster) flows() string {
	c.t.Helper()
	sums := map[string]residency.Flow{}
	for _, f := range c.flowRows() {
		key := strings.Join(f.Values(), " ")
		f.Merge(sums[key])
		sums[key] = f
	}
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(sums)) {
		lines = append(lines, fmt.Sprintf("%s %d/%d", key, sums[key].Failed, sums[key].Count))
	}
	return strings.Join(lines, "\n")
}
