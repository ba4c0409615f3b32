package api

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// StoreOperations is what an operator can do with a host's store, besides reading
// and writing.
type StoreOperations struct {
	Adopt    func(ctx context.Context, actor, reason string) error // optional
	Recorded func(ctx context.Context) error                       // writes the audit entry of an adoption; with Adopt
	Others   func(ctx context.Context) ([]string, error)           // lists the other hosts; nil: the store is not shared
	Backup   func(w io.Writer) error                               // nil: the store is not the host's own
	Check    func(ctx context.Context) (fsck.Report, error)

	FormatDue func() time.Time // when the store's format will be raised, or zero; optional

	BackupArchive func(w io.Writer) error // only the archived audit segments

	// ReviewRules restores the rules that an adopted store lacks, and returns warnings. Optional.
	ReviewRules func(ctx context.Context) ([]string, error)

	// Release ends the hold that follows an adoption or a restore. Optional.
	Release func(ctx context.Context, actor, reason string) (released bool, err error)
}

// ErrNothingToAdopt is what StoreOperations.Adopt wraps when the store is not foreign.
var ErrNothingToAdopt = errors.New("there is nothing to adopt")

// AdoptStore says to go on from what a foreign store holds. Its audit entry is the
// first thing written to the new generation: before that the store takes no writes.
func (s *HostAdmin) AdoptStore(ctx context.Context, req *donav1.AdoptStoreRequest) (*donav1.HostStatus, error) {
	if strings.TrimSpace(req.Reason) == "" {
		return nil, refusal.Field("reason", "is required: explain for the audit log why the data loss is accepted")
	}
	if err := refusal.Check("reason", limits.Text(req.Reason, limits.ReasonLen)); err != nil {
		return nil, err
	}
	if s.Operate.Adopt == nil {
		return nil, refusal.New(refusal.Precondition, "the %s store cannot be foreign; there is nothing to adopt", s.Store.Info().Backend)
	}
	err := s.Operate.Adopt(ctx, actor(ctx), req.Reason)
	switch {
	case errors.Is(err, ErrNothingToAdopt):
		return nil, refusal.New(refusal.Precondition, "the store is consistent with this host (%s); there is nothing to adopt", s.Store.Info().State)
	case err != nil && away(err):
		return nil, &refusal.Error{Kind: refusal.Unavailable, Reason: "store", Cause: err,
			Text: "nothing was adopted: the store is " + strings.TrimPrefix(s.Store.Info().State, "store: ")}
	case err != nil:
		return nil, err
	}
	recorded := s.Operate.Recorded(ctx)
	ruleWarnings := s.reviewRules(ctx)
	h, err := s.GetHost(ctx, nil)
	if err != nil {
		return nil, err
	}
	h.Warnings = append(rollout.RestoreWarnings(ctx, s.Store), ruleWarnings...)
	if recorded != nil {
		text := fmt.Sprintf("the store was adopted, but writing the audit entry failed and will be retried: %v", recorded)
		addAlarm(h, alarm.Alarm{Source: "adoption", Text: text})
	}
	return h, nil
}

// reviewRules leaves half of the call's time for the reply, because the store is adopted already.
func (s *HostAdmin) reviewRules(ctx context.Context) []string {
	if s.Operate.ReviewRules == nil {
		return nil
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	warnings, err := s.Operate.ReviewRules(ctx)
	if err != nil {
		return []string{"the hosts have not finished restoring their copy of the rules, and dona store release waits for that: " + err.Error()}
	}
	return warnings
}

// ReleaseStore confirms the data of an adopted or restored store.
func (s *HostAdmin) ReleaseStore(ctx context.Context, req *donav1.ReleaseStoreRequest) (*donav1.ReleaseStoreReply, error) {
	if err := refusal.Check("reason", limits.Text(req.Reason, limits.ReasonLen)); err != nil {
		return nil, err
	}
	if s.Operate.Release == nil {
		return &donav1.ReleaseStoreReply{}, nil
	}
	released, err := s.Operate.Release(ctx, actor(ctx), req.Reason)
	return &donav1.ReleaseStoreReply{Released: released}, err
}

// CheckStore reads every record and every audit chain and says what does not hold.
func (s *HostAdmin) CheckStore(ctx context.Context, _ *donav1.CheckStoreRequest) (*donav1.CheckStoreReply, error) {
	r, err := s.Operate.Check(ctx)
	if err != nil {
		return nil, err
	}
	reply := &donav1.CheckStoreReply{Services: uint32(r.Services), Records: uint64(r.Records)}
	for _, c := range r.Chains {
		reply.Chains = append(reply.Chains, &donav1.CheckedChain{Chain: c.Name, Entries: c.Entries, Head: c.Head})
	}
	if s.Archive != nil {
		f, err := s.Archive.Check(ctx, checkReadTime)
		if err != nil {
			return nil, err
		}
		r.Problems, reply.Warnings = append(r.Problems, f.Problems...), f.Warnings
	}
	reply.Warnings = slices.Concat(reply.Warnings, r.Warnings, s.Pins.MissingArtifacts(ctx))
	for _, p := range r.Problems[:min(len(r.Problems), fsck.MaxProblems)] {
		reply.Problems = append(reply.Problems, rpcstatus.Truncate(p))
	}
	return reply, nil
}

// chunkLen is how many bytes of a backup one message carries.
const chunkLen = 256 << 10

// BackupStore sends a copy of the embedded store as of its newest hard commit, while
// everything goes on. A backup without the digest at its end is not whole.
func (s *HostAdmin) BackupStore(req *donav1.BackupStoreRequest, stream donav1.HostAdmin_BackupStoreServer) error {
	write := s.Operate.Backup
	if req.GetArchiveOnly() {
		write = s.Operate.BackupArchive
	}
	if write == nil {
		return refusal.New(refusal.Precondition, "the store is on Redis; back it up with redis-cli --rdb FILE or your provider's snapshots, then the audit archive and cluster plugins with --archive-only; see docs/operations/backup.md for the restore procedure")
	}
	if s.Archive != nil {
		defer s.Archive.Pin()()
	}
	found := s.checkBeforeBackup(stream.Context())
	w := &chunkWriter{stream: stream, sum: sha256.New()}
	if err := write(w); err != nil {
		if w.err != nil {
			return w.err // the stream's own
		}
		return fmt.Errorf("backup: %w", err)
	}
	if err := w.flush(); err != nil {
		return err
	}
	found.Warnings = append(found.Warnings, s.Pins.MissingArtifacts(stream.Context())...)
	return stream.Send(&donav1.BackupChunk{Digest: "sha256:" + hex.EncodeToString(w.sum.Sum(nil)), Problems: found.Problems, Warnings: found.Warnings})
}

type chunkWriter struct {
	stream donav1.HostAdmin_BackupStoreServer
	sum    hash.Hash
	buf    []byte
	err    error
}

func (w *chunkWriter) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		take := min(len(p), chunkLen-len(w.buf))
		w.buf = append(w.buf, p[:take]...)
		p, n = p[take:], n+take
		if len(w.buf) == chunkLen {
			if err := w.flush(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

func (w *chunkWriter) flush() error {
	if len(w.buf) == 0 || w.err != nil {
		return w.err
	}
	w.sum.Write(w.buf)
	w.err = w.stream.Send(&donav1.BackupChunk{Data: w.buf})
	w.buf = make([]byte, 0, chunkLen)
	return w.err
}
