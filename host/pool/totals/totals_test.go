package totals

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

type (
	outcome = controlplanev1.Outcome
	batch   = controlplanev1.OutcomeBatch
	request = controlplanev1.GetTrafficRequest
)

var lastDay = &request{Window: controlplanev1.GetTrafficRequest_WINDOW_DAY}

// fixture is a store with the proxies a1 and a2 of upstream a, and b1 of upstream b.
type fixture struct {
	*Totals
	t      *testing.T
	nowMs  atomic.Int64
	offset uint64
}

func proxyKey(id string) string { return "proxy/" + id }

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t}
	f.nowMs.Store(time.Date(2027, 1, 4, 12, 30, 10, 0, time.UTC).UnixMilli())
	st := embedded.OpenMemory(embedded.Options{Clock: func() time.Time { return time.UnixMilli(f.nowMs.Load()) }})
	t.Cleanup(func() { _ = st.Close() })
	f.Totals = New(st, proxyKey, prometheus.NewPedanticRegistry())
	for _, id := range []string{"a1", "a2", "b1"} {
		f.must(st.Update(t.Context(), store.Soft, func(tx store.Tx) error {
			return store.Save(tx, proxyKey(id), &statev1.ProxyState{Id: id, Upstream: id[:1], Host: id + ".example", Port: 3128})
		}))
	}
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) advance(d time.Duration) { f.nowMs.Add(d.Milliseconds()) }

// send counts the next outcomes of one worker, without a pause.
func (f *fixture) send(outcomes ...*outcome) {
	f.t.Helper()
	f.must(f.commit([]*batch{{WorkerId: "w", QueueId: 1, Offset: f.offset, Outcomes: outcomes}}))
	f.offset += uint64(len(outcomes))
}

func (f *fixture) report(req *request) *controlplanev1.GetTrafficResponse {
	f.t.Helper()
	resp, err := f.Report(f.t.Context(), req)
	f.must(err)
	return resp
}

// stored returns the number and size of the records.
func (f *fixture) stored() (records, bytes int) {
	f.must(f.store.View(f.t.Context(), func(tx store.ReadTx) error {
		all, err := tx.GetMany(allKeys()...)
		for _, r := range all {
			if r.Exists() {
				records++
				bytes += len(r.Value)
			}
		}
		return err
	}))
	return records, bytes
}

func served(proxy, site, client string) *outcome {
	return &outcome{
		ProxyId: proxy, Routing: "all", Stage: controlplanev1.Outcome_STAGE_RESPONSE_HEADERS, Success: true, Status: 200, LatencyMs: 20,
		TargetHost: site, Client: client, Request: controlplanev1.Outcome_REQUEST_SERVED, BytesUp: 100, BytesDown: 1000,
	}
}

func banned(proxy, site string) *outcome {
	return &outcome{
		ProxyId: proxy, Routing: "all", Stage: controlplanev1.Outcome_STAGE_RESPONSE_HEADERS, Status: 403, TargetHost: site, Client: "ann",
		ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, Verdict: controlplanev1.Outcome_VERDICT_BANNED, EjectedMs: 600_000, SiteBan: true,
	}
}

func repeat(n int, o *outcome) []*outcome {
	all := make([]*outcome, n)
	for i := range all {
		all[i] = o
	}
	return all
}

func named(rows []*controlplanev1.TrafficRow, name string) *controlplanev1.TrafficRow {
	for _, r := range rows {
		if r.Name == name {
			return r
		}
	}
	return nil
}

