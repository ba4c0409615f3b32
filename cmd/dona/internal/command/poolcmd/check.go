package poolcmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/poolserve"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/pool/source"
)

func checkCommand(a *cliapp.App) *cobra.Command {
	o := poolserve.Options{Capacity: 1}
	cmd := &cobra.Command{
		Use:     "check LIST --check-url URL",
		Short:   "Check a list once and print the working proxies",
		Example: "  dona pool check proxies.txt --check-url https://example.com/ > working.txt",
		Long: `LIST is a file, an HTTP(S) URL or "-" for stdin, with up to 100,000 lines. Working proxies
go to stdout as URLs, with the credentials from the list, and progress goes to stderr. No
host is required. A proxy works if it fetches --check-url.

The exit code is 0 if a proxy works, 1 if none does, and 3 if the list is unreadable or empty.`,
		Args: cliapp.Args("LIST"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if o.CheckURL == "" {
				return cliapp.Usagef("--check-url is required, because a proxy passes only if it carries a request; " +
					"use a page of a site that you want to reach, as in --check-url https://example.com/")
			}
			o.List = args[0]
			o.ConcurrencySet = cmd.Flags().Changed("concurrency")
			if info, statErr := os.Stat(o.List); o.List == "-" || statErr == nil && info.Mode()&os.ModeNamedPipe != 0 {
				if o.Piped, err = readPipe(cmd.Context(), a, o.List); err != nil {
					return cliapp.Configf("%v", err)
				}
			}
			setup, err := poolserve.New(o)
			if err != nil {
				return cliapp.Usagef("%v", err)
			}
			progress := func(line string) { fmt.Fprintln(a.Stderr, render.Clean(line)) }
			entries, err := setup.ReadList(cmd.Context(), progress)
			if err != nil {
				return cliapp.Configf("%v", err)
			}
			working := []poolserve.Working{}
			err = setup.Check(cmd.Context(), entries, progress, func(w poolserve.Working) error {
				if working = append(working, w); a.JSON {
					return nil
				}
				return a.PrintLines(w.URL)
			})
			if a.JSON && (err == nil || cmd.Context().Err() != nil) {
				slices.SortStableFunc(working, func(a, b poolserve.Working) int { return cmp.Compare(a.LatencyMs, b.LatencyMs) })
				err = cmp.Or(a.PrintJSON(map[string]any{"listed": len(entries), "proxies": working}), err)
			}
			if err == nil && len(working) == 0 {
				return a.FailAfterResultf("UNAVAILABLE", "no proxy works")
			}
			return err
		},
	}
	listFlags(cmd, &o)
	return cmd
}

// readPipe returns the input, which is not nil even if it is empty. An interrupt abandons the read.
func readPipe(ctx context.Context, a *cliapp.App, name string) ([]byte, error) {
	var text []byte
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = a.ReadUnchecked(name, source.MaxBytes)
		done <- err
	}()
	select {
	case err := <-done:
		return append([]byte{}, text...), err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
