package plugincmd

import (
	"context"
	"net/netip"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
)

func callPlugin(context.Context, pluginCall) (proto.Message, []string, error) {
	return nil, nil, cliapp.ErrWindows
}

func runConformance(context.Context, conformanceOptions) (*conformanceResult, error) {
	return nil, cliapp.ErrWindows
}

func installExec(context.Context, string, string, []string, []string, []netip.Prefix) (string, error) {
	return "", cliapp.ErrWindows
}

func removePlugin(context.Context, string, string, bool) error { return cliapp.ErrWindows }

func installPlugin(context.Context, string, string, string, bool) (installedPlugin, error) {
	return installedPlugin{}, cliapp.ErrWindows
}

func installAndPin(context.Context, string, string, bool) (installedPlugin, error) {
	return installedPlugin{}, cliapp.ErrWindows
}

func lockPlugins(context.Context, string, []pinRequest) (string, []lockedPlugin, error) {
	return "", nil, cliapp.ErrWindows
}

func verifyPlugins(string) (string, []checkedPlugin, []string, error) {
	return "", nil, nil, cliapp.ErrWindows
}
