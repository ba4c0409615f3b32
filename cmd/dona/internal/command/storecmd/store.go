// Package storecmd implements dona store, which inspects, backs up and repairs the host's
// store. Package cli adds it to the command tree.
package storecmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/archivereport"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// checkTimeout is the default --timeout of a check, slightly above the host's own limit.
const checkTimeout = 65 * time.Second

// Command returns dona store.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("store", "Inspect, check, back up, restore, compact and adopt the host's store",
		infoCommand(a), checkCommand(a), adoptCommand(a), releaseCommand(a), backupCommand(a), restoreCommand(a), compactCommand(a))
	cmd.Example = "  dona store backup backup.db"
	return cmd
}

func infoCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "info",
		Short: "Show the store's state and durability, other hosts and alarms",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "store", c.Admin.GetHost, &donav1.GetHostRequest{}, a.Style().Host)
		}),
	}
}

func adoptCommand(a *cliapp.App) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:     "adopt --reason TEXT",
		Short:   "Accept a foreign store's contents and give up the missing data",
		Example: "  dona store adopt --reason 'Redis disk failed, no backup available'",
		Long: `A foreign store is missing, has lost data, or is not the one that the host last used. You must
recreate any missing flags, policies and rollouts, so recover the data instead if you can.
The hosts restore regions, residency, sharing, ingress rules and revocations from their copies.
Clients keep their previous configuration until you run "dona store release". Run this
against any one host that shares the store; the others follow. The caller and the reason
are recorded in the audit log. If no host accepts connections, stop one and run "dona-host
adopt" on its machine.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if strings.TrimSpace(reason) == "" {
				return cliapp.Usagef("--reason is required: explain for the audit log why the data loss is accepted")
			}
			if err := limits.Text(reason, limits.ReasonLen); err != nil {
				return cliapp.Usagef("--reason %v", err)
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "adoption", c.Admin.AdoptStore, &donav1.AdoptStoreRequest{Reason: reason}, func(h *donav1.HostStatus) []string {
					return slices.Concat([]string{"adopted the store with its current contents",
						"clients get no updates until you restore the configuration and run dona store release"},
						a.Style().Findings(nil, h.GetWarnings()), []string{""}, a.Style().Host(h))
				})
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for accepting the data loss; recorded in the audit log")
	return cmd
}

func checkCommand(a *cliapp.App) *cobra.Command {
	var dir, file, domain string
	cmd := &cobra.Command{
		Use:     "check [--data-dir DIR | --file FILE]",
		Short:   "Check every record and audit chain of the store",
		Example: "  dona store check --file backup.db",
		Long: `Check that all service records are readable and consistent, and verify every audit chain
and its archived segments. By default the host runs the check while it serves
requests. Use --data-dir to check the embedded store of a stopped host, or --file to
check a backup. These offline checks are read-only and also verify every page of the
file. The exit code is 1 if a problem is found.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir != "" && file != "" {
				return cliapp.Usagef("--data-dir and --file are mutually exclusive; omit both to check the running host")
			}
			if dir != "" || file != "" {
				where := file
				if dir != "" {
					where = filepath.Join(dir, "store.db")
				}
				var r *donav1.CheckStoreReply
				if err := a.Busy("checking "+where, func() (err error) {
					r, err = checkOffline(cmd.Context(), dir, file, domain)
					return err
				}); err != nil {
					return err
				}
				if slices.ContainsFunc(r.GetProblems(), archivereport.IsStoreProblem) && !cmd.Flags().Changed("trust-domain") && !a.JSON {
					fmt.Fprintf(a.Stderr, "dona: audit chains were verified for trust domain %s; if the host uses another, pass --trust-domain\n", domain)
				}
				return showCheck(a, r, "offline: "+where)
			}
			if cmd.Flags().Changed("trust-domain") {
				return cliapp.Usagef("--trust-domain requires --data-dir or --file")
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				c.SetDefaultTimeout(cmd, checkTimeout)
				var r *donav1.CheckStoreReply
				if err := a.Busy("the host at "+c.Target+" is checking its store", func() (err error) {
					r, err = cliapp.Call(c, "check", c.Admin.CheckStore, &donav1.CheckStoreRequest{})
					return err
				}); err != nil {
					return err
				}
				return showCheck(a, r, "by the host at "+c.Target)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&dir, "data-dir", "", "data directory of a stopped host with an embedded store")
	fl.StringVar(&file, "file", "", "a backup of an embedded store")
	fl.StringVar(&domain, "trust-domain", "dona.local", "the host's trust domain, for verifying audit chains with --data-dir or --file")
	return cmd
}

