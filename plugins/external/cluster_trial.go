package external

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/runner"
	"github.com/dodona-project/dodona/plugins/trial"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// trial tries a version before it is pinned. Unlike an installation, it also checks the results:
// once a version is pinned, a member must follow it whatever the state of its targets.
func (m *Member) trial(ctx context.Context, task *donav1.PluginTask) (warning string, err error) {
	manifest, err := m.Dir.Verify(task.Trial)
	if err != nil {
		return "", err
	}
	id := plugins.ID{Kind: plugins.Kind(manifest.Kind), Name: manifest.Name}
	targets := map[plugins.ID][]trial.Target{}
	for _, source := range m.Targets {
		found, err := source.Targets(ctx, id)
		if err != nil {
			return "", fmt.Errorf("cannot read the checks in use: %w", err)
		}
		for _, t := range found {
			targets[t.Plugin] = append(targets[t.Plugin], t)
		}
	}
	var upgrade trial.Upgrade
	compare := func(plugin plugins.ID) func(*plugins.Candidate) {
		return func(candidate *plugins.Candidate) {
			if len(targets[plugin]) > 0 {
				_ = m.Host.Await(ctx, plugin.Kind, plugin.Name) // it starts on first use; its calls report a failure
				upgrade.Compare(ctx, m.Host, candidate, targets[plugin])
			}
		}
	}
	m.lastTrial = trialInput{}
	s, err := m.stage(ctx, manifest, compare(id))
	if err != nil {
		return "", err
	}
	var broken error
	if id.Kind == lock.KindCommand {
		broken = m.checkScript(ctx, s)
		for builtin := range targets {
			if broken == nil {
				broken = m.Host.TryCommands(ctx, builtin, m.Dir.path(stageDir), compare(builtin))
			}
		}
	}
	warning, err = upgrade.Verdict()
	if broken = cmp.Or(broken, err); broken != nil && task.Force {
		return "forced, although the trial failed: " + broken.Error(), nil
	}
	return warning, broken
}

// maxScript is the size of the largest script whose syntax is checked.
const maxScript = 1 << 20

// readScript returns the start of a program and the words of its #! line, if it has one.
func readScript(path string) (text string, interpreter []string, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, maxScript))
	if first, _, _ := strings.Cut(string(data), "\n"); strings.HasPrefix(first, "#!") {
		interpreter = strings.Fields(first[2:])
	}
	return string(data), interpreter, err
}

// checkInterpreter returns an error if a script's #! line starts with a program that is missing.
func checkInterpreter(script string) error {
	_, words, err := readScript(script)
	if err == nil && len(words) > 0 {
		_, err = findInterpreter(words[0])
	}
	return err
}

func findInterpreter(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("the script's interpreter is not available: %w", err)
	}
	return path, nil
}

var (
	// syntaxChecks are the arguments with which an interpreter only parses its standard input.
	syntaxChecks = map[string][]string{
		"sh": {"-n"}, "dash": {"-n"}, "bash": {"-O", "extglob", "-n"},
		"python3": {"-I", "-c", "import sys; sys.tracebacklimit = 0; compile(sys.stdin.buffer.read(), 'script', 'exec')"},
	}
	// offline keeps a CA bundle out of the staging directory. A syntax check makes no requests.
	offline = map[string]string{"SSL_CERT_FILE": ""}
	// scriptEnd may be followed by data, or by code in another language.
	scriptEnd = regexp.MustCompile(`(?m)^(exit\b|exec +[\w/])`)
)

// checkScript finds the mistakes that show without running a command, which matters most for a
// test that runs once: a shell reports a syntax error with the exit code of a failed test.
func (m *Member) checkScript(ctx context.Context, s staged) error {
	text, words, err := readScript(s.program)
	if len(words) > 1 && filepath.Base(words[0]) == "env" {
		words = slices.DeleteFunc(words[1:], func(word string) bool { return word == "-S" })
		if slices.Contains(s.command.Env, "PATH") || len(words) > 0 && (words[0][0] == '-' || strings.Contains(words[0], "=")) {
			return nil // the command may search other directories
		}
	}
	if err != nil || len(words) == 0 {
		return err
	}
	interpreter, err := findInterpreter(words[0])
	args := syntaxChecks[filepath.Base(interpreter)]
	if err != nil || args == nil || len(text) == maxScript {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var output []byte
	for _, source := range []string{scriptEnd.Split(text, 2)[0], text} {
		cmd := exec.CommandContext(ctx, interpreter, args...)
		cmd.Stdin, cmd.Env = strings.NewReader(source), runner.Environment(m.Dir.path(stageDir), "info", offline)
		if output, err = cmd.CombinedOutput(); err == nil {
			return nil
		}
	}
	return fmt.Errorf("the script is invalid: %s", cmp.Or(strings.Join(strings.Fields(string(output)), " "), err.Error()))
}
