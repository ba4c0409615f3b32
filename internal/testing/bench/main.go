// Command bench compares Dodona with its peers, prints the results and writes an excerpt to
// docs/contributing/benchmarks.md. Both sides of a ratio alternate within one run, with the same
// payloads. It is a separate module, so that the peers do not become dependencies of the product.
//
// make bench runs the standard jobs, and make bench JOB=flag runs one and updates its section.
// The gateway job (make bench-gateway) and the fleet jobs (make bench JOB=fleet) need more
// programs and run only when named. The fleet jobs only print. go run . -h lists the options.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/dodona-project/dodona/plugins"
)

// repositoryRoot is relative to this directory, in which the benchmarks run.
const repositoryRoot = "../../.."

// row is one line of the table.
type row struct {
	work  string
	ours  float64
	peer  float64 // 0 = nothing to compare with
	unit  string
	what  string // what the peer is
	pairs *ratio // measured in pairs; nil: it is ours / peer
}

// ratio is the middle of many ratios, each of two figures measured together.
type ratio struct {
	middle      float64
	least, most float64 // of the middles of the pairs
}

func (r row) ratio() float64 {
	switch {
	case r.peer == 0:
		return 0
	case r.pairs != nil:
		return r.pairs.middle
	}
	return r.ours / r.peer
}

// sameFigure reports whether two rows compare one measurement with different peers.
func (r row) sameFigure(other row) bool {
	return r.work == other.work && r.ours == other.ours && r.unit == other.unit
}

// job is one measurement; its name is what JOB takes.
type job struct {
	name string
	does string
	run  func() (rows []row, text string, err error) // text follows the table of rows

	alone bool // only when it is named: it needs programs that the others do not
}

// only makes a run of a job that has nothing but rows.
func only(rows func() ([]row, error)) func() ([]row, string, error) {
	return func() ([]row, string, error) {
		r, err := rows()
		return r, "", err
	}
}

var jobs = append([]job{
	{"decision", "full routing decision (residency, 10 flags, weights, pick, done)", only(decisionJob), false},
	{"pick", "pick and done per algorithm, with equal weights and half the endpoints busy", only(pickJob), false},
	{"flag", "evaluating one flag with a targeting rule and a percentage", only(flagJob), false},
	{"outcomes", "reporting a call outcome to the host", only(outcomesJob), false},
	{"call", "a whole call of 1 KiB through the Go SDK, with a residency policy and a flag", only(routedJob), false},
	{"snapshot", "a full snapshot of about 78 KB, or one change, to 1,000 watchers in another process", only(snapshotJob), false},
	{"burst", "200 changes at 1 kHz to 1,000 watchers in another process", only(burstJob), false},
	{"xds", "one endpoint change to 1,000 xDS clients in another process", only(xdsJob), false},
	{"memory", "host heap per idle watcher, with 10,000 watchers in another process", only(memoryRows), false},
	{"pool", "worker snapshots, runtime reports, extractions and proxy picks", only(poolJob), false},
	{"pool-idle", "dona pool serve with an unchanged list and no requests, in all of its processes", only(poolIdleJob), false},
	{"checker", "checking 10,000 proxies every 30 s with real host and checker processes", only(checkerJob), false},
	{"gateway", "proxy-gateway vs. other forward proxies, using the same upstream proxies", gatewayJob, true},
	{"gateways", "CPU per keep-alive request with one and with four gateways on one host", gatewaysJob, false},
	{"crawl", "a gateway's memory and metric series in a crawl of a million sites", crawlJob, false},
	{"refusals", "a crawl of ten sites, of which three ban exits and three limit their rate", refusalsJob, false},
	{"proxy", "dona proxy vs. other reverse proxies during a rollout, 1 KiB responses", proxyJob, false},
	{"sidecar", "both sides of a call through dona run, with mTLS", only(sidecarJob), false},
	{"page", "a first visit to a page of 676 KB through compressing proxies", only(pageJob), false},
	{"compare", "dona compare without a browser vs. curl, for pages of 20 KB from nginx", only(compareJob), false},
	{"rehearsal", "dona proxy with and without remembering pages, 1 KiB responses", only(rehearsalJob), false},
	{"inspect", "dona proxy with and without inspect during a rollout, 1 KiB of JSON", only(inspectJob), false},
	{"idle", "three sites without visitors, after a release of each", idleJob, false},
	{"reads", "read commands and console pages at their limits", readsJob, false},
	{"verdict", "the verdicts of each gate on uneven traffic", verdictJob, false},
	{"rollout", "simulated rollouts with declared routes", rolloutJob, false},
	{"plugin", "a unary call of 128 bytes to a plugin process over a unix socket; starts, memory, instances", only(pluginJob), false},
}, fleetJobs()...)

