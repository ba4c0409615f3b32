package cli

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
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// checkWait is how long a check is waited for when --timeout says nothing: a moment
// more than a host takes at most.
const checkWait = 65 * time.Second

func (a *app) storeCommand() *cobra.Command {
	return group("store", "Inspect, check, back up, restore, compact and adopt the host's store",
		a.storeInfoCommand(), a.storeCheckCommand(), a.storeAdoptCommand(), a.storeReleaseCommand(), a.storeBackupCommand(), a.storeRestoreCommand(), a.storeCompactCommand())
}

func (a *app) storeInfoCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "info",
		Short: "Show the store's state and durability, other hosts and alarms",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				h, err := call(c, "store", c.admin.GetHost, &donav1.GetHostRequest{})
				if err != nil {
					return err
				}
				return a.answer(h, func() []string { return a.style().Host(h) })
			})
		},
	}
}

func (a *app) storeAdoptCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "adopt --reason TEXT",
		Short: "Accept a foreign store's contents and give up the missing data",
		Long: `Accept the contents of a foreign store: a Redis store that lost data or was restored
from a backup. You must recreate any missing flags, policies and rollouts, so recover
the data instead if you can. Clients keep their previous configuration until you run
"dona store release". Run this against any one host that shares the store; the
others follow. The caller and the reason are recorded in the audit log. If no host
accepts connections, stop one and run "dona-host adopt" on its machine.

  dona store adopt --reason 'Redis disk failed, no backup available'`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if strings.TrimSpace(reason) == "" {
				return usage("--reason is required: explain for the audit log why the data loss is accepted")
			}
			if err := limits.Text(reason, limits.ReasonLen); err != nil {
				return usage("--reason %v", err)
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				h, err := call(c, "adoption", c.admin.AdoptStore, &donav1.AdoptStoreRequest{Reason: reason})
				if err != nil {
					return err
				}
				return a.answer(h, func() []string {
					return slices.Concat([]string{"adopted the store with its current contents",
						"warning: repeat every token revocation that is newer than this data",
						"clients get no updates until you restore the configuration and run dona store release"},
						a.style().Findings(nil, h.GetWarnings()), []string{""}, a.style().Host(h))
				})
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for accepting the data loss; recorded in the audit log")
	return cmd
}

