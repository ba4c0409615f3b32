//go:build unix

package attestcmd

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

var (
	yearServices = flag.Int("services", 100, "services in BenchmarkYear")
	yearDays     = flag.Int("days", 365, "complete days in BenchmarkYear; at least 2")
	yearDeleted  = flag.Int("deleted", 5000, "deleted services in the last case of BenchmarkYear")
)

// BenchmarkYear fetches and verifies the log of services that are called around the clock. The
// host's side runs in the same process, and is included in the time and the memory.
//
// The first day and half of the current one have real minutes, which the host sums.
// The other days have only totals, of the same size.
func BenchmarkYear(b *testing.B) {
	g := generator{cluster: newCluster(b), random: rand.New(rand.NewPCG(1, 2))}
	g.enableTotals()
	g.sumsToHead = true
	g.setRegion("eu-west", "eu", "10.1.0.0/16")
	g.setRegion("eu-central", "eu", "10.2.0.0/16")
	g.setRegion("us-east", "", "10.3.0.0/16")
	for s := range *yearServices {
		g.services[fmt.Sprint("service-", s)] = true
	}
	g.minutes(24*60 - 1)
	g.day(2)
	g.sum()
	for n := 2; n <= *yearDays; n++ {
		g.totals(n)
	}
	g.day(*yearDays + 1)
	g.sum() // an index counts only the totals that the host has passed
	g.minutes(12 * 60)

	today := june.AddDate(0, 0, *yearDays)
	g.run(b, "default", attestindex.Asked{})
	g.run(b, "whole-days", attestindex.Asked{FromUnix: june.Unix(), ToUnix: today.Unix() - 1})
	g.run(b, "noon-to-noon", attestindex.Asked{FromUnix: june.Add(12 * time.Hour).Unix(), ToUnix: today.Add(11*time.Hour + 58*time.Minute).Unix()})
	g.deleted(*yearDeleted)
	g.run(b, "deleted-services", attestindex.Asked{})
}

type generator struct {
	*cluster
	random  *rand.Rand
	bounded []boundedCalls
}

// boundedCalls counts the calls from inside the boundary, to all services.
type boundedCalls struct {
	residency.Span
	count uint64
}

func (g *generator) run(b *testing.B, name string, asked attestindex.Asked) {
	var want uint64
	for _, calls := range g.bounded {
		if calls.Overlaps(asked.Span()) {
			want += calls.count
		}
	}
	var flags []string
	if asked.FromUnix != 0 {
		flags = []string{"--from", fmt.Sprint(asked.FromUnix), "--to", fmt.Sprint(asked.ToUnix)}
	}
	b.Run(name, func(b *testing.B) {
		defer func(parent testing.TB) { g.t = parent }(g.t)
		g.t = b
		for b.Loop() {
			var dir string
			measure(b, "fetch", func() { dir = g.fetch(flags...) })
			measure(b, "verify", func() {
				got := g.cluster.run("verify", dir, "--key", g.path("attestation.pem"), "--memory", filepath.Join(b.TempDir(), "memory.json"),
					"--boundary", "eu", "--json", "--html", g.path("page.html"))
				got.stdout, _, _ = strings.Cut(got.stdout, `"boundaries"`) // the rest is too long for a failure
				got.expect(b, 0, fmt.Sprintf(`"inside":%d,`, want))
			})
			b.ReportMetric(g.megabytes(dir), "files-MB")
		}
	})
}

// minutes chains what a host does in each minute, and archives it.
func (g *generator) minutes(count int) {
	for n := 1; n <= count; n++ {
		g.elapsed.Add(int64(time.Minute))
		now := g.now().UnixMilli()
		span := residency.Span{FromMS: now - 60_400, ToMS: now - 500} // the first of a day crosses midnight
		g.bounded = append(g.bounded, boundedCalls{Span: span})
		g.update(func(tx store.Tx) {
			for s := range *yearServices {
				for _, e := range summary(g.flows(s, span), span) {
					g.check(g.attester.Log.Append(tx, fmt.Sprint("service-", s), e))
				}
			}
		})
		if n%10 == 0 {
			g.check(g.attester.Archive.Move(g.t.Context()))
		}
	}
	g.elapsed.Add(int64(time.Second))
	g.archive()
}

