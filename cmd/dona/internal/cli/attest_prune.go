package cli

import (
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) attestPruneCommand() *cobra.Command {
	var age time.Duration
	request := &donav1.PruneAuditRequest{}
	cmd := &cobra.Command{
		Use:   "prune --older-than AGE",
		Short: "Archive old audit entries now, and optionally delete them",
		Long: `Move audit entries older than AGE from the store to the archive. They remain available
to dona attest fetch. The newest entry of each chain stays in the store.

With --delete, also permanently delete the archive segments that contain only such
entries, on every host. The deletion is recorded in the @host chain.

  dona attest prune --older-than 24h
  dona attest prune --older-than 8760h --service checkout --delete`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !cmd.Flags().Changed("older-than"):
				return usage("--older-than is required, for example --older-than 720h")
			case age < 0 || age%time.Second != 0 || age/time.Second > math.MaxUint32:
				return usage("--older-than must be whole seconds from 0s to 136 years, got %s", age)
			case cmd.Flags().Changed("service") && request.Service == "":
				return usage("--service is empty; omit it to prune all chains")
			}
			request.OlderThanSeconds = new(uint32(age / time.Second))
			return a.withHost(cmd.Context(), func(c *connection) error {
				if !cmd.Flags().Changed("timeout") {
					c.timeout = time.Minute
				}
				return a.prune(c, request)
			})
		},
	}
	fl := cmd.Flags()
	fl.DurationVar(&age, "older-than", 0, "minimum age, such as 720h; 0s selects all entries")
	fl.StringVar(&request.Service, "service", "", "a service, @host or @pool (default: all chains)")
	fl.BoolVar(&request.Delete, "delete", false, "permanently delete the entries from the archive")
	return cmd
}

func (a *app) prune(c *connection, request *donav1.PruneAuditRequest) error {
	var archived, deleted uint64
	var found findings
	for more := true; more; {
		reply, err := call(c, "prune", c.admin.PruneAudit, request)
		if err != nil {
			return err
		}
		archived, deleted, more = archived+reply.ArchivedEntries, deleted+reply.DeletedEntries, reply.More
		found.Warnings = reply.Warnings
	}
	return a.completed("prune", found, map[string]any{"archived_entries": archived, "deleted_entries": deleted},
		fmt.Sprintf("entries archived: %d, deleted: %d", archived, deleted))
}
