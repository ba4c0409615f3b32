package repocheck

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestDocumentedCommandsExist checks the manual's commands and flags against the programs' help.
func TestDocumentedCommandsExist(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	targets := map[string]bool{}
	makefile, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^([a-z-]+):`).FindAllSubmatch(makefile, -1) {
		targets[string(m[1])] = true
	}
	bin := t.TempDir()
	for _, program := range []string{"dona", "dona-host"} {
		output(t, "go", "run", "-exec=cp", "./cmd/"+program, bin) // go run caches the link
	}
	helps := map[string]string{} // by command; empty for an unknown one
	help := func(program string, command []string) string {
		key := strings.Join(append([]string{program}, command...), " ")
		if _, cached := helps[key]; !cached {
			// An unknown command is a usage error, even with --help.
			out, err := exec.Command(filepath.Join(bin, program), append(command, "--help")...).CombinedOutput()
			if err != nil {
				out = nil
			}
			helps[key] = string(out)
		}
		return helps[key]
	}
	shown := 0
	for _, page := range sourceFiles(t, os.DirFS("."), ".md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range shellLines(text) {
			words := shellWords(line)
			for len(words) > 0 && strings.Contains(words[0], "=") { // an environment variable
				words = words[1:]
			}
			if len(words) == 0 {
				continue
			}
			program := strings.TrimPrefix(words[0], "bin/")
			var command, flags []string
			switch program {
			case "make":
				if slices.Contains(words, "-C") {
					continue // another directory's Makefile
				}
				for _, w := range words[1:] {
					if !strings.Contains(w, "=") && !strings.HasPrefix(w, "-") && !targets[w] {
						t.Errorf("%s: %q: make has no target %s", page, line, w)
					}
				}
				continue
			case "dona", "dona-host":
				command, flags = commandOf(words[1:])
			default:
				continue
			}
			shown++
			text := help(program, command)
			if text == "" {
				t.Errorf("%s: %q: %s has no such command", page, line, program)
			}
			for _, f := range flags {
				if text != "" && !regexp.MustCompile(regexp.QuoteMeta(f)+`[\s,\]]`).MatchString(text) {
					t.Errorf("%s: %q: %s has no flag %s", page, line, strings.Join(append([]string{program}, command...), " "), f)
				}
			}
		}
	}
	if shown < 60 {
		t.Errorf("found only %d commands of dona and dona-host in the manual", shown)
	}
}

// commandOf splits a command line into its command path, of up to three words, and its
// flags. Global flags may come before the command.
func commandOf(words []string) (command, flags []string) {
	word := regexp.MustCompile(`^[a-z][a-z-]*$`)
	in := true
	for i := 0; i < len(words); i++ {
		switch w := words[i]; {
		case w == "--": // the rest is another program's command line
			i = len(words)
		case strings.HasPrefix(w, "-") && len(w) > 1:
			name, _, given := strings.Cut(w, "=")
			flags = append(flags, name)
			if len(command) == 0 && !given && slices.Contains([]string{"--host", "--identity", "--timeout", "--ca-file"}, name) {
				i++ // its value
			}
			in = in && len(command) == 0
		case in && word.MatchString(w) && len(command) < 3:
			command = append(command, w)
		default:
			in = false
		}
	}
	// Trailing words may be arguments, such as the name of a service.
	groups := map[string]int{"artifact": 2, "attest": 2, "caller": 2, "completion": 2, "deploy": 2, "flag": 2, "help": 0, "ingress": 2, "operator": 1, "plugin": 2, "policy": 2,
		"pool": 2, "region": 2, "release": 2, "rollout": 2, "segment": 2, "share": 2, "store": 2, "svid": 2, "token": 2, "xds": 2}
	if len(command) > 0 {
		n := 1
		if of, ok := groups[command[0]]; ok {
			n = of
		}
		if len(command) > 1 && slices.Contains([]string{"plugin cluster", "pool config", "pool routing", "pool upstream", "svid ca", "svid token"}, command[0]+" "+command[1]) {
			n = 3
		}
		command = command[:min(len(command), n)]
	}
	return command, flags
}