// showCheck prints the result of a check, and fails if it found problems.
func showCheck(a *cliapp.App, r *donav1.CheckStoreReply, where string) error {
	if err := a.Print(r, func() []string { return a.Style().Check(r, where) }); err != nil {
		return err
	}
	if n := len(r.GetProblems()); n > 0 {
		if a.JSON {
			return &cliapp.Error{Exit: cliapp.ExitFailed, Kind: cliapp.KindReported, Message: "store check failed"}
		}
		if !slices.ContainsFunc(r.GetProblems(), archivereport.IsStoreProblem) {
			return cliapp.Failf("BROKEN", "store check failed: the store is intact, but its audit archive is not; %s", archivereport.Remedy)
		}
		return cliapp.Failf("BROKEN", "store check failed: %d problems; keep a copy of the store for diagnosis and restore a backup", n)
	}
	return nil
}

func backupCommand(a *cliapp.App) *cobra.Command {
	var archiveOnly bool
	cmd := &cobra.Command{
		Use:     "backup FILE",
		Short:   "Back up the embedded store and the audit archive of a running host",
		Example: "  dona store backup backup.db",
		Long: `FILE must not exist. The backup includes the latest durable write, the archived audit
segments and the cluster plugins. The file appears only when it is complete, with
mode 0600. Copy the CA key, the attestation key and the plugin signing keys separately. If
segments are corrupt or missing, the file is still written and the exit code is 1. For
Redis, run redis-cli --rdb FILE or take your provider's snapshot, then use --archive-only.`,
		Args: cliapp.Args("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := os.Lstat(args[0]); err == nil {
				return cliapp.Usagef("FILE %s already exists; move it or choose another name", limits.Quote(args[0]))
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				var size int64
				var digest string
				var progress byteCounter
				var found archivereport.Findings
				if err := a.BusyFunc(func() string { return "backup to " + args[0] + ": " + progress.String() }, func() (err error) {
					size, digest, err = writeBackup(c, args[0], archiveOnly, &progress, &found)
					return err
				}); err != nil {
					return err
				}
				return archivereport.Print(a, "backup", found, map[string]any{"file": args[0], "bytes": size, "digest": digest},
					fmt.Sprintf("wrote %s: %d bytes, %s", args[0], size, digest),
					"keys are not included: also copy ca/ and attestation.key from the data directory")
			})
		},
	}
	cmd.Flags().BoolVar(&archiveOnly, "archive-only", false, "back up only the host's archived audit segments and cluster plugins")
	return cmd
}

// writeBackup writes the host's backup to a temporary file, and links it to name once it is
// complete. It also copies the data to progress.
func writeBackup(c *cliapp.Conn, name string, archiveOnly bool, progress io.Writer, found *archivereport.Findings) (size int64, digest string, err error) {
	writeError := func(err error) error {
		return cliapp.Failf("OUTPUT", "cannot write the backup: %v", err)
	}
	tmp, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*") // 0600
	if err != nil {
		return 0, "", writeError(err)
	}
	defer func() { _ = os.Remove(tmp.Name()) }() // after success, name is a second link to it
	defer func() { _ = tmp.Close() }()
	sum := sha256.New()
	if size, digest, err = receiveBackup(c, io.MultiWriter(tmp, sum, progress), archiveOnly, found); err != nil {
		var f *cliapp.Error
		if errors.As(err, &f) || c.Ctx.Err() != nil {
			return 0, "", err
		}
		return 0, "", writeError(err)
	}
	if have := "sha256:" + hex.EncodeToString(sum.Sum(nil)); have != digest {
		return 0, "", cliapp.Failf("DATA_LOSS", "backup digest is %s, but the host reported %s; nothing was written, try again", have, digest)
	}
	if err := errors.Join(tmp.Sync(), tmp.Close()); err != nil {
		return 0, "", writeError(err)
	}
	// Unlike a rename, a link fails if the file was created in the meantime.
	if err := os.Link(tmp.Name(), name); err != nil {
		return 0, "", writeError(err)
	}
	return size, digest, nil
}

