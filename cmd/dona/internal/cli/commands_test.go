package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/process/loopback"
)

// testApp returns an App that runs in this process and writes to buffers.
func testApp(env map[string]string) (a *cliapp.App, out, errOut *bytes.Buffer) {
	out, errOut = &bytes.Buffer{}, &bytes.Buffer{}
	return cliapp.New(strings.NewReader(""), out, errOut, func(name string) string { return env[name] }), out, errOut
}

// unreachableHost returns an environment whose host does not listen.
func unreachableHost(t *testing.T) map[string]string {
	address, err := loopback.Free()
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{"DONA_HOST": address, "DONA_BOOTSTRAP": address}
}

// leaves returns the commands without subcommands, by their path.
func leaves(t *testing.T) map[string]*cobra.Command {
	t.Helper()
	a, _, _ := testApp(nil)
	all := map[string]*cobra.Command{}
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		if !c.HasSubCommands() {
			all[strings.TrimPrefix(c.CommandPath(), "dona ")] = c
		}
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(rootCommand(a, false))
	if len(all) < 30 {
		t.Fatalf("there are only %d commands", len(all))
	}
	return all
}

// requiredFlags are the flags that each command requires.
var requiredFlags = map[string]string{
	"setup":             "--domain not_a_domain",
	"ship":              "--pull=false",
	"segment set":       "--no-match",
	"rollout start":     "--canary v2 --stable v1",
	"apply":             "-f -",
	"diff":              "-f -",
	"validate":          "-f nowhere",
	"flag set":          "--percent 10 --variant v2",
	"policy set":        "--strategy random",
	"artifact register": "--version 1 --digest sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
	"release create":    "--artifact 1 --variant v2",
	"deploy start":      "--release 1 --strategy recreate",
	"share add":         "--consumer blog",
	"share remove":      "--consumer blog",
	"share set":         "--consumer *",
	"token create":      "--role viewer",
	"store adopt":       "--reason why",
	"store restore":     "--data-dir d",
	"svid token create": "--service checkout",
	"svid issue":        "--token t --out identity",
	"svid agent":        "--token t --socket private/agent.sock --timeout 3s",
	"demo":              "--dona-host nowhere",
	"attest fetch":      "--out d",
	"attest prune":      "--older-than 1h",
	"plugin new":        "--module-dir nowhere",
	"pool serve":        "--print-config",
	"pool extract":      "--upstream acme",
	"pool routing set":  "--enabled",
}

// withoutHost maps the commands that call no host to their exit code in this test.
var withoutHost = map[string]int{
	"bucket": cliapp.ExitOK, "version": cliapp.ExitOK, "completion": cliapp.ExitOK, "store restore": cliapp.ExitUsage, "store compact": cliapp.ExitUsage, "demo": cliapp.ExitConfig, "tour": cliapp.ExitConfig, "svid renew": cliapp.ExitUsage,
	"attest verify": cliapp.ExitConfig, "attest verify-segments": cliapp.ExitConfig, "pool config check": cliapp.ExitOK, "validate": cliapp.ExitConfig,
	"ship": cliapp.ExitUsage, "exec": cliapp.ExitUsage, "plugin cluster keygen": cliapp.ExitOK, "plugin cluster install": cliapp.ExitUsage,
	"plugin install": cliapp.ExitUsage, "plugin lock": cliapp.ExitUsage, "plugin verify": cliapp.ExitUsage,
	"plugin new": cliapp.ExitUsage, "plugin test": cliapp.ExitUsage, "plugin remove": cliapp.ExitUsage, "plugin call": cliapp.ExitFailed,
	"call": cliapp.ExitUsage, "pre-stop": cliapp.ExitUsage, "compare": cliapp.ExitUsage, "setup": cliapp.ExitUsage, "proxy": cliapp.ExitUsage, "register": cliapp.ExitUsage, "run": cliapp.ExitUsage, "pool serve": cliapp.ExitOK, "pool check": cliapp.ExitUsage, "xds bootstrap": cliapp.ExitUsage,
}

