package storecmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/archivereport"
	"github.com/dodona-project/dodona/cmd/internal/restore"
	"github.com/dodona-project/dodona/host/store/datadir"
)

func restoreCommand(a *cliapp.App) *cobra.Command {
	var dir, config string
	var redisRestored bool
	cmd := &cobra.Command{
		Use:   "restore FILE (--data-dir DIR | --config FILE)",
		Short: "Restore a backup into an embedded store or an empty Redis",
		Example: `  # Stop the host first.
  mv /var/lib/dona/store.db /var/lib/dona/store.db.old
  dona store restore backup.db --data-dir /var/lib/dona

  # Restore into the store that the host is configured with.
  dona store restore backup.db --config /var/lib/dona/dona.yaml`,
		Long: `For an embedded store, stop the host and move the old store out of the way first. The
backup is verified as at host startup. Its revision is increased by 2^32 so that no
version is reused and clients accept the restored state as newer.

With --config, the host's configuration file and environment variables select the store
and the data directory. If the store is Redis, it must have no data for this cluster, so
restore before you start a host on it. Hosts do not use an interrupted restore; repeat it.
This needs dona-host next to dona or on PATH.

To restore a Redis dump, install it as appendonly.aof and start the server. If a host reports
a foreign store, run "dona store adopt" against it. Restoring an --archive-only backup adds its
segments and cluster plugins to the data directory and changes nothing else.`,
		Args: cliapp.Args("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if dir == "" && config == "" {
				return cliapp.Usagef("--data-dir is required: specify the host's data directory, or its configuration file with --config")
			}
			if dir != "" && config != "" {
				return cliapp.Usagef("--data-dir and --config are mutually exclusive")
			}
			var got restore.Result
			if err := a.Busy("restoring "+args[0], func() (err error) {
				got, err = restoreOffline(cmd.Context(), args[0], dir, config)
				return err
			}); err != nil {
				return err
			}
			dir := got.DataDir
			if redisRestored {
				if err := datadir.MarkRestored(dir); err != nil {
					return cliapp.Failf("STORE", "restore: %v", err)
				}
			}
			archive := fmt.Sprintf("restored %d audit archive files into %s", got.ArchiveFiles, filepath.Join(dir, "segments"))
			if !got.Archive {
				archive = "this backup does not include the audit archive; copy segments/ separately"
			}
			var lines []string
			if got.Store {
				lines = append(lines, fmt.Sprintf("restored %s into %s", args[0], cmp.Or(got.Redis, filepath.Join(dir, "store.db"))))
			}
			lines = append(lines, archive)
			if artifacts, _ := os.ReadDir(filepath.Join(dir, "cluster-plugins", "_artifacts")); len(artifacts) > 0 {
				lines = append(lines, fmt.Sprintf("the host has %d files of cluster plugins, which run if plugins.signing_keys_file has their key", len(artifacts)))
			}
			for _, key := range []string{"ca", "attestation.key"} {
				if _, err := os.Stat(filepath.Join(dir, key)); err != nil {
					lines = append(lines, filepath.Join(dir, key)+" is missing: backups contain no keys, so copy it first if the host had one")
				}
			}
			if got.Store || redisRestored {
				lines = append(lines, "start the host once its keys are in place",
					"then check dona status and run dona store release; until then, the host stops no instance")
			}
			object := map[string]any{"file": args[0], "data_dir": dir, "archive_files": got.ArchiveFiles}
			if got.Store && got.Redis != "" {
				object["store"] = got.Redis
			}
			return archivereport.Print(a, "restore", archivereport.Findings{Problems: got.Problems, Warnings: got.Warnings}, object, lines...)
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "data directory of the stopped host")
	cmd.Flags().StringVar(&config, "config", "", "configuration file of the stopped host; required for Redis")
	cmd.Flags().BoolVar(&redisRestored, "redis-restored", false, "record that Redis was restored too, so that hosts stop no instance until you run dona store release")
	return cmd
}
