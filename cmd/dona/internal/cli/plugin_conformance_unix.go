//go:build unix

package cli

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/plugintest"
)

// judge runs the conformance suite.
func judge(ctx context.Context, c conformance) (*judgement, error) {
	target := plugintest.Command(c.file).With(plugintest.Config(c.config), plugintest.NoData(c.noData))
	for _, e := range c.env {
		name, value, _ := strings.Cut(e, "=")
		target = target.With(plugintest.Env(name, value))
	}
	if c.quick {
		target = target.With(plugintest.Quick())
	}
	report, err := plugintest.Test(ctx, target)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, usage("plugin test: %v", err)
	}
	found := &judgement{plugin: report.Plugin, failed: report.Failed(), lines: report.Lines(), object: report}
	if found.plugin == "" {
		found.plugin = c.file
	}
	if found.junit, err = report.JUnit(); err != nil {
		return nil, failed("OUTPUT", "cannot encode the report as XML: %v", err)
	}
	return found, nil
}

func callPlugin(ctx context.Context, c pluginCall) (proto.Message, []string, error) {
	target := plugintest.Command(c.plugin)
	kind, name, _ := strings.Cut(c.plugin, "/")
	if _, err := os.Stat(c.plugin); err != nil {
		if kind != "analysis" && kind != "probe" {
			return nil, nil, fmt.Errorf("%q is neither a file nor a built-in such as analysis/exec", c.plugin)
		}
		self, _ := os.Executable()
		host, err := exec.LookPath(filepath.Join(filepath.Dir(self), "dona-host"))
		if err != nil {
			host, err = exec.LookPath("dona-host")
		}
		if err != nil {
			return nil, nil, fmt.Errorf("built-ins are part of dona-host: %w", err)
		}
		target = plugintest.Builtin(host, plugins.ID{Kind: plugins.Kind(kind), Name: name})
	}
	for name, value := range c.env {
		target = target.With(plugintest.Env(name, value))
	}
	return plugintest.Call(ctx, target, c.evaluate, c.check)
}