func (a *app) storeCheckCommand() *cobra.Command {
	var dir, file, domain string
	cmd := &cobra.Command{
		Use:   "check [--data-dir DIR | --file FILE]",
		Short: "Check every record and audit chain of the store",
		Long: `Check that all service records are readable and consistent, and verify every audit chain
and its archived segments. By default the host runs the check while it serves
requests. Use --data-dir to check the embedded store of a stopped host, or --file to
check a backup. These offline checks are read-only and also verify every page of the
file. The exit code is 1 if a problem is found.`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir != "" && file != "" {
				return usage("--data-dir and --file are mutually exclusive; omit both to check the running host")
			}
			if dir != "" || file != "" {
				where := file
				if dir != "" {
					where = filepath.Join(dir, "store.db")
				}
				var r *donav1.CheckStoreReply
				if err := a.busy(saying("checking "+where), func() (err error) {
					r, err = checkOffline(cmd.Context(), dir, file, domain)
					return err
				}); err != nil {
					return err
				}
				if slices.ContainsFunc(r.GetProblems(), notASegment) && !cmd.Flags().Changed("trust-domain") && !a.json {
					fmt.Fprintf(a.errOut, "dona: audit chains were verified for trust domain %s; if the host uses another, pass --trust-domain\n", domain)
				}
				return a.checked(r, "offline: "+where)
			}
			if cmd.Flags().Changed("trust-domain") {
				return usage("--trust-domain requires --data-dir or --file")
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				if !cmd.Flags().Changed("timeout") {
					c.timeout = checkWait
				}
				var r *donav1.CheckStoreReply
				if err := a.busy(saying("the host at "+c.target+" is checking its store"), func() (err error) {
					r, err = call(c, "check", c.admin.CheckStore, &donav1.CheckStoreRequest{})
					return err
				}); err != nil {
					return err
				}
				return a.checked(r, "by the host at "+c.target)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&dir, "data-dir", "", "data directory of a stopped host with an embedded store")
	fl.StringVar(&file, "file", "", "a backup of an embedded store")
	fl.StringVar(&domain, "trust-domain", "dona.local", "the host's trust domain, for verifying audit chains with --data-dir or --file")
	return cmd
}

const archiveRemedy = "copy the listed segments from another host or an older backup, or give them up with dona attest prune --delete"

func notASegment(problem string) bool { return !strings.HasPrefix(problem, "audit archive: ") }

// findings are the archive problems and the warnings of an operation that completed.
type findings struct{ Problems, Warnings []string }

// completed prints an operation's result and findings, and fails if there are problems.
func (a *app) completed(operation string, f findings, object map[string]any, lines ...string) error {
	if !a.json {
		if err := a.lines(append(lines, a.style().Findings(f.Problems, f.Warnings)...)...); err != nil || len(f.Problems) == 0 {
			return err
		}
		if slices.ContainsFunc(f.Problems, notASegment) {
			return failed("BROKEN", "the %s finished, but its audit archive could not be checked", operation)
		}
		return failed("BROKEN", "the %s finished and is usable, apart from these audit archive problems; %s", operation, archiveRemedy)
	}
	for key, list := range map[string][]string{"problems": f.Problems, "warnings": f.Warnings} {
		if len(list) > 0 {
			object[key] = list
		}
	}
	if err := a.object(object); err != nil || len(f.Problems) == 0 {
		return err
	}
	return failed(kindTold, "the audit archive is incomplete")
}

// checked shows what a check has found, and fails when that is a problem.
func (a *app) checked(r *donav1.CheckStoreReply, where string) error {
	if err := a.answer(r, func() []string { return a.style().Check(r, where) }); err != nil {
		return err
	}
	if n := len(r.GetProblems()); n > 0 {
		if a.json {
			return &failure{code: ExitFailed, kind: kindTold, msg: "store check failed"}
		}
		if !slices.ContainsFunc(r.GetProblems(), notASegment) {
			return failed("BROKEN", "store check failed: the store is intact, but its audit archive is not; %s", archiveRemedy)
		}
		return failed("BROKEN", "store check failed: %d problems; keep a copy of the store for diagnosis and restore a backup", n)
	}
	return nil
}

func (a *app) storeBackupCommand() *cobra.Command {
	var archiveOnly bool
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the embedded store and the audit archive of a running host",
		Long: `Back up the embedded store of a running host to a new file. The backup includes the
latest durable write and the archived audit segments. The file appears only when it is
complete, with mode 0600. Copy the CA key and the attestation key separately.
If segments are corrupt or missing, the file is still written and the exit code is 1.
For Redis, run redis-cli --rdb FILE, then use --archive-only.`,
		Args: positional("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := os.Lstat(args[0]); err == nil {
				return usage("FILE %s already exists; move it or choose another name", limits.Quote(args[0]))
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				var size int64
				var digest string
				var come received
				var found findings
				if err := a.busy(func() string { return "backup to " + args[0] + ": " + come.String() }, func() (err error) {
					size, digest, err = c.backup(args[0], archiveOnly, &come, &found)
					return err
				}); err != nil {
					return err
				}
				return a.completed("backup", found, map[string]any{"file": args[0], "bytes": size, "digest": digest},
					fmt.Sprintf("wrote %s: %d bytes, %s", args[0], size, digest),
					"keys are not included: also copy ca/ and attestation.key from the data directory")
			})
		},
	}
	cmd.Flags().BoolVar(&archiveOnly, "archive-only", false, "back up only the host's archived audit segments")
	return cmd
}

