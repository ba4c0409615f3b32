//go:build unix

package plugincmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/plugintest"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func runConformance(ctx context.Context, c conformanceOptions) (*conformanceResult, error) {
	target := plugintest.Command(c.file).With(plugintest.Config(c.config), plugintest.NoData(c.noData))
	for _, e := range c.env {
		name, value, _ := strings.Cut(e, "=")
		target = target.With(plugintest.Env(name, value))
	}
	if c.quick {
		target = target.With(plugintest.Quick())
	}
	report, err := plugintest.Test(ctx, target)
	if err == nil && c.rollouts != nil {
		result := replayRollouts(ctx, target, c)
		report.Results = append(report.Results, result)
		report.Took += result.Took
	}
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, cliapp.Usagef("plugin test: %v", err)
	}
	found := &conformanceResult{plugin: report.Plugin, failed: report.Failed(), lines: report.Lines(), object: report}
	if found.plugin == "" {
		found.plugin = c.file
	}
	if found.junit, err = report.JUnit(); err != nil {
		return nil, cliapp.Failf("OUTPUT", "cannot encode the report as XML: %v", err)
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
	reply, log, err := plugintest.Call(ctx, target, c.evaluate, c.check)
	delete(c.env, "DONA_PLUGIN_DIR") // not a secret
	redact := plugins.PluginConfig{Env: c.env}.Redactor()
	switch r := reply.(type) {
	case *pluginv1.EvaluateReply:
		r.Detail, r.Evidence = redact(r.Detail), []byte(redact(string(r.Evidence)))
	case *pluginv1.CheckReply:
		r.Detail = redact(r.Detail)
	}
	for i, line := range log {
		log[i] = redact(line)
	}
	if err != nil {
		err = errors.New(redact(err.Error()))
	}
	return reply, log, err
}