func main() {
	plugins.Dispatch(benchPlugins()) // a plugin's process never gets past this line
	asClient()                       // nor does the one that reads snapshots
	asVersionReader()                // nor the one that follows versions
	asServer()                       // nor the plain gRPC server
	asFar()                          // nor the upstream proxies
	asLoad()                         // nor their clients
	asReference()                    // nor the forward proxy that is a peer
	asOrigin()                       // nor the application behind dona run
	name := flag.String("job", "", "run this job only")
	file := flag.String("write", "", "update the tables in this file")
	flag.Parse()
	if err := run(*name, *file); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(name, file string) error {
	if name == fleetGroup {
		return runFleet()
	}
	made := map[string]string{}
	names := []string{fleetGroup}
	for _, j := range jobs {
		names = append(names, j.name)
		if name != j.name && (name != "" || j.alone) {
			continue
		}
		begin := time.Now()
		fmt.Printf("%s: %s\n", j.name, j.does)
		rows, more, err := j.run()
		if err != nil {
			return fmt.Errorf("%s: %w", j.name, err)
		}
		title := heading(j)
		fmt.Printf("%s%s%s\n(%.0f s)\n\n", title, table(rows), more, time.Since(begin).Seconds())
		made[j.name] = title + excerpts[j.name].render(rows, more)
	}
	if len(made) == 0 {
		return fmt.Errorf("there is no job %q: known are %s", name, strings.Join(names, ", "))
	}
	if file == "" || strings.HasPrefix(name, fleetGroup) {
		return nil
	}
	return write(file, made)
}

func heading(j job) string {
	var b strings.Builder
	fmt.Fprintf(&b, "### %s: %s\n\n", j.name, j.does)
	if strings.HasPrefix(j.name, fleetGroup) {
		b.WriteString(madeBy(fleetCommand()))
	} else if j.alone {
		b.WriteString(madeBy("make bench-" + j.name))
	} else {
		b.WriteString(madeBy("make bench JOB=" + j.name + arguments()))
	}
	return b.String()
}

func table(rows []row) string {
	if len(rows) == 0 {
		return ""
	}
	var lines [][]string
	for i, r := range rows {
		work, ours := r.work, strings.TrimSpace(figure(r.ours)+" "+r.unit)
		if i > 0 && r.sameFigure(rows[i-1]) {
			work, ours = "", "" // another baseline for the figure above
		}
		peer, ratio := "", ""
		if r.peer != 0 {
			peer, ratio = figure(r.peer)+" "+r.unit, fmt.Sprintf("%.*f", ratioDigits(r.ratio()), r.ratio())
			if r.pairs != nil {
				ratio += fmt.Sprintf(" (%.2f to %.2f)", r.pairs.least, r.pairs.most)
			}
		}
		lines = append(lines, []string{work, ours, peer, r.what, ratio})
	}
	return markdownTable([]string{"Workload", "Dodona", "Baseline", "Compared with", "Ratio"}, lines)
}

func figure(v float64) string {
	switch {
	case v >= 1000:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

const (
	beginMark = "<!-- figures: written by make bench -->"
	endMark   = "<!-- end of figures -->"
)

// write replaces the figures of the jobs that ran, and nothing else of the page.
func write(file string, made map[string]string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	before, rest, ok := strings.Cut(string(text), beginMark)
	figures, after, ok2 := strings.Cut(rest, endMark)
	if !ok || !ok2 {
		return errors.New(file + " has no place for figures between its two marks")
	}
	parts := strings.Split(figures, "\n### ")
	for _, part := range parts[1:] {
		name, _, _ := strings.Cut(part, ":")
		if made[name] == "" {
			made[name] = "### " + strings.TrimRight(part, "\n") + "\n\n"
		}
	}
	var b strings.Builder
	for _, j := range jobs {
		b.WriteString(made[j.name])
	}
	return os.WriteFile(file, []byte(before+beginMark+"\n\n"+b.String()+endMark+after), 0o644)
}

// madeBy names the command, the commit and the machine that made a section's figures.
func madeBy(command string) string {
	commit, err := exec.Command("git", "rev-parse", "--short=8", "HEAD").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	return fmt.Sprintf("Measured with `%s` at commit %s: %s.\n\n", command, strings.TrimSpace(string(commit)), machine())
}

// arguments returns the options that make passed to the jobs, as they appear in its command line.
func arguments() string {
	if args := os.Getenv("ARGS"); args != "" {
		return " ARGS='" + args + "'"
	}
	return ""
}

func machine() string {
	return fmt.Sprintf("%s, %d cores, %s, %s", cpuName(), runtime.NumCPU(), kernel(), runtime.Version())
}

func cpuName() string {
	text, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(text)) {
		if name, ok := strings.CutPrefix(line, "model name"); ok {
			return strings.Trim(name, "\t :\n")
		}
	}
	return runtime.GOARCH
}

func kernel() string {
	out, err := exec.Command("uname", "-sr").Output()
	if err != nil {
		return runtime.GOOS
	}
	words := strings.Fields(string(out))
	release, _, _ := strings.Cut(words[1], "-")
	return words[0] + " " + release
}

// ratioDigits keeps a small ratio from printing as zero.
func ratioDigits(ratio float64) int {
	if ratio < 0.01 {
		return 3
	}
	return 2
}
