package attestcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var june = time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)

const operator = "spiffe://shop.example/admin/alice"

// A cluster serves the host's audit log, archive and signatures over gRPC. The test writes the
// entries and sets the clock.
type cluster struct {
	donav1.UnimplementedControlPlaneServer
	donav1.UnimplementedRegionsServer

	t          testing.TB
	dir        string
	address    string
	attester   *audit.Attester
	elapsed    atomic.Int64                           // since june
	throttled  atomic.Int64                           // the next requests for a report that exceed the rate limit
	onRequest  func(*donav1.AttestationRequest) error // may be nil; its error is the reply
	sumsToHead bool                                   // for an index, as a host does if it has the time
	regions    map[string]attestindex.Region
	exceptions map[string]bool
	services   map[string]bool
}

func newCluster(t testing.TB) *cluster {
	c := &cluster{t: t, dir: t.TempDir(), regions: map[string]attestindex.Region{}, exceptions: map[string]bool{}, services: map[string]bool{}}
	st := embedded.OpenMemory(embedded.Options{Clock: c.now})
	t.Cleanup(func() { _ = st.Close() })
	signer, err := audit.OpenSigner(c.path("attestation.key"), true)
	c.check(err)
	log := audit.New("shop.example")
	archive := audit.NewRetention(audit.RetainOptions{Store: st, Log: log, Dir: c.dir, Keep: 90 * 24 * time.Hour, MaxBytes: 64 << 20})
	c.attester = &audit.Attester{Store: st, Log: log, Signer: signer, Archive: archive}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	c.check(err)
	server := grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, c)
	donav1.RegisterRegionsServer(server, c)
	go func() { _ = server.Serve(listener) }() // until Stop
	t.Cleanup(server.Stop)
	c.address = listener.Addr().String()
	return c
}

func (c *cluster) GetAttestation(ctx context.Context, req *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
	if c.throttled.Add(-1) >= 0 {
		return nil, status.Error(codes.ResourceExhausted, "too many calls")
	}
	if c.onRequest != nil {
		if err := c.onRequest(req); err != nil {
			return nil, err
		}
	}
	signed, err := c.attester.Attest(ctx, operator, audit.Question{
		Chain: req.Service, FromUnix: req.FromUnix, ToUnix: req.ToUnix, FromSeq: req.FromSeq, Nonce: req.Nonce, MaxEntries: req.MaxEntries,
	})
	return &donav1.AttestationReply{ReportJson: signed.Report, Signature: signed.Signature, Omitted: signed.Omitted}, err
}

func (c *cluster) GetAttestationIndex(ctx context.Context, req *donav1.AttestationIndexRequest) (*donav1.AttestationIndexReply, error) {
	asked := attestindex.Index{Nonce: req.Nonce, Asked: attestindex.Asked{FromUnix: req.FromUnix, ToUnix: req.ToUnix}}
	services := func(store.ReadTx) ([]string, error) { return slices.Collect(maps.Keys(c.services)), nil }
	attester := *c.attester
	if !c.sumsToHead {
		attester.Archive = nil
	}
	index, signature, err := attester.SignIndex(ctx, asked, services, func(_ store.ReadTx, x *attestindex.Index) error {
		x.Regions, x.Exceptions = slices.Collect(maps.Values(c.regions)), slices.Collect(maps.Keys(c.exceptions))
		return nil
	})
	return &donav1.AttestationIndexReply{IndexJson: index, Signature: signature}, err
}

func (c *cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) path(names ...string) string {
	return filepath.Join(c.dir, filepath.Join(names...))
}

func (c *cluster) now() time.Time { return june.Add(time.Duration(c.elapsed.Load())) }

// day sets the clock to the start of a day in June.
func (c *cluster) day(n int) { c.elapsed.Store(int64(time.Duration(n-1) * 24 * time.Hour)) }

func (c *cluster) write(chain, kind string, detail map[string]string) {
	c.t.Helper()
	c.check(c.attester.Store.Update(c.t.Context(), store.Soft, func(tx store.Tx) error {
		return c.attester.Log.Append(tx, chain, audit.Entry{Kind: kind, Actor: operator, Detail: detail})
	}))
}

func (c *cluster) minute() residency.Span {
	now := c.now().UnixMilli()
	return residency.Span{FromMS: now - 59_000, ToMS: now}
}

// lastMinute adds the period of a summary.
func (c *cluster) lastMinute(detail map[string]string) map[string]string {
	now := c.now().UnixMilli()
	detail["from_ms"], detail["to_ms"] = strconv.FormatInt(now-59_000, 10), strconv.FormatInt(now, 10)
	return detail
}