// TestEveryCommandAnswersInJSON: with --json each command has one JSON value on
// stdout, an error too, and its exit code stands in it.
func TestEveryCommandAnswersInJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	env := unreachableHost(t)
	values := map[string]string{
		"SERVICE": "checkout", "FLAG": "new-ui", "VARIANT": "v2", "PLUGIN": "analysis/prometheus",
		"HOST": "shop.example.com", "ID": "0123456789abcdef", "FILE": "b.db", "UNIT": "u", "SHELL": "bash", "DIR": "nowhere",
		"SEGMENT": "staff", "MEMBER": "gw-1", "KEYFILE": "signing.key", "KIND": "probe", "NAME": "my-check",
		"REGION": "eu-west", "UPSTREAM": "acme", "ROUTING": "shop", "PROXY": "px-1", "YAML": "pool.yaml", "LIST": "pool.yaml",
	}
	if err := os.WriteFile("pool.yaml", []byte("cluster: {id: east}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for path, c := range leaves(t) {
		if c.Name() == "demo-service" {
			continue // writes nothing but errors, and lives until its stdin ends
		}
		line := strings.Fields(path)
		for _, name := range argumentNames(c) {
			line = append(line, values[name])
		}
		if path == "rollout weights" {
			line[len(line)-1] += "=100"
		}
		line = append(line, strings.Fields(requiredFlags[path])...)
		wrong := append(slices.Clone(line), "--bogus", "--json")
		twice := append(slices.Clone(line), "--json", "--json")
		away := append(slices.Clone(line), "--json")

		code, local := withoutHost[path]
		if !local {
			code = cliapp.ExitFailed
		}
		for _, tc := range []struct {
			args []string
			code int
			kind string
		}{{wrong, cliapp.ExitUsage, "USAGE"}, {twice, cliapp.ExitUsage, "USAGE"}, {away, code, ""}} {
			a, out, errOut := testApp(env)
			got := run(t.Context(), a, tc.args)
			var answer struct {
				Error *struct {
					Code, Message string
					Exit          int
				}
			}
			if err := json.Unmarshal(out.Bytes(), &answer); err != nil || bytes.Count(out.Bytes(), []byte("\n")) != 1 {
				t.Errorf("dona %q: stdout is %q: %v", tc.args, out, err)
				continue
			}
			kind := tc.kind
			if kind == "" && !local {
				kind = "AWAY"
			}
			switch e := answer.Error; {
			case got != tc.code:
				t.Errorf("dona %q: exit code %d, want %d: %s", tc.args, got, tc.code, out)
			case got == cliapp.ExitOK && (e != nil || errOut.Len() > 0):
				t.Errorf("dona %q went well, and says %s%s", tc.args, out, errOut)
			case got != cliapp.ExitOK && (e == nil || e.Exit != got || kind != "" && e.Code != kind || !strings.Contains(errOut.String(), "dona: ")):
				t.Errorf("dona %q: %s%s, want %s and exit %d in it", tc.args, out, errOut, kind, got)
			}
		}
	}
}

func TestRegisterRejectsInvalidArguments(t *testing.T) {
	env := unreachableHost(t)
	const valid = "web --variant v1 --address 127.0.0.1:1 "
	for args, want := range map[string]string{
		"web":                                     "are required",
		"web --variant v1 --address :1":           "not routable",
		"web --variant v1 --address 0.0.0.0:1":    "not routable",
		"web --variant v1 --address [::]:1":       "not routable",
		"web --variant v1 --address localhost":    "--address",
		"web --variant v/1 --address 127.0.0.1:1": "--variant",
		valid + "--id a/b":                        "--id",
		valid + "--region a/b":                    "--region",
		valid + "--health localhost:1/healthz":    "--health must",
		valid + "--health-failures 0":             "--health-failures must be positive",
		valid + "--drain-timeout -1s":             "--drain-timeout must be positive",
		valid + "--release api/7":                 "--release must",
		valid + "--release 0":                     "--release must",
		valid + "--label tier":                    "--label must",
		valid + "--label a=1 --label a=2":         "--label must",
		valid + "--label =1":                      "--label keys",
		valid + "--stop-signal KILL":              "--stop-signal must be one of",
		valid + "--health-host shop":              "--health-host requires --health",
		valid + "--health / --health-host a/b":    "--health-host must",
		valid + "server":                          "put -- before",
		valid + "--":                              "expected a command",
		valid + "-- ./no-such-program":            "cannot run the command",
	} {
		a, _, stderr := testApp(env)
		if code := run(t.Context(), a, strings.Fields("register "+args)); code != cliapp.ExitUsage || !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: exit code %d and %q, want a usage error with %q", args, code, stderr, want)
		}
	}
}
