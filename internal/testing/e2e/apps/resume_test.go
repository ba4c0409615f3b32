//go:build linux

package apps

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// fakeGo has three jobs. Each passes, but the one in JOB first runs the command in ACTION.
const fakeGo = `#!/usr/bin/env bash
[[ $* =~ -run\ \^Test([^ ]*) ]] || exit 0
job=${BASH_REMATCH[1]//[$^]/}
case $job in
Jobs) printf 'job %s\n' 'Releases vite' 'Explore vite' 'Releases hexo' ;;
"$JOB") eval "$ACTION" ;;
esac
echo "--- PASS: Test$job (0.00s)"
`

var startedJob = regexp.MustCompile(`(?m)^start (\S+),`)

// A checkout is a repository with .ci/apps, fakeGo and a cache of its own.
type checkout struct {
	t           *testing.T
	root, cache string
}

func newCheckout(t *testing.T) checkout {
	c := checkout{t: t, root: t.TempDir(), cache: t.TempDir()}
	systest.Must(t, exec.Command(systest.Tool(t, "git"), "init", c.root).Run())
	script, err := os.ReadFile("../../../../.ci/apps")
	systest.Must(t, err)
	c.write(".ci/apps", string(script))
	c.write(".ci/compat", "#!/bin/sh\n")
	c.write(".gitignore", ".cache\n")
	c.write("go", fakeGo)
	return c
}

func (c checkout) write(name, text string) {
	path := filepath.Join(c.root, name)
	systest.Must(c.t, os.MkdirAll(filepath.Dir(path), 0o700))
	systest.Must(c.t, os.WriteFile(path, []byte(text), 0o700))
}

// run checks which jobs a shell command starts, and returns its output.
func (c checkout) run(command, wantJobs string, wantSuccess bool) string {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), "bash", "-c", command)
	cmd.Dir = c.root
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "XDG_CACHE_HOME=" + c.cache, "TMPDIR=" + c.cache, "GO=./go", "PARALLEL=1"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // an action can kill its process group
	output, err := cmd.CombinedOutput()
	var jobs []string
	for _, match := range startedJob.FindAllStringSubmatch(string(output), -1) {
		jobs = append(jobs, match[1])
	}
	if strings.Join(jobs, " ") != wantJobs || (err == nil) != wantSuccess {
		c.t.Fatalf("%s: got %q and error %v, want %q and success %t:\n%s", command, jobs, err, wantJobs, wantSuccess, output)
	}
	return string(output)
}

const (
	viteJobs  = "Releases/vite Explore/vite"
	allJobs   = viteJobs + " Releases/hexo"
	guideJobs = "RealSites ShipImage ShipDirectory ShipResults ShipLimits ShipTasks ShipAddedMachine ShipSequence ShipImageResults " +
		"ShipOwnTests ShipImageOwnTests ApplicationDirectory ApplicationImage NextDirectory NextImage PackagedBackup UpgradedServer Website"
)

func TestResume(t *testing.T) {
	for _, test := range []struct {
		name, env     string
		succeeds      bool
		first, second string
	}{
		{"pass", "", true, allJobs, ""},
		{"failure", "ACTION='exit 1'", false, allJobs, "Explore/vite"},
		{"interruption", "ACTION='kill -KILL 0'", false, viteJobs, "Explore/vite Releases/hexo"},
		{"skipped case", "ACTION='echo \"    --- SKIP: case\"'", true, allJobs, "Explore/vite"},
		{"no test ran", "ACTION=exit", true, allJobs, "Explore/vite"},
		{"one application", "RUN=vite", true, viteJobs, "Releases/hexo"},
		{"one case", "RUN=vite/no-assets", true, viteJobs, allJobs},
		{"one test", "TESTS=Explore", true, "Explore/vite", "Releases/vite Releases/hexo"},
		{"unknown application", "RUN=typo", false, "", allJobs},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCheckout(t)
			c.run(test.env+" JOB=Explore/vite .ci/apps", test.first, test.succeeds)
			output := c.run(".ci/apps", test.second, true)
			for job := range strings.FieldsSeq(allJobs) {
				if strings.Contains(output, "left out "+job) == strings.Contains(test.second, job) {
					t.Errorf("%s must either run or be reported as left out:\n%s", job, output)
				}
			}
		})
	}
}

func TestResumeAfterExplicitRun(t *testing.T) {
	c := newCheckout(t)
	c.run(".ci/apps", allJobs, true)
	c.run("RUN=vite JOB=Explore/vite ACTION='exit 1' .ci/apps", viteJobs, false)
	c.run(".ci/apps", "Explore/vite", true)
}

func TestResumeAfterChanges(t *testing.T) {
	c := newCheckout(t)
	c.run("JOB=Releases/hexo ACTION='touch edit.go' .ci/apps", allJobs, true)
	c.run("rm edit.go && .ci/apps", "Releases/hexo", true)
	c.run(".ci/apps guides", guideJobs, true)
	for _, test := range []struct{ file, apps, guides string }{
		{"README.md", "", ""},
		{"docs/concepts.md", "", ""},
		{"host/host_test.go", "", ""},
		{"host/host.go", allJobs, guideJobs},
		{"docs/deploy/server.md", "", guideJobs},
		{".ci/dist/acceptance/backup_test.go", "", guideJobs},
		{"internal/testing/e2e/apps/apps_test.go", allJobs, ""},
		{"internal/testing/e2e/apps/testdata/docsify/public/README.md", allJobs, guideJobs},
	} {
		t.Log("changing", test.file)
		c.write(test.file, "changed")
		c.run(".ci/apps", test.apps, true)
		c.run(".ci/apps guides", test.guides, true)
	}
}