func TestRequestsAndAttempts(t *testing.T) {
	f := newFixture(t)
	tunnel := served("b1", "news.example", "bob")
	tunnel.Stage, tunnel.Status, tunnel.LatencyMs, tunnel.ConnectMs = controlplanev1.Outcome_STAGE_TUNNEL, 0, 90_000, 40
	f.send(
		banned("a1", "shop.example"), served("b1", "shop.example", "ann"), tunnel,
		&outcome{ProxyId: "a2", Stage: controlplanev1.Outcome_STAGE_DIAL, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_REFUSED, TargetHost: "news.example", Client: "bob"},
		&outcome{ProxyId: "a2", Stage: controlplanev1.Outcome_STAGE_TUNNEL, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_CANCELED, TargetHost: "news.example", Client: "bob"},
		&outcome{NoAttempt: true, Request: controlplanev1.Outcome_REQUEST_FAILED, BytesDown: 7, Client: "192.0.2.1"},
		served("gone", "shop.example", "ann"),
	)
	got := f.report(&request{})
	type c = controlplanev1.TrafficCounts
	for name, tc := range map[string][2]*c{
		"total":    {got.Total, {Requests: 4, FailedRequests: 1, Attempts: 6, FailedAttempts: 1, RefusedAttempts: 1, Bans: 1, BytesUp: 300, BytesDown: 3007, LatencyMs: 80, LatencyCount: 3}},
		"a":        {named(got.Upstreams, "a").GetCounts(), {Attempts: 3, FailedAttempts: 1, RefusedAttempts: 1, Bans: 1}},
		"b":        {named(got.Upstreams, "b").GetCounts(), {Requests: 2, Attempts: 2, BytesUp: 200, BytesDown: 2000, LatencyMs: 60, LatencyCount: 2}},
		"no proxy": {named(got.Upstreams, none).GetCounts(), {Requests: 1, FailedRequests: 1, BytesDown: 7}},
		"deleted":  {named(got.Upstreams, unknown).GetCounts(), {Requests: 1, Attempts: 1, BytesUp: 100, BytesDown: 1000, LatencyMs: 20, LatencyCount: 1}},
		"bob":      {named(got.Clients, "bob").GetCounts(), {Requests: 1, Attempts: 3, FailedAttempts: 1, BytesUp: 100, BytesDown: 1000, LatencyMs: 40, LatencyCount: 1}},
		"series":   {got.Series[60].Upstreams["a"], {Attempts: 3, FailedAttempts: 1, RefusedAttempts: 1, Bans: 1}},
	} {
		if !proto.Equal(tc[0], tc[1]) {
			t.Errorf("%s: got %v, want %v", name, tc[0], tc[1])
		}
	}
	if len(got.Refusals) != 1 {
		t.Fatalf("a proxy that is down is not the site's refusal: %v", got.Refusals)
	}
	r := got.Refusals[0]
	if text := fmt.Sprintln(r.Site, r.Address, r.Upstream, r.Reason, r.Ban.Until.AsTime().Sub(got.To.AsTime())); text != "shop.example a1.example:3128 a status 403 10m0s\n" {
		t.Errorf("the refusal is %s", text)
	}
	if n := named(got.Sites, "shop.example").BannedProxies; n != 1 {
		t.Errorf("the site bans %d proxies", n)
	}
}

func TestResultsAreAddedToTotalsWithFewerColumns(t *testing.T) {
	f := newFixture(t)
	f.must(f.store.Update(t.Context(), store.Soft, func(tx store.Tx) error {
		return store.Save(tx, minutes.key(tx.Now()), &statev1.TotalsPeriod{
			StartMs: tx.Now().Truncate(time.Minute).UnixMilli(), Total: []uint64{10, 1, 0, 0, 0, 0, 0, 0, 0},
		})
	}))
	end := controlplanev1.Outcome_REQUEST_SERVED
	f.send(
		&outcome{NoAttempt: true, Request: end, Rejected: true},
		&outcome{NoAttempt: true, Request: end, Refused: true},
		&outcome{NoAttempt: true, Request: end, Refused: true},
		&outcome{ProxyId: "a1", Stage: controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE, Status: 502, Refused: true},
		&outcome{ProxyId: "a1", Stage: controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE, Status: 403},
	)
	want := &controlplanev1.TrafficCounts{
		Requests: 13, RejectedRequests: 1, RefusedRequests: 2, FailedRequests: 1, Attempts: 2, RefusedAttempts: 1, FailedAttempts: 1,
	}
	if got := f.report(&request{}).Total; !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(f.metrics)
	families, err := registry.Gather()
	f.must(err)
	results := map[string]float64{}
	for _, family := range families {
		for _, m := range family.Metric {
			if labels := m.Label; len(labels) > 0 && labels[0].GetName() == "result" && m.Counter.GetValue() > 0 {
				results[family.GetName()+" "+labels[0].GetValue()] += m.Counter.GetValue()
			}
		}
	}
	const metrics = "map[dona_pool_attempts_total failed:1 dona_pool_attempts_total refused:1 dona_pool_requests_total refused:2 dona_pool_requests_total rejected:1]"
	if got := fmt.Sprint(results); got != metrics {
		t.Errorf("the metrics are %s", got)
	}
}

