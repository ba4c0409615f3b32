package verdictsim

import (
	"cmp"
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	tableFile  = flag.String("table", "", "run the benchmark and write its Markdown table to this file")
	traceFiles = flag.String("traces", "", "comma-separated CSV files to replay instead of the generated traffic")
	firstSeed  = flag.Uint64("seed", 1, "the benchmark's first seed")
	runs       = flag.Int("runs", 20, "rollouts per release at 10 requests/s with sticky clients; other rows get fewer")
)

const (
	promoted   = donav1.RolloutStatus_STATE_PROMOTED
	rolledBack = donav1.RolloutStatus_STATE_ROLLED_BACK
	holding    = donav1.RolloutStatus_STATE_HOLDING
)

// rows are the conditions of the benchmark. divisor reduces the number of runs. Without a rate, a
// row has that of the trace's log.
var rows = []struct {
	name string
	scenario
	divisor int
}{
	{"10 rps", scenario{rate: 10}, 1},
	{"10 rps", scenario{rate: 10, rehearse: true}, 5},
	{"10 rps", scenario{rate: 10, gate: "sequential"}, 20},
	{"10 rps", scenario{rate: 10, gate: "threshold"}, 20},
	{"10 rps", scenario{rate: 10, gate: fixedGate}, 20},
	{"10 rps, not sticky", scenario{rate: 10, notSticky: true}, 10},
	{"1000 rps", scenario{rate: 1000}, 20},
	{"1 rps", scenario{rate: 1}, 20},
	{"0.1 rps", scenario{rate: 0.1}, 5},
	{"1 rps, 8 clients", scenario{rate: 1, clients: 8}, 5},
	{"0.1 rps, 8 clients", scenario{rate: 0.1, clients: 8}, 5},
	{"real rate", scenario{}, 1},
	{"real rate", scenario{rehearse: true}, 1},
	{"real rate, and the next hour", scenario{rehearse: true, settings: withStandby}, 1},
	{"real rate, and the next hour", scenario{rehearse: true, settings: withBake}, 1},
}

// At a real rate, stable serves for this long before the rollout. Other traces have 3 requests a minute.
const timeBeforeRealRate, defaultRealRate = 3 * time.Hour, 0.05

// tally summarizes the rollouts of one row.
type tally struct {
	runs, rolledBack map[string]int // by kind of release
	undecided        int            // good releases
	grossRequests    []int
	harmed           int // by all gross releases, until their verdict
	promotionSeconds []int
}

const total = "total"

func (y *tally) add(t *testing.T, s *simulation) {
	limit := 15 * time.Minute
	if s.rate < 10 {
		limit = time.Hour
	}
	status, kind := s.replay(limit), s.release.kind
	if spec := s.spec(); spec.Auto || spec.StandbySeconds != nil {
		status = s.replayWhile(time.Hour, s.promotionStands)
	}
	kinds := []string{kind}
	if s.release.total {
		kinds = append(kinds, total)
	}
	for _, kind := range kinds {
		if y.runs[kind]++; status.State == rolledBack {
			y.rolledBack[kind]++
		}
	}
	if kind == gross {
		y.harmed += s.harmed
	}
	right := kind == good && status.State == promoted || kind != good && status.State == rolledBack
	switch record := s.latest().Record; {
	case right && kind == good:
		y.promotionSeconds = append(y.promotionSeconds, int(record.EndedMs-record.CreatedMs)/1000)
	case right && kind == gross:
		y.grossRequests = append(y.grossRequests, s.canaryRequests)
	case kind == good && status.State != rolledBack:
		y.undecided++
	}
	t.Logf("right=%t %s: %s after %.0f s, %d requests, %d harmed, and %d draws: %s", right, t.Name(), status.State, time.Since(s.started).Seconds(), s.canaryRequests, s.harmed, s.count("redraw"), status.Reason)
}

func (y *tally) String() string {
	share := func(kind string) string { return fmt.Sprintf("%d of %d", y.rolledBack[kind], y.runs[kind]) }
	median := func(values []int) string {
		if slices.Sort(values); len(values) == 0 {
			return ""
		}
		return fmt.Sprint(values[len(values)/2])
	}
	harmed := fmt.Sprintf("%.1f", float64(y.harmed)/float64(max(y.runs[gross], 1)))
	return strings.Join([]string{share(good), fmt.Sprint(y.undecided), share(gross), share(total), share(subtle), median(y.grossRequests), harmed, median(y.promotionSeconds)}, " | ")
}

// TestBenchmark is make bench JOB=verdict. It is a test because virtual time requires one. Use
// -run to select a trace, row, gate or release, and -v to see every verdict.
func TestBenchmark(t *testing.T) {
	if *tableFile == "" {
		t.Skip("run make bench JOB=verdict")
	}
	var traces []*trace
	for file := range strings.FieldsFuncSeq(*traceFiles, func(c rune) bool { return c == ',' }) {
		trace, err := readTrace(file)
		must(t, err)
		traces = append(traces, trace)
	}
	if len(traces) == 0 {
		traces = append(traces, generate(*firstSeed))
	}
	table := "| Trace | Traffic | Gate | Good rolled back | Good undecided | Gross rolled back | Of those, total faults | Subtle rolled back " +
		"| Canary requests until a gross fault is rolled back | Requests harmed per gross fault | Seconds to promote |\n" + strings.Repeat("|---", 11) + "|\n"
	for _, trace := range traces {
		for _, row := range rows {
			c, y := row.scenario, &tally{runs: map[string]int{}, rolledBack: map[string]int{}}
			if c.trace = trace; c.gate == "" {
				c.gate = comparegate.Name
			}
			if c.rate > 0 {
				c.before = min(max(time.Duration(600/c.rate)*time.Second, 15*time.Second), 20*time.Minute)
			}
			c.countsHarm = true
			gate := c.gate
			if c.rehearse {
				gate += " with rehearsal"
			}
			if c.spec().GetBakeSeconds() > 0 {
				gate += " and bake"
			}
			if c.rate == 0 {
				c.rate, c.before = cmp.Or(realRates[trace.name], defaultRealRate), timeBeforeRealRate
			}
			for _, c.release = range releases {
				for run := range uint64(max(1, *runs/row.divisor)) {
					c.seed = (*firstSeed+run)<<32 | uint64(crc32.ChecksumIEEE([]byte(trace.name+row.name+c.release.name)))
					name := fmt.Sprintf("%s/%s/%s/%s/%s/%d", trace.name, row.name, gate, c.release.kind, c.release.name, *firstSeed+run)
					t.Run(name, func(t *testing.T) { c.simulate(t, y.add) })
				}
			}
			if len(y.runs) > 0 {
				table += fmt.Sprintf("| %s | %s | %s | %s |\n", trace.name, row.name, gate, y)
			}
		}
	}
	must(t, os.WriteFile(*tableFile, []byte(table), 0o644))
}
