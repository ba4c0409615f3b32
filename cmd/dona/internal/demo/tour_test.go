package demo_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/cmd/dona/internal/demo"
	"github.com/dodona-project/dodona/internal/process/spawn/spawntest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func tourProgram(t *testing.T) string {
	return filepath.Join(spawntest.Build(t, "cmd/dona", "cmd/dona-host", "cmd/proxy-gateway"), "dona")
}

// onlyPython returns a directory that has python3, and no other program.
func onlyPython(t *testing.T) string {
	interpreter, err := exec.Command("python3", "-c", "import sys; print(sys.executable)").Output()
	if err != nil {
		t.Skip("missing tool: python3")
	}
	dir := t.TempDir()
	systest.Must(t, os.Symlink(strings.TrimSpace(string(interpreter)), filepath.Join(dir, "python3")))
	return dir
}

// expectReadmeLines requires the tour's lines that the README shows. Their numbers may differ.
func expectReadmeLines(t *testing.T, story string) {
	readme, err := os.ReadFile("../../../../README.md")
	systest.Must(t, err)
	shown := regexp.MustCompile(`(?m)^ok  .+`).FindAllString(string(readme), -1)
	if len(shown) == 0 {
		t.Error("the README shows no line of the tour")
	}
	number := regexp.MustCompile(`\d[\d,]*`)
	story = number.ReplaceAllString(story, "N")
	for _, line := range shown {
		if !strings.Contains(story, number.ReplaceAllString(strings.TrimSuffix(line, "..."), "N")) {
			t.Errorf("the tour does not print the README's line %q", line)
		}
	}
}

// decoy returns the address of a listener that no process may connect to.
func decoy(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	var connections atomic.Int64
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			connections.Add(1)
			_ = conn.Close()
		}
	}()
	t.Cleanup(func() {
		_ = listener.Close()
		if n := connections.Load(); n > 0 {
			t.Errorf("%d connections went to an address from the environment", n)
		}
	})
	return listener.Addr().String()
}

// TestTour runs it in the environment of a user who has a host, a proxy and no other program than Python.
func TestTour(t *testing.T) {
	t.Parallel()
	path := onlyPython(t)
	program := tourProgram(t)
	cmd := spawntest.Command(t, program, "tour", "--json")
	other, home := decoy(t), t.TempDir()
	cmd.Dir = home
	cmd.Env = append(cmd.Env, "PATH="+path, "HOME="+home, "XDG_STATE_HOME="+home, "XDG_CACHE_HOME="+home, "XDG_CONFIG_HOME="+home,
		"DONA_HOST="+other, "DONA_BOOTSTRAP="+other, "DONA_IDENTITY="+home, "DONA_API_TOKEN=wrong", "DONA_ZONE=elsewhere",
		"HTTP_PROXY=http://"+other, "https_proxy=http://"+other, "NO_PROXY=", "no_proxy=", "SPIFFE_ENDPOINT_SOCKET=tcp://"+other)
	var story bytes.Buffer
	cmd.Stderr = &story
	out, err := cmd.Output()
	t.Logf("%s", &story)
	systest.Must(t, err)
	for _, text := range []string{
		"shop 200, checkout 200, payments 200", "Python logged 200 calls, 200 from", "are the same users", "now gets 100 of 100 US orders", "is ejected and gets 0 of 100",
		"analysis/lost-orders (pid ", "v2 was ROLLED_BACK by the plugin alone", "v3 was PROMOTED", "100 of 100 EU orders fail",
		"0 to servers in us-east", ", B 0, ", "the signed records have", "all processes have exited",
	} {
		if !strings.Contains(story.String(), text) {
			t.Errorf("the output lacks %q", text)
		}
	}
	expectReadmeLines(t, story.String())
	if lines := strings.Count(story.String(), "\n"); lines > 65 {
		t.Errorf("the output has %d lines", lines)
	}
	cmd.NoProcess(t)
	if written, _ := os.ReadDir(home); len(written) > 0 {
		t.Errorf("the tour wrote %v to the user's directory", written)
	}

	var report demo.Report
	systest.Must(t, json.Unmarshal(out, &report))
	page, err := os.ReadFile(report.Page)
	systest.Must(t, err)
	if !report.OK || !bytes.Contains(page, []byte("recorded calls from inside boundary eu")) {
		t.Errorf("the report is %+v, and the page:\n%s", report, page)
	}
	// The kept files are enough to verify again, and are all that is left.
	verify := exec.Command(program, "attest", "verify", "audit", "--key", "attestation.pem", "--boundary", "eu", "--no-memory")
	verify.Dir = filepath.Dir(report.Page)
	if out, err := verify.CombinedOutput(); err != nil {
		t.Errorf("dona attest verify: %v\n%s", err, out)
	}
	systest.Must(t, os.RemoveAll(verify.Dir))
	cmd.NothingLeft(t)
}

func TestInterruptEndsTheTour(t *testing.T) {
	t.Parallel()
	cmd := spawntest.Command(t, tourProgram(t), "tour")
	cmd.Env = append(cmd.Env, "PATH=") // without Python, the tour continues
	cmd.Interrupted(t, "4. A bad canary", 10, 130, "dona: interrupted")
}

func TestKilledTourLeavesNoProcess(t *testing.T) {
	t.Parallel()
	cmd := spawntest.Command(t, tourProgram(t), "tour")
	stdout, err := cmd.StdoutPipe()
	systest.Must(t, err)
	systest.Must(t, cmd.Start())
	lines := bufio.NewScanner(stdout)
	for lines.Scan() && !strings.Contains(lines.Text(), "4. A bad canary") {
	}
	if running := cmd.Processes(); len(running) < 10 {
		t.Errorf("only these processes run: %v", running)
	}
	systest.Must(t, cmd.Process.Kill())
	_ = cmd.Wait() // reports the signal
	cmd.NoProcess(t)
}

func TestFailedStepFailsTheTour(t *testing.T) {
	t.Parallel()
	program := tourProgram(t)
	host := filepath.Join(filepath.Dir(program), "dona-host")
	systest.Must(t, os.Remove(host))
	systest.Must(t, os.WriteFile(host, []byte("#!/bin/sh\necho the disk is full >&2\nexit 3\n"), 0o700))
	cmd := spawntest.Command(t, program, "tour")
	out, _ := cmd.CombinedOutput() // the exit code is checked below
	if code := cmd.ProcessState.ExitCode(); code != 1 {
		t.Errorf("the exit code is %d", code)
	}
	for _, text := range []string{"FAILED  dona-host init", "the disk is full\n", "The logs are in " + cmd.Temp} {
		if !bytes.Contains(out, []byte(text)) {
			t.Errorf("the output lacks %q:\n%s", text, out)
		}
	}
	cmd.NoProcess(t)
}