// receiveBackup copies the host's backup to w. It fails if no data arrives for c.Timeout.
func receiveBackup(c *cliapp.Conn, w io.Writer, archiveOnly bool, found *archivereport.Findings) (size int64, digest string, err error) {
	ctx, cancel := context.WithCancel(c.Ctx)
	defer cancel()
	idle := time.AfterFunc(c.Timeout, cancel)
	defer idle.Stop()
	stream, err := c.Admin.BackupStore(ctx, &donav1.BackupStoreRequest{ArchiveOnly: archiveOnly})
	for err == nil {
		var chunk *donav1.BackupChunk
		if chunk, err = stream.Recv(); err != nil {
			break
		}
		idle.Reset(c.Timeout)
		if digest != "" || len(chunk.GetData()) == 0 && chunk.GetDigest() == "" {
			return 0, "", cliapp.Failf("DATA_LOSS", "the host at %s sent a malformed backup; check that its version matches this CLI", c.Target)
		}
		if _, err := w.Write(chunk.GetData()); err != nil {
			return 0, "", err
		}
		size += int64(len(chunk.GetData()))
		digest, *found = chunk.GetDigest(), archivereport.Findings{Problems: chunk.GetProblems(), Warnings: chunk.GetWarnings()}
	}
	switch {
	case errors.Is(err, io.EOF) && digest != "":
		return size, digest, nil
	case errors.Is(err, io.EOF):
		return 0, "", cliapp.Failf("DATA_LOSS", "the backup from %s was truncated; nothing was written, try again", c.Target)
	case ctx.Err() != nil && c.Ctx.Err() == nil:
		return 0, "", cliapp.Failf("DEADLINE_EXCEEDED", "backup: no data from %s for %s; check the host or increase --timeout", c.Target, c.Timeout)
	}
	return 0, "", c.RPCError("backup", err)
}

func compactCommand(a *cliapp.App) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:     "compact --data-dir DIR",
		Short:   "Shrink the embedded store of a stopped host",
		Example: "  dona store compact --data-dir /var/lib/dona",
		Long: `Rewrite the embedded store of a stopped host without its free pages. The store reuses
those pages by itself, so compact only to return space to the volume. The volume needs
room for a copy of the live data. The copy is verified before it replaces store.db.`,
		Args: cliapp.Args(),
		RunE: func(*cobra.Command, []string) error {
			if dir == "" {
				return cliapp.Usagef("--data-dir is required: specify the host's data directory")
			}
			file := filepath.Join(dir, "store.db")
			var before, after int64
			if err := a.Busy("compacting "+file, func() (err error) {
				before, after, err = compactOffline(dir)
				return err
			}); err != nil {
				return err
			}
			object := map[string]any{"data_dir": dir, "bytes_before": before, "bytes_after": after}
			return a.PrintResult(object, fmt.Sprintf("compacted %s from %d to %d bytes", file, before, after))
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "data directory of the stopped host")
	return cmd
}

func releaseCommand(a *cliapp.App) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:     "release [--reason TEXT]",
		Short:   "Confirm the store's contents after an adoption or a restore",
		Example: "  dona apply -f services/ && dona store release --reason 'restored from Git'",
		Long: `After "dona store adopt", clients keep the configuration that they had and get no updates.
Restore your flags, policies, weights, ingress rules and pool configuration first, and set
every rolled-back variant that still runs to 0%. This command then publishes the store's
contents on all hosts. It lists the rules that the hosts restored from their copies, or warns
that no copy survived. It is audited, and does nothing if nothing is waiting for it.

After "dona store restore", clients do get the configuration, but no instance is stopped
and no variant that was already running is rolled out until you run this command.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := limits.Text(reason, limits.ReasonLen); err != nil {
				return cliapp.Usagef("--reason %v", err)
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "release", c.Admin.ReleaseStore, &donav1.ReleaseStoreRequest{Reason: reason}, func(reply *donav1.ReleaseStoreReply) []string {
					if !reply.GetReleased() {
						return []string{"nothing to release: clients already get the store's configuration"}
					}
					return []string{"released the store: clients now get its configuration"}
				})
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "note for the audit log")
	return cmd
}

// byteCounter counts the bytes written to it. It is safe for concurrent use.
type byteCounter struct{ n atomic.Int64 }

func (b *byteCounter) Write(p []byte) (int, error) {
	b.n.Add(int64(len(p)))
	return len(p), nil
}

func (b *byteCounter) String() string { return fmt.Sprintf("%.1f MiB", float64(b.n.Load())/(1<<20)) }
