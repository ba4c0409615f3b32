package cli

import (
	"context"
	"net/netip"
)

func installCommand(context.Context, string, string, []string, []string, []netip.Prefix) (string, error) {
	return "", errNoHosts
}

func removePlugin(context.Context, string, string, bool) error { return errNoHosts }

func installPlugin(context.Context, string, string, bool) (installedPlugin, error) {
	return installedPlugin{}, errNoHosts
}

func lockPlugins(context.Context, string, []pinRequest) (string, []lockedPlugin, error) {
	return "", nil, errNoHosts
}

func verifyPlugins(string) (string, []checkedPlugin, []string, error) {
	return "", nil, nil, errNoHosts
}