// totals writes a day's totals directly. Each covers one entry without rows, which the host skips.
func (g *generator) totals(day int) {
	g.day(day)
	start := g.now().UnixMilli()
	g.elapsed.Add(int64(24*time.Hour - time.Second))
	summaries := make([]residency.Summary, *yearServices)
	for _, span := range []residency.Span{{FromMS: start - 400, ToMS: start + 59_500}, {FromMS: start + 59_600, ToMS: g.now().UnixMilli()}} {
		g.bounded = append(g.bounded, boundedCalls{Span: span})
		for s := range summaries {
			summaries[s].Flows = append(summaries[s].Flows, g.flows(s, span)...)
		}
	}
	g.update(func(tx store.Tx) {
		for s, sum := range summaries {
			chain := fmt.Sprint("service-", s)
			g.check(g.attester.Log.Append(tx, chain, audit.Entry{Kind: "flag.set", Actor: operator}))
			g.appendTotal(tx, chain, sum)
		}
	})
	g.check(g.attester.Archive.Move(g.t.Context()))
}

// deleted adds services that were called once, and no longer exist on the next day.
func (g *generator) deleted(count int) {
	g.bounded = append(g.bounded, boundedCalls{g.minute(), uint64(count)})
	for n := range count {
		name := fmt.Sprint("preview-", n)
		g.calls(name, insideEU, 1)
		delete(g.services, name)
	}
	g.elapsed.Add(int64(13 * time.Hour))
	g.sum()
}

// archive empties the store, which in this test is in memory.
func (g *generator) archive() {
	for more := true; more; {
		pruned, err := g.attester.Archive.Prune(g.t.Context(), operator, "", 0, false)
		g.check(err)
		more = pruned.More
	}
}

// flows returns 14 rows: the service has two callers in each region, and each caller uses every
// region that it may. It adds them to the last of g.bounded.
func (g *generator) flows(service int, span residency.Span) (flows []residency.Flow) {
	regions := []string{"eu-central", "eu-west", "us-east"}
	for caller := range 2 {
		for _, from := range regions {
			for _, to := range regions {
				route := residency.Route{
					Caller: fmt.Sprint("service-", service+1+caller), CallerRegion: from, CallerSource: residency.Checked,
					EndpointRegion: to, EndpointSource: residency.Checked, Result: residency.Unbounded,
				}
				count := 1 + g.random.Uint64N(uint64(span.ToMS-span.FromMS)/50)
				if from != "us-east" && to == "us-east" {
					continue
				} else if from != "us-east" {
					route.Boundary, route.Result = "eu", residency.Inside
					g.bounded[len(g.bounded)-1].count += count
				}
				own := residency.Span{FromMS: span.FromMS + g.random.Int64N(300), ToMS: span.ToMS - g.random.Int64N(300)}
				flows = append(flows, residency.Flow{Route: route, Count: count, Failed: count / 500, Span: own})
			}
		}
	}
	return flows
}

// summary returns what a host chains for one service and interval: two entries of decisions, and the flows.
func summary(flows []residency.Flow, span residency.Span) (entries []audit.Entry) {
	add := func(kind string, detail map[string]string) {
		detail["from_ms"], detail["to_ms"] = strconv.FormatInt(span.FromMS, 10), strconv.FormatInt(span.ToMS, 10)
		entries = append(entries, audit.Entry{Kind: kind, Actor: "host:5f0c2a9e41d7b386", Detail: detail})
	}
	for i, region := range []string{"eu-central", "eu-west"} {
		add("call.decision", map[string]string{
			"decision": "allow", "allowed_regions": "eu-central,eu-west", "endpoint_region": region, "rule_id": "boundary:eu",
			"config_version": "184467", "count": strconv.FormatUint(flows[i].Count, 10),
		})
	}
	add(residency.KindFlow, residency.FlowDetail(flows))
	return entries
}

func (c *cluster) megabytes(dir string) (total float64) {
	c.check(filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			total += float64(info.Size()) / 1e6
		}
		return err
	}))
	return total
}

// measure reports the CPU time of a step, and the most memory that the process held during it. A CPU
// profile has the step as a label.
func measure(b *testing.B, step string, do func()) {
	debug.FreeOSMemory()
	done, peak := make(chan struct{}), make(chan uint64)
	go func() {
		samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
		var most uint64
		for {
			metrics.Read(samples)
			most = max(most, samples[0].Value.Uint64()-samples[1].Value.Uint64())
			select {
			case <-done:
				peak <- most
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	cpu := cpuTime(b)
	pprof.Do(b.Context(), pprof.Labels("step", step), func(context.Context) { do() })
	b.ReportMetric((cpuTime(b) - cpu).Seconds(), step+"-cpu-s")
	close(done)
	b.ReportMetric(float64(<-peak)/1e6, step+"-peak-MB")
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
