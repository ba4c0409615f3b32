package verdictsim

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var (
	resultsFile    = flag.String("results", "", "append the result of each generated backend to this file")
	besideFiles    = flag.String("beside", "", "comma-separated files of -results to report too; the others are compared with the first")
	logTransitions = flag.Bool("transitions", false, "log each transition of a backend's rollout")
)

// A backendRun has the results of one build, by seed.
type backendRun struct {
	name    string
	results map[uint64]backendResult
}

// TestGeneratedBackends is TestGeneratedReleases for backends. Without -releases, it only reports the files of -beside.
func TestGeneratedBackends(t *testing.T) {
	var runs []backendRun
	for file := range strings.FieldsFuncSeq(*besideFiles, func(c rune) bool { return c == ',' }) {
		run, err := readBackendRun(file)
		must(t, err)
		runs = append(runs, run)
	}
	if *releaseCount > 0 {
		runs = append(runs, runBackends(t))
	}
	if len(runs) == 0 {
		t.Skip("run it with -releases N")
	}
	newBackendReport(runs).print(os.Stdout)
}

func runBackends(t *testing.T) backendRun {
	run := backendRun{"This build", map[uint64]backendResult{}}
	for seed := *firstSeed; seed < *firstSeed+*releaseCount; seed++ {
		p := generateBackend(seed)
		if skipsRelease(p.healthy()) {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			result := p.run(t, nil)
			run.results[seed] = result
			t.Logf("seed=%d %s\nDodona: %s\nThe usual rule: %s", seed, p, result, p.underUsualRule())
			if *resultsFile != "" {
				must(t, result.appendTo(*resultsFile))
			}
		})
	}
	return run
}

func (r backendResult) appendTo(file string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	return json.NewEncoder(f).Encode(r)
}

// readBackendRun keeps the last result of each seed, and names the run after its file.
func readBackendRun(file string) (backendRun, error) {
	run := backendRun{strings.TrimSuffix(filepath.Base(file), ".jsonl"), map[uint64]backendResult{}}
	data, err := os.ReadFile(file)
	if err != nil {
		return run, err
	}
	for line := range strings.Lines(string(data)) {
		var r backendResult
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return run, fmt.Errorf("%s: %w", file, err)
		}
		if r.Plan != generateBackend(r.Seed).String() {
			return run, fmt.Errorf("%s: seed %d was run with another generator", file, r.Seed)
		}
		run.results[r.Seed] = r
	}
	return run, nil
}
