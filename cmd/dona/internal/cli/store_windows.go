package cli

import (
	"context"

	"github.com/dodona-project/dodona/cmd/internal/restore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var errNoHosts = failed("UNIMPLEMENTED", "not supported on Windows; run this command on the host's machine")

func checkOffline(context.Context, string, string, string) (*donav1.CheckStoreReply, error) {
	return nil, errNoHosts
}

func restoreOffline(context.Context, string, string, string) (restore.Result, error) {
	return restore.Result{}, errNoHosts
}

func compactOffline(string) (before, after int64, err error) { return 0, 0, errNoHosts }
