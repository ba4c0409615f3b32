package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/dodona-project/dodona/internal/protocol/versionskew"
	"github.com/dodona-project/dodona/internal/text/textfile"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// connect returns the controller's name and a connection to each host, which last as long as
// the process. Without an identity or a token, they use plaintext, for a --dev host.
func connect(ctx context.Context, o *options, log *slog.Logger) (name string, hosts []grpc.ClientConnInterface, err error) {
	name, creds := "kubernetes", insecure.NewCredentials()
	if o.identity != "" || o.tokenFile != "" {
		rotating, err := enroll(ctx, o, log)
		if err != nil {
			return "", nil, fmt.Errorf("cannot get an SVID: %w", err)
		}
		svid, _ := rotating.Current()
		if own, ok := strings.CutPrefix(svid.ID().Path(), "/controller/"); ok {
			name = own
		} else if o.command != "purge" {
			return "", nil, fmt.Errorf("the identity must have the path controller/NAME, got %s", svid.ID())
		}
		creds = credentials.NewTLS(identity.ClientTLS(rotating))
	}
	reconnect := backoff.DefaultConfig
	reconnect.MaxDelay = 3 * time.Second
	for _, address := range o.hosts {
		conn, err := grpc.NewClient(address,
			grpc.WithTransportCredentials(creds),
			grpc.WithDisableServiceConfig(),
			versionskew.DialOption(),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 10 * time.Second}),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 10 * time.Second}),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20)),
		)
		if err != nil {
			return "", nil, fmt.Errorf("--host: %w", err)
		}
		hosts = append(hosts, conn)
	}
	return cmp.Or(o.name, name), hosts, nil
}

// clients returns a client for each host.
func clients[C any](hosts []grpc.ClientConnInterface, newClient func(grpc.ClientConnInterface) C) (all []C) {
	for _, host := range hosts {
		all = append(all, newClient(host))
	}
	return all
}

// enroll waits for a host until ctx ends.
func enroll(ctx context.Context, o *options, log *slog.Logger) (*identity.Rotating, error) {
	config := identity.Config{Hosts: strings.Join(o.hosts, ","), Bootstrap: o.bootstrap, CAFile: o.caFile, Dir: o.identity, Log: log}
	if o.tokenFile != "" {
		config.Token = func(context.Context) (string, error) {
			token, err := textfile.Read(o.tokenFile)
			return textfile.Trim(string(token)), err
		}
	}
	return identity.NewRotating(ctx, config)
}
