//go:build compat

package compat

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

var (
	documentedPort = regexp.MustCompile(`\b(639\d|76[01]\d|9090)\b`)
	insecureTLS    = regexp.MustCompile(`curl.* (-\w*k|--insecure)|insecure_skip_verify`)
)

// guide runs sections of the pages in docs/operations in one shell, changing only the ports.
type guide struct {
	*deployment
	pages  []string
	ports  map[string]string
	stdin  io.Writer
	stdout *bufio.Scanner
	kill   func()
	steps  int
}

// newGuide follows the manual of one version with the programs of another, v.
func newGuide(t *testing.T, manual, v version) *guide {
	t.Helper()
	for _, tool := range []string{"curl", "prometheus", "redis-server", "redis-cli"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip("missing tool: " + tool)
		}
	}
	var pages []string
	for _, name := range []string{"production.md", "availability.md", "backup.md", "upgrading.md"} {
		page := manual.page(t, "docs/operations/"+name)
		if command := insecureTLS.FindString(page); command != "" {
			t.Fatalf("%s turns off TLS verification: %s", name, command)
		}
		pages = append(pages, page)
	}
	g := &guide{deployment: &deployment{System: systest.New(t, ""), t: t, cli: v}, pages: pages, ports: map[string]string{}}
	bash := exec.Command("bash", "-e", "-o", "pipefail")
	bash.Dir, bash.Env, bash.SysProcAttr = g.Path(), g.Env, &syscall.SysProcAttr{Setpgid: true}
	var err error
	g.stdin, err = bash.StdinPipe()
	must(t, err)
	stdout, err := bash.StdoutPipe()
	must(t, err)
	must(t, bash.Start())
	g.stdout, g.kill = bufio.NewScanner(stdout), func() { _ = syscall.Kill(-bash.Process.Pid, syscall.SIGKILL) }

	g.address = g.local("127.0.0.1:7600,127.0.0.1:7610")
	g.Env = append([]string{"DONA_HOST=" + g.address, "DONA_BOOTSTRAP=" + g.local("127.0.0.1:7601"), "DONA_IDENTITY=" + g.Path("a/admin/operator")}, bash.Env...)
	t.Cleanup(func() {
		g.kill()
		_ = bash.Wait()
		for step := 1; t.Failed() && step <= g.steps; step++ {
			t.Logf("%s\n%s", g.read(fmt.Sprint(step, ".sh")), g.read(fmt.Sprint(step, ".out")))
		}
	})
	g.install(v)
	return g
}

// install replaces the programs that the shell starts from now on.
func (g *guide) install(v version) {
	g.cli = v
	must(g.t, os.RemoveAll(g.Path("bin")))
	must(g.t, os.Symlink(v.dir, g.Path("bin")))
	g.sh("export PATH=$PWD/bin:$PATH")
}

// local replaces the guide's ports with free ones.
func (g *guide) local(text string) string {
	return documentedPort.ReplaceAllStringFunc(text, func(port string) string {
		if g.ports[port] == "" {
			g.ports[port] = strings.TrimPrefix(g.Address(), "127.0.0.1:")
		}
		return g.ports[port]
	})
}

func (g *guide) read(name string) string {
	text, _ := os.ReadFile(g.Path(name))
	return string(text)
}

// sh runs commands that must succeed, and returns their output so far.
func (g *guide) sh(script string) string {
	g.t.Helper()
	g.steps++
	g.Write(fmt.Sprint(g.steps, ".sh"), g.local(script))
	defer time.AfterFunc(2*patience, g.kill).Stop()
	_, err := fmt.Fprintf(g.stdin, ". ./%[1]d.sh </dev/null >>%[1]d.out 2>&1; echo\n", g.steps)
	if err != nil || !g.stdout.Scan() {
		g.t.Fatalf("failed or timed out:\n%s", script)
	}
	return g.read(fmt.Sprint(g.steps, ".out"))
}

// commandsUnder returns the shell blocks between a heading or page title and the next heading.
func commandsUnder(t *testing.T, pages []string, heading string) string {
	t.Helper()
	var found []string
	for _, page := range pages {
		found = append(found, strings.Split(page, "# "+heading+"\n")[1:]...)
	}
	if len(found) != 1 {
		t.Fatalf("the pages have %d headings %q, want 1", len(found), heading)
	}
	section, _, _ := strings.Cut(found[0], "\n##")
	var script strings.Builder
	for _, block := range shell.Block.FindAllStringSubmatch(section, -1) {
		script.WriteString(block[1])
	}
	if script.Len() == 0 {
		t.Fatalf("the guide has no commands under %q", heading)
	}
	return script.String()
}

// follow runs the commands under a heading, whose output must contain each of want.
func (g *guide) follow(heading string, want ...string) {
	g.t.Helper()
	start := time.Now()
	output := g.sh(commandsUnder(g.t, g.pages, heading))
	g.t.Logf("%s took %s", heading, time.Since(start).Round(time.Millisecond))
	for _, text := range want {
		if !strings.Contains(output, text) {
			g.t.Fatalf("%q did not print %q", heading, text)
		}
	}
}

// eachManual runs a test with the current manual and with that of the previous release.
func eachManual(t *testing.T, test func(t *testing.T, manual version)) {
	t.Parallel()
	for _, manual := range []version{current, released} {
		t.Run(manual.name, func(t *testing.T) {
			t.Parallel()
			test(t, manual)
		})
	}
}