func TestEachOutcomeCountsOnceOrIsReportedAsDropped(t *testing.T) {
	f := newFixture(t)
	hosts := []*Totals{f.Totals, New(f.store, proxyKey, nil)}
	for i, step := range []struct {
		name                      string
		queue, offset, size, full uint64
		requests, dropped         uint64
	}{
		{"first batch", 1, 0, 5, 0, 5, 0},
		{"resent to the other host", 1, 0, 5, 0, 5, 0},
		{"repacked by a new session", 1, 3, 4, 0, 7, 0},
		{"the queue was full", 1, 7, 1, 20, 8, 20},
		{"a late copy", 1, 0, 5, 0, 8, 20},
		{"the store lost three", 1, 11, 1, 20, 9, 23},
		{"restarted", 2, 0, 2, 0, 11, 23},
		{"the old process resends", 1, 11, 1, 20, 11, 23},
	} {
		b := &batch{WorkerId: "w", QueueId: step.queue, Offset: step.offset, Dropped: step.full, Outcomes: repeat(int(step.size), served("a1", "s", "c"))}
		f.must(hosts[i%2].Count(t.Context(), []*batch{b}))
		if got := f.report(&request{}); got.Total.Requests != step.requests || got.DroppedOutcomes != step.dropped {
			t.Fatalf("%s: %d requests and %d dropped, want %d and %d", step.name, got.Total.Requests, got.DroppedOutcomes, step.requests, step.dropped)
		}
	}
}

