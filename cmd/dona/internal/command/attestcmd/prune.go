package attestcmd

import (
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/archivereport"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func pruneCommand(a *cliapp.App) *cobra.Command {
	var age time.Duration
	request := &donav1.PruneAuditRequest{}
	cmd := &cobra.Command{
		Use:   "prune --older-than AGE",
		Short: "Archive old audit entries now, and optionally delete them",
		Example: `  dona attest prune --older-than 24h
  dona attest prune --older-than 8760h --service checkout --delete`,
		Long: `Move audit entries older than AGE from the store to the archive. They remain available
to dona attest fetch. The newest entry of each chain stays in the store.

With --delete, also permanently delete the archive segments that contain only such
entries, on every host. The deletion is recorded in the @host chain.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !cmd.Flags().Changed("older-than"):
				return cliapp.Usagef("--older-than is required, for example --older-than 720h")
			case age < 0 || age%time.Second != 0 || age/time.Second > math.MaxUint32:
				return cliapp.Usagef("--older-than must be whole seconds from 0s to 136 years, got %s", age)
			case cmd.Flags().Changed("service") && request.Service == "":
				return cliapp.Usagef("--service is empty; omit it to prune all chains")
			}
			request.OlderThanSeconds = new(uint32(age / time.Second))
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				c.SetDefaultTimeout(cmd, time.Minute)
				return prune(a, c, request)
			})
		},
	}
	fl := cmd.Flags()
	fl.DurationVar(&age, "older-than", 0, "minimum age, such as 720h; 0s selects all entries")
	fl.StringVar(&request.Service, "service", "", "a service, @host, @pool or @totals (default: all chains)")
	fl.BoolVar(&request.Delete, "delete", false, "permanently delete the entries from the archive")
	return cmd
}

func prune(a *cliapp.App, c *cliapp.Conn, request *donav1.PruneAuditRequest) error {
	var archived, deleted uint64
	var found archivereport.Findings
	for more := true; more; {
		reply, err := cliapp.Call(c, "prune", c.Admin.PruneAudit, request)
		if err != nil {
			return err
		}
		archived, deleted, more = archived+reply.ArchivedEntries, deleted+reply.DeletedEntries, reply.More
		found.Warnings = reply.Warnings
	}
	return archivereport.Print(a, "prune", found, map[string]any{"archived_entries": archived, "deleted_entries": deleted},
		fmt.Sprintf("entries archived: %d, deleted: %d", archived, deleted))
}