// backup writes the host's backup beside name and moves it there when it is whole.
// What comes is written to seen, too.
func (c *connection) backup(name string, archiveOnly bool, seen io.Writer, found *findings) (size int64, digest string, err error) {
	cannot := func(err error) error {
		return failed("OUTPUT", "cannot write the backup: %v", err)
	}
	tmp, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*") // 0600
	if err != nil {
		return 0, "", cannot(err)
	}
	defer func() { _ = os.Remove(tmp.Name()) }() // is not there any more when all went well
	defer func() { _ = tmp.Close() }()
	sum := sha256.New()
	if size, digest, err = c.receiveBackup(io.MultiWriter(tmp, sum, seen), archiveOnly, found); err != nil {
		var f *failure
		if errors.As(err, &f) || c.ctx.Err() != nil {
			return 0, "", err
		}
		return 0, "", cannot(err)
	}
	if have := "sha256:" + hex.EncodeToString(sum.Sum(nil)); have != digest {
		return 0, "", failed("DATA_LOSS", "backup digest is %s, but the host reported %s; nothing was written, try again", have, digest)
	}
	if err := errors.Join(tmp.Sync(), tmp.Close()); err != nil {
		return 0, "", cannot(err)
	}
	// Not over a file that came meanwhile.
	if err := os.Link(tmp.Name(), name); err != nil {
		return 0, "", cannot(err)
	}
	return size, digest, nil
}

// receiveBackup copies the host's backup to w. It gives up when nothing comes for as
// long as an answer is waited for.
func (c *connection) receiveBackup(w io.Writer, archiveOnly bool, found *findings) (size int64, digest string, err error) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	silent := time.AfterFunc(c.timeout, cancel)
	defer silent.Stop()
	stream, err := c.admin.BackupStore(ctx, &donav1.BackupStoreRequest{ArchiveOnly: archiveOnly})
	for err == nil {
		var chunk *donav1.BackupChunk
		if chunk, err = stream.Recv(); err != nil {
			break
		}
		silent.Reset(c.timeout)
		if digest != "" || len(chunk.GetData()) == 0 && chunk.GetDigest() == "" {
			return 0, "", failed("DATA_LOSS", "the host at %s sent a malformed backup; check that its version matches this CLI", c.target)
		}
		if _, err := w.Write(chunk.GetData()); err != nil {
			return 0, "", err
		}
		size += int64(len(chunk.GetData()))
		digest, *found = chunk.GetDigest(), findings{chunk.GetProblems(), chunk.GetWarnings()}
	}
	switch {
	case errors.Is(err, io.EOF) && digest != "":
		return size, digest, nil
	case errors.Is(err, io.EOF):
		return 0, "", failed("DATA_LOSS", "the backup from %s was truncated; nothing was written, try again", c.target)
	case ctx.Err() != nil && c.ctx.Err() == nil:
		return 0, "", failed("DEADLINE_EXCEEDED", "backup: no data from %s for %s; check the host or increase --timeout", c.target, c.timeout)
	}
	return 0, "", c.refused("backup", err)
}

func (a *app) storeCompactCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "compact --data-dir DIR",
		Short: "Shrink the embedded store of a stopped host",
		Long: `Rewrite the embedded store of a stopped host without its free pages. The store reuses
those pages by itself, so compact only to return space to the volume. The volume needs
room for a copy of the live data. The copy is verified before it replaces store.db.`,
		Args: positional(),
		RunE: func(*cobra.Command, []string) error {
			if dir == "" {
				return usage("--data-dir is required: specify the host's data directory")
			}
			file := filepath.Join(dir, "store.db")
			var before, after int64
			if err := a.busy(saying("compacting "+file), func() (err error) {
				before, after, err = compactOffline(dir)
				return err
			}); err != nil {
				return err
			}
			if a.json {
				return a.object(map[string]any{"data_dir": dir, "bytes_before": before, "bytes_after": after})
			}
			return a.lines(fmt.Sprintf("compacted %s from %d to %d bytes", file, before, after))
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "data directory of the stopped host")
	return cmd
}
