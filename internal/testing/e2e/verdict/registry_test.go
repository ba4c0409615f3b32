//go:build linux

package verdict

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	registryPackages = 6
	registryConfig   = `{storage: ./storage, url_prefix: %q, uplinks: {}, web: {enable: false}, log: {level: warn},
auth: {htpasswd: {file: ./htpasswd}}, packages: {"**": {access: $all, publish: $all}}}`
)

// With a wrong url_prefix, the canary's metadata links to tarballs that neither version has, so
// both return 404 equally often.
func TestRegistryThatBreaksBothVersions(t *testing.T) {
	systest.Long(t)
	if os.Getenv("DONA_TEST_SITES") == "" {
		t.Skip("runs npm install for several minutes; set DONA_TEST_SITES=1")
	}
	dir := nodePackages(t, "registry")
	host := systest.NewHost(t)
	host.Flags = []string{"--grpc-listen", host.GRPC, "--http-listen", host.HTTP} // the default leases
	host.Serve()
	s := startNodeService(t, host, "registry", "/-/ping")
	verdaccio := func(variant, prefix string) []string {
		config := s.Write(variant+".yaml", fmt.Sprintf(registryConfig, prefix))
		return []string{dir + "/node_modules/verdaccio/bin/verdaccio", "--config", config, "--listen", "127.0.0.1:{port}"}
	}
	s.run("v1", verdaccio("v1", "/")...)
	s.awaitFirstVersion()

	npmrc := s.Write("npmrc", fmt.Sprintf("registry=%s/\n%s/:_authToken=none\naudit=false\nfund=false\nupdate-notifier=false\n", s.url, strings.TrimPrefix(s.url, "http:")))
	npm := func(ctx context.Context, dir string, args ...string) error {
		cmd := exec.CommandContext(ctx, "npm", append(args, "--userconfig", npmrc, "--registry", s.url, "--cache", dir+"/cache")...)
		cmd.Dir = dir
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("npm %s: %w\n%s", args[0], err, output)
		}
		return nil
	}
	var names []string
	for i := range registryPackages {
		name := fmt.Sprint("part-", i)
		names = append(names, name)
		systest.Must(t, os.MkdirAll(s.Path("source", name), 0o700))
		s.Write("source/"+name+"/package.json", fmt.Sprintf(`{"name": %q, "version": "1.0.0"}`, name))
	}
	s.Write("source/package.json", `{"private": true, "workspaces": ["part-*"]}`)
	systest.Must(t, npm(t.Context(), s.Path("source"), "publish", "--workspaces"))

	var installed, failed atomic.Int64
	install := func(ctx context.Context) error {
		project, err := os.MkdirTemp(s.Path(), "project")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(project) }()
		return npm(ctx, project, append([]string{"install", "--prefix", project}, names...)...)
	}
	for range 8 {
		systest.Must(t, install(t.Context()))
	}
	s.simulate(1, func(ctx context.Context, random *rand.Rand) {
		if err := install(ctx); err == nil {
			installed.Add(1)
		} else if ctx.Err() == nil {
			failed.Add(1)
		}
		pause(ctx, random, time.Second)
	})
	s.release(verdaccio("v2", "/npm/")...)
	s.expectResult("ROLLED_BACK")
	t.Logf("%d installations succeeded and %d failed", installed.Load(), failed.Load())
	systest.Eventually(t, func() error { return install(t.Context()) })
}