func TestConcurrentCallsOnTwoHosts(t *testing.T) {
	f := newFixture(t)
	var all sync.WaitGroup
	for _, host := range []*Totals{f.Totals, New(f.store, proxyKey, nil)} {
		for w := range 10 {
			all.Go(func() {
				for i := range uint64(5) {
					b := &batch{WorkerId: fmt.Sprint("w", w), QueueId: 1, Offset: 3 * i, Outcomes: repeat(3, served("a1", "s", "c"))}
					if err := host.Count(t.Context(), []*batch{b}); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
	all.Wait()
	if got := f.report(&request{}); got.Total.Requests != 150 || got.DroppedOutcomes != 0 {
		t.Errorf("got %v with %d dropped", got.Total, got.DroppedOutcomes)
	}
}

func TestWorkerThatMarksNoRequests(t *testing.T) {
	f := newFixture(t)
	b := &batch{WorkerId: "w", SessionId: "s", Sequence: 1, Outcomes: []*outcome{
		{ProxyId: "a1", Stage: controlplanev1.Outcome_STAGE_RESPONSE_HEADERS, Success: true, LatencyMs: 10},
		{ProxyId: "a1", Stage: controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE, Success: true, Verdict: controlplanev1.Outcome_VERDICT_RESTORED},
		{ProxyId: "a1", Stage: controlplanev1.Outcome_STAGE_TUNNEL, Success: true, LatencyMs: 90_000},
		{ProxyId: "a2", Routing: "all", TargetHost: "shop.example", Status: 403, Verdict: controlplanev1.Outcome_VERDICT_BANNED, EjectedMs: 1000},
	}}
	f.must(f.Count(t.Context(), []*batch{b, b}))
	got := f.report(&request{})
	want := &controlplanev1.TrafficCounts{Requests: 2, Attempts: 3, FailedAttempts: 1, Bans: 1, LatencyMs: 10, LatencyCount: 1}
	if !proto.Equal(named(got.Clients, unknown).GetCounts(), want) || got.IncompleteRequests != 2 {
		t.Errorf("got %v, %d incomplete", got.Clients, got.IncompleteRequests)
	}
	if !got.Refusals[0].Ban.WholeRouting {
		t.Errorf("its bans apply to the routing: %v", got.Refusals)
	}
}

func TestWindows(t *testing.T) {
	f := newFixture(t)
	for range 30 * 60 { // one request a minute, until 18:29 on the next day
		f.send(served("a1", "s", "c"))
		f.advance(time.Minute)
	}
	check := func(req *request, want uint64) {
		t.Helper()
		got := f.report(req)
		var series uint64
		for _, p := range got.Series {
			series += p.Total.Requests
		}
		if got.Total.Requests != want || series != want {
			t.Errorf("since %v: %d requests, %d in the series, want %d", got.From.AsTime(), got.Total.Requests, series, want)
		}
	}
	check(&request{}, 60)
	check(lastDay, 24*60+30)
	f.advance(5 * time.Hour) // no write has moved the last minutes to their hours
	check(&request{}, 0)
	check(lastDay, 19*60+30)
	f.send(served("a1", "s", "c"), banned("a1", "s"))
	check(lastDay, 19*60+31)

	f.advance(26 * time.Hour)
	check(lastDay, 0)
	f.must(f.Expire(t.Context(), map[string]bool{"w": true}))
	if records, _ := f.stored(); records != 1 {
		t.Errorf("%d records are left, want only the cursor of the idle worker", records)
	}
	f.must(f.Expire(t.Context(), nil))
	if records, _ := f.stored(); records != 0 {
		t.Errorf("%d records are left", records)
	}
}

// A site stays visible if it is heavy in requests, bytes or bans, even if it appears when the table is full.
func TestHeavySitesInACrawl(t *testing.T) {
	f := newFixture(t)
	download := served("a1", "download.example", "c")
	download.BytesDown = 1 << 30
	const groups, perGroup = 100, 2_000
	for g := range groups {
		outcomes := repeat(40, served("a1", "busy.example", "c"))
		for i := range perGroup {
			outcomes = append(outcomes, served("a1", fmt.Sprintf("%d-%d.example", g, i), fmt.Sprint("client-", rand.IntN(5_000))))
		}
		if g < 5 { // these fill the table with rows that each outweigh one group of late.example
			for i := range maxSites {
				outcomes = append(outcomes, repeat(4, served("a1", fmt.Sprintf("early-%d.example", i), "c"))...)
			}
		}
		if g >= 50 {
			outcomes = append(outcomes, repeat(15, served("a1", "late.example", "c"))...)
		}
		if g == 70 {
			outcomes = append(outcomes, download, banned("a2", "strict.example"))
		}
		f.send(outcomes...)
	}
	got := f.report(&request{Limit: 3})
	for name, want := range map[string]uint64{"busy.example": 4_000, "late.example": 750, "download.example": 1} {
		if n := named(got.Sites, name).GetCounts().GetRequests(); n != want {
			t.Errorf("%s has %d requests, want %d", name, n, want)
		}
	}
	if named(got.Sites, "busy.example").GetApproximate() || !named(got.Sites, "late.example").GetApproximate() {
		t.Errorf("only a site that was ever missing may be approximate: %v", got.Sites)
	}
	var sum uint64
	for _, r := range got.Sites {
		sum += r.Counts.Requests
	}
	if sum != got.Total.Requests || got.Refusals[0].Site != "strict.example" {
		t.Errorf("the sites have %d of %d requests; refusals: %v", sum, got.Total.Requests, got.Refusals)
	}
	series := make(chan prometheus.Metric, 100_000)
	f.metrics.Collect(series)
	if n := len(series); n > 2*(maxLabels+1)+2*11+1 {
		t.Errorf("%d series", n)
	}
}

// The manual states these sizes.
func TestSizeOfFullRecords(t *testing.T) {
	for _, tc := range []struct{ siteLen, clientLen, limit int }{{25, 15, 10e6}, {maxSiteLen, maxClientLen, 30e6}} {
		f := newFixture(t)
		var outcomes []*outcome
		for i := range 50_000 {
			o := banned(fmt.Sprintf("%032x", i), fmt.Sprintf("%0*d", tc.siteLen, i))
			o.Client, o.Request, o.BytesUp, o.BytesDown = fmt.Sprintf("%0*d", tc.clientLen, i), controlplanev1.Outcome_REQUEST_SERVED, 1<<30, 1<<40
			outcomes = append(outcomes, o)
		}
		for part := range slices.Chunk(outcomes, 5000) { // a commit has a time limit
			f.send(part...)
		}
		var size int
		f.must(f.store.View(t.Context(), func(tx store.ReadTx) error {
			minute, err := tx.Get(minutes.key(tx.Now()))
			size = len(minute.Value)
			return err
		}))
		_, all := f.stored()
		all += size * (len(periodKeys) - 1)
		t.Logf("names of %d bytes: %d bytes a period, %d in all", tc.siteLen, size, all)
		if all > tc.limit {
			t.Errorf("%d bytes, want at most %d", all, tc.limit)
		}
	}
}

func TestBansAndEjections(t *testing.T) {
	f := newFixture(t)
	avoided := func() (a Avoided) {
		f.must(f.store.View(t.Context(), func(tx store.ReadTx) (err error) {
			a, err = LoadAllAvoided(tx)
			return err
		}))
		return a
	}
	reported := banned("a1", "shop.example")
	reported.ClientBan, reported.NoAttempt, reported.EjectedMs = true, true, 60_000
	f.send(banned("a1", "shop.example"), banned("a1", "shop.example"), banned("a1", "news.example"), reported,
		&outcome{ProxyId: "a2", Verdict: controlplanev1.Outcome_VERDICT_EJECTED, EjectedMs: 30_000, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT})
	a := avoided()
	if a.Bans("a1", "all") != 3 || a.Bans("a1", "other") != 0 || a.Bans("a2", "") != 0 {
		t.Errorf("got %v", a)
	}
	if client, ejection := a.Describe("a1")[2].Client, a.Describe("a2")[0].Reason; client != "ann" || ejection != "timeout" {
		t.Errorf("got %v", a)
	}
	f.send(&outcome{ProxyId: "a2", Success: true, Verdict: controlplanev1.Outcome_VERDICT_RESTORED})
	if a := avoided(); len(a["a2"]) != 0 {
		t.Errorf("restored: %v", a)
	}
	f.advance(10 * time.Minute)
	if a := avoided(); len(a) != 0 {
		t.Errorf("expired: %v", a)
	}
	for i := range 2 * maxPerProxy {
		f.send(banned("a1", fmt.Sprint(i)))
	}
	if sites := avoided().Sites("a1"); len(sites) != maxPerProxy || sites[0] != fmt.Sprint(maxPerProxy) {
		t.Errorf("want the latest bans, got %v", sites)
	}
}

func TestOneSiteDoesNotHideTheOthersRefusals(t *testing.T) {
	f := newFixture(t)
	passedOn := served("b1", "limited.example", "c")
	passedOn.Status = 429
	f.send(passedOn, banned("a2", "small.example"))
	for i := range 20 {
		f.send(banned(fmt.Sprint("p", i), "big.example"))
	}
	got := f.report(&request{Limit: 4})
	if got.Refusals[3].Site != "small.example" || got.MoreRefusals != 18 {
		t.Errorf("got %v and %d more", got.Refusals, got.MoreRefusals)
	}
	got = f.report(&request{Site: "Limited.example"})
	if len(got.Refusals) != 1 || len(got.Sites) != 1 || got.Refusals[0].Reason != "status 429" {
		t.Errorf("got %v and %v", got.Refusals, got.Sites)
	}
}

func TestReasonsOfSuspendedPairs(t *testing.T) {
	f := newFixture(t)
	paused, hung := banned("a1", "shop.example"), banned("a2", "shop.example")
	paused.Status = 429
	hung.Status, hung.ErrorClass = 0, controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT
	f.send(paused, hung)
	var got []string
	for _, r := range f.report(&request{}).Refusals {
		got = append(got, r.Ban.GetReason())
	}
	if !slices.Equal(got, []string{"status 429", "timeout"}) {
		t.Errorf("got %q", got)
	}
}

func TestNamesStayText(t *testing.T) {
	for name, want := range map[string]string{
		"":                       none,
		other:                    `\(other)`,
		"zoë <b>":                "zoë <b>",
		"a\x1b[2J\n\u202e\xff":   "a\ufffd[2J\ufffd\ufffd\ufffd",
		strings.Repeat("é", 200): strings.Repeat("é", 64),
		strings.Repeat("\n", 99): strings.Repeat("\ufffd", 42),
	} {
		f := newFixture(t)
		f.send(served("a1", "s", name))
		if got := f.report(&request{}).Clients[0].Name; got != want || !utf8.ValidString(got) {
			t.Errorf("%q became %q, want %q", name, got, want)
		}
	}
}

func TestCorruptRecordsAreReplaced(t *testing.T) {
	f := newFixture(t)
	f.must(f.store.Update(t.Context(), store.Soft, func(tx store.Tx) error {
		for _, key := range allKeys() {
			if err := tx.Put(key, []byte{0xff}); err != nil {
				return err
			}
		}
		return nil
	}))
	f.send(served("a1", "s", "c"), banned("a2", "s"))
	if got := f.report(lastDay); got.Total.Requests != 1 || got.Refusals[0].Ban == nil {
		t.Errorf("got %v", got)
	}
	f.must(f.Expire(t.Context(), nil))
	if records, _ := f.stored(); records != 3 {
		t.Errorf("%d records are left, want the minute, the ban and the cursor", records)
	}
}

func TestInvalidRequests(t *testing.T) {
	f := newFixture(t)
	for _, req := range []*request{{Window: 9}, {Limit: maxRows + 1}, {Site: "a\n"}} {
		if _, err := f.Report(t.Context(), req); !refusal.Is(err, refusal.Invalid) {
			t.Errorf("%v: %v", req, err)
		}
	}
}
