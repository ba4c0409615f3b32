// Command markup is a probe plugin whose log lines and errors contain HTML and colors.
package main

import (
	"context"
	"errors"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

const markup = "<img src=x onerror=alert(1)></textarea><em>text</em>"

func main() {
	plugin.Serve(plugin.Probe("markup", "1.2.0", func(ctx context.Context, _ *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
		plugin.Logger(ctx).Warn(markup)
		for _, line := range []string{"Traceback", "in check", "\x1b[31mError: red\x1b[0m"} {
			plugin.Logger(ctx).Error(line)
		}
		return nil, errors.New(markup)
	}))
}
