package external

import (
	"context"
	"testing"
	"time"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/runner"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Libraries print to stdout while they load, as dotenv and pino do.
func TestDescriptionAmongOtherOutput(t *testing.T) {
	const description = "{\n  \"name\": \"mine\",\n  \"kind\": \"KIND_PROBE\"\n}\n"
	const logLine = `{"level":30,"name":"logger","kind":"startup","msg":"loaded"}` + "\n"
	for name, test := range map[string]struct {
		stdout string
		valid  bool
	}{
		"banner":         {"injected env (0) from .env // tip: { quiet: true }\n" + description, true},
		"JSON log":       {logLine + description + logLine, true},
		"printed object": {"{\n  port: 80\n}\n" + description + "bye", true},
		"only logs":      {logLine + logLine, false},
		"truncated":      {"hello\n" + description[:len(description)-2], false},
	} {
		t.Run(name, func(t *testing.T) {
			run := func(context.Context, plugins.File, int) (runner.Outcome, error) {
				return runner.Outcome{Stdout: []byte(test.stdout)}, nil
			}
			reply, err := describe(t.Context(), run, plugins.File{}, time.Minute)
			found := reply.GetName() == "mine" && reply.GetKind() == pluginv1.Kind_KIND_PROBE
			if found != test.valid || (err == nil) != test.valid {
				t.Errorf("got %v, %v; want valid: %v", reply, err, test.valid)
			}
		})
	}
}
