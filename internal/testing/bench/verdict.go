package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

var (
	verdictTraces = flag.String("traces", "", "verdict: comma-separated CSV files with the columns client,method,path,status,bytes,ms; relative to the repository")
	verdictSeed   = flag.Uint64("seed", 1, "verdict: the first seed")
	verdictRuns   = flag.Int("runs", 20, "verdict: rollouts per release in the first row of each trace")
)

// verdictJob runs the simulation, which is a test because it uses virtual time.
func verdictJob() ([]row, string, error) {
	root, err := filepath.Abs(repositoryRoot)
	if err != nil {
		return nil, "", err
	}
	traces := strings.FieldsFunc(*verdictTraces, func(c rune) bool { return c == ',' })
	for i, file := range traces {
		if !filepath.IsAbs(file) {
			traces[i] = filepath.Join(root, file)
		}
	}
	dir, err := os.MkdirTemp("", "dona-bench")
	if err != nil {
		return nil, "", err
	}
	defer os.RemoveAll(dir)
	table := filepath.Join(dir, "table.md")
	cmd := exec.Command("go", "-C", root, "test", "./host/release/verdictsim", "-count=1", "-cpu=1", "-timeout=0", "-v", "-run=^TestBenchmark$",
		"-table="+table, "-traces="+strings.Join(traces, ","), fmt.Sprint("-seed=", *verdictSeed), fmt.Sprint("-runs=", *verdictRuns))
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "GOGC=800"), os.Stderr, os.Stderr
	if err := cmd.Run(); err != nil {
		return nil, "", err
	}
	text, err := os.ReadFile(table)
	return nil, fmt.Sprintf("%s\nThe options were `-seed %d -runs %d`. See [the method](#simulated-rollouts).\n", text, *verdictSeed, *verdictRuns), err
}

// mergeTraces gives the simulation's table one row for each kind of traffic and gate. It omits
// the hour after the promotion, for which the page has a section of its own.
func mergeTraces(text string) string {
	const firstCount, firstAverage = 2, 7 // columns, without that of the trace
	results, note, _ := strings.Cut(text, "\n\n")
	var traces []string
	var merged [][]string
	for line := range strings.SplitSeq(results, "\n") {
		if strings.HasPrefix(line, "|---") || strings.Contains(line, "the next hour") {
			continue
		}
		cells := strings.Split(strings.TrimSuffix(strings.TrimPrefix(line, "| "), " |"), " | ")
		traces = append(traces, cells[0])
		cells = cells[1:]
		for i := range cells {
			cells[i] = cmp.Or(cells[i], "none")
		}
		at := slices.IndexFunc(merged, func(m []string) bool { return slices.Equal(m[:firstCount], cells[:firstCount]) })
		if at < 0 {
			merged = append(merged, cells)
			continue
		}
		for i := firstCount; i < firstAverage; i++ {
			merged[at][i] = addCounts(merged[at][i], cells[i])
		}
		for i := firstAverage; i < len(cells); i++ {
			merged[at][i] += ", " + cells[i]
		}
	}
	return markdownTable(merged[0], merged[1:]) +
		"These rollouts are simulated. Counts are sums over the traces, and the last three columns have one figure for each: " +
		strings.Join(slices.Compact(traces[1:]), ", ") + ".\n" + note
}

// addCounts adds two cells of the same form, such as "3" or "3 of 12".
func addCounts(a, b string) string {
	words := strings.Fields(a)
	for i, word := range strings.Fields(b) {
		x, errA := strconv.Atoi(words[i])
		y, errB := strconv.Atoi(word)
		if errA == nil && errB == nil {
			words[i] = strconv.Itoa(x + y)
		}
	}
	return strings.Join(words, " ")
}
