package redistest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"testing"
)

func TestKillStopsTheChildren(t *testing.T) {
	s := Start(t, "rdb-key-save-delay", "1000000")
	for i := range 100 {
		s.Do("SET", i, "value")
	}
	s.Do("BGSAVE")
	child := regexp.MustCompile(`saving started by pid (\d+)`).FindStringSubmatch(s.Log())
	if child == nil {
		t.Fatalf("no child in the log: %s", s.Log())
	}
	s.Kill()
	// A process that has exited has no working directory, even before it is reaped.
	if dir, err := os.Readlink(fmt.Sprintf("/proc/%s/cwd", child[1])); err == nil {
		Await(t, "the child exits", func() bool { _, err := os.Readlink("/proc/" + child[1] + "/cwd"); return err != nil })
		if _, err := os.Stat(filepath.Join(dir, "dump.rdb")); err == nil {
			t.Error("the child kept writing after Kill")
		}
	}
}

func TestGroupStartsNothingWithoutSentinel(t *testing.T) {
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	started := filepath.Join(dir, "started")
	if err := os.WriteFile(filepath.Join(dir, "redis-server"), []byte("#!"+sh+"\n: >"+started+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	skip := &skipRecorder{TB: t}
	done := make(chan struct{})
	go func() { defer close(done); StartGroup(skip, 1, 0) }()
	<-done
	if _, err := os.Stat(started); err == nil || skip.reason != "missing tool: redis-sentinel" {
		t.Errorf("server started: %v; skipped with %q", err == nil, skip.reason)
	}
}

// skipRecorder keeps an expected skip out of the test report.
type skipRecorder struct {
	testing.TB
	reason string
}

func (s *skipRecorder) Skip(args ...any) {
	s.reason = fmt.Sprint(args...)
	runtime.Goexit()
}
