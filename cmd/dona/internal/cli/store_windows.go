package cli

import (
	"context"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var errNoHosts = failed("UNIMPLEMENTED", "not supported on Windows; run this command on the host's machine")

func checkOffline(context.Context, string, string, string) (*donav1.CheckStoreReply, error) {
	return nil, errNoHosts
}

func restoreOffline(context.Context, string, string, string) (backupContents, error) {
	return backupContents{}, errNoHosts
}

func compactOffline(string) (before, after int64, err error) { return 0, 0, errNoHosts }
