// Package uicmd implements dona ui, which serves the web console locally. Package cli adds it
// to the command tree.
package uicmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/ui"
	hostui "github.com/dodona-project/dodona/host/ui"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Command returns dona ui.
func Command(a *cliapp.App) *cobra.Command {
	var port uint
	cmd := &cobra.Command{
		Use:     "ui",
		Short:   "Serve the web console locally with your identity",
		Example: "  dona ui --port 8090",
		Long: `Serve the web console on 127.0.0.1 and print a sign-in link. The console calls the host
with your identity or API token, so the browser needs no certificate. Anyone on this
machine who has the link can act as you until you stop the command.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if port > 65535 {
				return cliapp.Usagef("--port must be between 0 and 65535, got %d", port)
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error { return serveUI(a, c, port) })
		},
	}
	cmd.Flags().UintVar(&port, "port", 0, "local port (default: a free one)")
	return cmd
}

func serveUI(a *cliapp.App, c *cliapp.Conn, port uint) error {
	caller, err := cliapp.Call(c, "sign in", donav1.NewAccessClient(c.GRPC).GetCaller, &donav1.GetCallerRequest{})
	if err != nil {
		return err
	}
	key := rand.Text()
	handler, err := ui.Handler(c.GRPC, key)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return cliapp.Failf("LISTEN", "cannot serve the console: %v", err)
	}
	defer listener.Close()
	// Browsers do not send the fragment in requests.
	link := fmt.Sprintf("http://%s%s#key=%s", listener.Addr(), hostui.Path, key)
	object := map[string]string{"url": link, "actor": caller.GetActor()}
	if err := a.PrintResult(object, "Console for "+render.Clean(caller.GetActor())+" (press Ctrl-C to stop):", link); err != nil {
		return err
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	defer context.AfterFunc(c.Ctx, func() { _ = server.Close() })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return cliapp.Failf("LISTEN", "cannot serve the console: %v", err)
	}
	return nil
}
