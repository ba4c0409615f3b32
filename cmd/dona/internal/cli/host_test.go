//go:build unix

package cli_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/dodona-project/dodona/cmd/dona/internal/demo"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// TestAgainstTheHost runs testdata/host against the real program, with a real
// endpoint that registers through the SDK. Besides the usual commands the
// scripts have, beside the variable DATA with the host's data directory,
//
//	eventually PATTERN dona ...   repeat until stdout matches
//	serve SERVICE VARIANT REGION  an endpoint, until the script ends
//	token VARIABLE                the token in the JSON that the last command wrote
func TestAgainstTheHost(t *testing.T) { runHostScripts(t, "testdata/host") }

// The store's script counts and corrupts archive files, so it needs its own host.
func TestStoreAgainstTheHost(t *testing.T) { runHostScripts(t, "testdata/store") }

// Regions apply to every service, so their script needs its own host too.
func TestRegionsAgainstTheHost(t *testing.T) { runHostScripts(t, "testdata/regions") }

func TestRegionNamesAgainstTheHost(t *testing.T) { runHostScripts(t, "testdata/region-names") }

func runHostScripts(t *testing.T, dir string) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	address, bootstrap, unused, dataDir := s.Address(), s.Address(), s.Address(), s.Path("data")
	config := s.Write("host.yaml", `plugins: {analysis: {webhook: {servers: [{url: "http://`+unused+`"}]}}}`)
	s.Start("host", nil, s.Program("dona-host"), "--dev", "--config", config, "--data-dir", dataDir, "--grpc-listen", address, "--bootstrap-listen", bootstrap, "--http-listen", s.Address())
	stop := serveEndpoint(address, "checkout", "v1", "eu-west")
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Errorf("the endpoint: %v", err)
		}
	})
	t.Run("scripts", func(t *testing.T) {
		testscript.Run(t, testscript.Params{
			Dir:                 dir,
			RequireExplicitExec: true,
			Deadline:            time.Now().Add(scriptTime),
			Setup: func(env *testscript.Env) error {
				env.Setenv("GORACE", "atexit_sleep_ms=10")
				env.Setenv("DONA_HOST", address)
				env.Setenv("DONA_BOOTSTRAP", bootstrap)
				env.Setenv("DATA", dataDir)
				env.Setenv("NO_HOST", unused)
				return expandJSONFiles(env)
			},
			Cmds: map[string]func(*testscript.TestScript, bool, []string){
				"code": wantCode, "validjson": validJSON, "interrupt": scriptCommands["interrupt"], "eventually": eventually, "serve": serve, "token": takeToken,
			},
		})
	})
}

// expandJSONFiles replaces variables such as $NO_HOST in a script's JSON files.
func expandJSONFiles(env *testscript.Env) error {
	names, err := filepath.Glob(filepath.Join(env.WorkDir, "*.json"))
	for _, name := range names {
		text, readErr := os.ReadFile(name)
		err = errors.Join(err, readErr, os.WriteFile(name, []byte(os.Expand(string(text), env.Getenv)), 0o600))
	}
	return err
}

func takeToken(ts *testscript.TestScript, _ bool, args []string) {
	m := regexp.MustCompile(`"token":"([^"]+)"`).FindStringSubmatch(ts.ReadFile("stdout"))
	if m == nil {
		ts.Fatalf("there is no token in %s", ts.ReadFile("stdout"))
	}
	ts.Setenv(args[0], m[1])
}

// serveEndpoint registers one endpoint through the SDK and serves it until stop is called.
func serveEndpoint(host, service, variant, region string) (stop func() error) {
	stdin, hold := io.Pipe()
	served := make(chan error, 1)
	go func() {
		served <- demo.Serve(context.Background(), demo.Variant{Target: host, Service: service, Name: variant, Endpoints: 1, Region: region}, stdin)
	}()
	return func() error { return errors.Join(hold.Close(), <-served) }
}

func serve(ts *testscript.TestScript, _ bool, args []string) {
	stop := serveEndpoint(ts.Getenv("DONA_HOST"), args[0], args[1], args[2])
	ts.Defer(func() {
		if err := stop(); err != nil {
			ts.Logf("the endpoint: %v", err)
		}
	})
}

func eventually(ts *testscript.TestScript, _ bool, args []string) {
	want, err := regexp.Compile(args[0])
	ts.Check(err)
	for limit := time.Now().Add(scriptTime / 2); ; {
		err := ts.Exec(args[1], args[2:]...)
		if err == nil && want.MatchString(ts.ReadFile("stdout")) {
			return
		}
		if time.Now().After(limit) {
			ts.Fatalf("stdout never matched %q", args[0])
		}
	}
}