func (c *cluster) setRegion(name, boundary string, networks ...string) {
	detail := map[string]string{"region": name, "boundary": boundary, "networks": audit.Value(networks), "created": "true"}
	if old, found := c.regions[name]; found {
		detail["created"], detail["previous_boundary"], detail["previous_networks"] = "", old.Boundary, audit.Value(old.Networks)
	}
	c.regions[name] = attestindex.Region{Name: name, Boundary: boundary, Networks: networks}
	c.write(audit.HostChain, residency.KindRegionSet, detail)
}

func (c *cluster) deleteRegion(name string) {
	old := c.regions[name]
	delete(c.regions, name)
	c.write(audit.HostChain, residency.KindRegionDelete, map[string]string{"region": name, "previous_boundary": old.Boundary, "previous_networks": audit.Value(old.Networks)})
}

func (c *cluster) setException(service string, granted bool) {
	c.exceptions[service] = true
	if !granted {
		delete(c.exceptions, service)
	}
	c.write(audit.HostChain, residency.KindException, map[string]string{"service": service, "granted": strconv.FormatBool(granted)})
}

// calls records a row such as "front eu-west network eu us-east network crossing".
func (c *cluster) calls(service, row string, count uint64) {
	c.services[service] = true
	flow := residency.Flow{Route: residency.RouteOf(strings.Fields(row)), Count: count, Span: c.minute()}
	c.write(service, residency.KindFlow, c.lastMinute(residency.FlowDetail([]residency.Flow{flow})))
}

func (c *cluster) gap(g residency.Gap) {
	g.Span = cmp.Or(g.Span, c.minute())
	c.write(audit.HostChain, residency.KindGap, c.lastMinute(residency.GapDetail([]residency.Gap{g})))
}

const (
	insideEU = "front eu-west network eu eu-central network inside"
	leavesEU = "front eu-west network eu us-east network crossing"
	insideUS = "front us-east network - us-east network unbounded"
)

// newShop has three regions from 1 June, and calls on 10 June. It is 20 June.
func newShop(t testing.TB) *cluster {
	c := newCluster(t)
	c.setRegion("eu-west", "eu", "10.1.0.0/16")
	c.setRegion("eu-central", "eu", "10.2.0.0/16")
	c.setRegion("us-east", "", "10.3.0.0/16")
	c.day(10)
	c.calls("orders", insideEU, 600)
	c.calls("orders", insideUS, 2500)
	c.calls("pay", "orders eu-central network eu eu-central network inside", 300)
	c.calls("pay", "orders eu-west address eu eu-west network inside", 100)
	c.day(20)
	return c
}

type outcome struct {
	code           int
	stdout, stderr string
}

func (c *cluster) run(args ...string) outcome {
	var stdout, stderr bytes.Buffer
	a := cliapp.New(strings.NewReader(""), &stdout, &stderr, func(string) string { return "" })
	root := &cobra.Command{Use: "dona", SilenceErrors: true, SilenceUsage: true}
	a.AddFlags(root.PersistentFlags())
	root.AddCommand(Command(a))
	a.SetStreams(root)
	args = append([]string{"--host", c.address, "--timeout", "5m", "attest"}, args...)
	root.SetArgs(args)
	code := a.Finish(c.t.Context(), root.ExecuteContext(c.t.Context()), args)
	return outcome{code, stdout.String(), stderr.String()}
}

// expect checks the exit code, and that the output contains text.
func (o outcome) expect(t testing.TB, code int, text string) {
	t.Helper()
	if o.code != code || !strings.Contains(o.stdout+o.stderr, text) {
		t.Fatalf("exit %d, want %d and %q:\n%s%s", o.code, code, text, o.stdout, o.stderr)
	}
}

// fetch returns the directory of a new set.
func (c *cluster) fetch(flags ...string) string {
	c.t.Helper()
	dir := filepath.Join(c.t.TempDir(), "set")
	c.run(append([]string{"fetch", "--all", "--out", dir}, flags...)...).expect(c.t, 0, "not verified yet")
	return dir
}

func (c *cluster) verify(dir string, flags ...string) outcome {
	return c.run(append([]string{"verify", dir, "--key", c.path("attestation.pem"), "--no-memory"}, flags...)...)
}

// report verifies a set with an expected exit code, and returns its JSON output and its page.
func (c *cluster) report(dir string, code int, flags ...string) (r residencyreport.Report, page string) {
	c.t.Helper()
	got := c.verify(dir, append(flags, "--json", "--html", c.path("page.html"))...)
	got.expect(c.t, code, `"verified":true`)
	c.check(json.Unmarshal([]byte(got.stdout), &r))
	text, err := os.ReadFile(c.path("page.html"))
	c.check(err)
	if saved := os.Getenv("TEST_SCREENSHOTS"); saved != "" {
		c.check(os.WriteFile(filepath.Join(saved, strings.ReplaceAll(c.t.Name(), "/", "-")+".html"), text, 0o600))
	}
	return r, string(text)
}
