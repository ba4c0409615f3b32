//go:build unix

package attestcmd

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/residency"
)

var (
	monthServices = flag.Int("services", 100, "services in BenchmarkMonth")
	monthDays     = flag.Int("days", 30, "days in BenchmarkMonth")
	monthInterval = flag.Duration("interval", time.Minute, "audit.summary_interval in BenchmarkMonth")
)

// BenchmarkMonth fetches and verifies the log of services that are called around the clock. The
// host's side runs in the same process, and is included in the time and the memory.
func BenchmarkMonth(b *testing.B) {
	c := newCluster(b)
	c.setRegion("eu-west", "eu", "10.1.0.0/16")
	c.setRegion("eu-central", "eu", "10.2.0.0/16")
	c.setRegion("us-east", "", "10.3.0.0/16")
	bounded := c.generate(*monthServices, time.Duration(*monthDays)*24*time.Hour, *monthInterval)
	archived := c.megabytes(c.path("segments"))
	for b.Loop() {
		var dir string
		measure(b, "fetch", func() { dir = c.fetch("--from", "2026-06-01", "--to", strconv.FormatInt(c.now().Unix(), 10)) })
		measure(b, "verify", func() {
			if r, _ := c.report(dir, 0, "--boundary", "eu"); r.Totals.Inside != bounded {
				b.Fatalf("%d calls were verified, want %d", r.Totals.Inside, bounded)
			}
		})
		b.StopTimer()
		b.ReportMetric(c.megabytes(dir), "fetched-MB")
		c.check(os.RemoveAll(dir))
		b.StartTimer()
	}
	b.ReportMetric(archived, "archive-MB")
}

// generate returns the number of calls from inside the boundary. It archives as a host does, and
// finally everything, because the store of this test is in memory.
func (c *cluster) generate(services int, length, interval time.Duration) (bounded uint64) {
	random := rand.New(rand.NewPCG(1, 2))
	for n := 1; time.Duration(n)*interval <= length; n++ {
		c.elapsed.Add(int64(interval))
		entries := make([][]audit.Entry, services)
		for s := range entries {
			entries[s] = c.summary(s, interval, random, &bounded)
		}
		c.check(c.attester.Store.Update(c.t.Context(), store.Soft, func(tx store.Tx) error {
			for s := range entries {
				for _, e := range entries[s] {
					if err := c.attester.Log.Append(tx, fmt.Sprint("service-", s), e); err != nil {
						return err
					}
				}
			}
			return nil
		}))
		if n%10 == 0 {
			c.check(c.attester.Archive.Move(c.t.Context()))
		}
	}
	for more := true; more; {
		pruned, err := c.attester.Archive.Prune(c.t.Context(), operator, "", 0, false)
		c.check(err)
		more = pruned.More
	}
	return bounded
}

// summary returns what a host chains for one service and interval. The service has two callers in
// each region, and each caller uses every region that it may: 14 rows, and two of decisions.
func (c *cluster) summary(service int, interval time.Duration, random *rand.Rand, bounded *uint64) (entries []audit.Entry) {
	regions := []string{"eu-central", "eu-west", "us-east"}
	var flows []residency.Flow
	allowed := map[string]uint64{}
	for caller := range 2 {
		for _, from := range regions {
			for _, to := range regions {
				route := residency.Route{
					Caller: fmt.Sprint("service-", service+1+caller), CallerRegion: from, CallerSource: residency.Checked,
					EndpointRegion: to, EndpointSource: residency.Checked, Result: residency.Unbounded,
				}
				count := 1 + random.Uint64N(uint64(interval.Seconds())*20)
				if from != "us-east" && to == "us-east" {
					continue
				} else if from != "us-east" {
					route.Boundary, route.Result = "eu", residency.Inside
					allowed[to] += count
					*bounded += count
				}
				flows = append(flows, residency.Flow{Route: route, Count: count, Failed: count / 500})
			}
		}
	}
	add := func(kind string, detail map[string]string) {
		now := c.now().UnixMilli()
		detail["from_ms"], detail["to_ms"] = strconv.FormatInt(now-interval.Milliseconds()+random.Int64N(999), 10), strconv.FormatInt(now-random.Int64N(999), 10)
		entries = append(entries, audit.Entry{Kind: kind, Actor: "host:5f0c2a9e41d7b386", Detail: detail})
	}
	for _, region := range regions[:2] {
		add("call.decision", map[string]string{
			"decision": "allow", "allowed_regions": "eu-central,eu-west", "endpoint_region": region, "rule_id": "boundary:eu",
			"config_version": "184467", "count": strconv.FormatUint(allowed[region], 10),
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

// measure reports the time of a step, and the most memory that the process held during it. A CPU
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
	start, cpu := time.Now(), cpuTime(b)
	pprof.Do(b.Context(), pprof.Labels("step", step), func(context.Context) { do() })
	b.ReportMetric(time.Since(start).Seconds(), step+"-s")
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
