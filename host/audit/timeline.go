package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	timelineBatch    = 250
	timelineExamined = 10_000 // entries per call
	timelineBytes    = 1 << 20
	timelineKinds    = 64
)

// Timeline returns up to size stored entries that match req, newest first.
func (l *Log) Timeline(ctx context.Context, st store.Store, req *donav1.ListAuditEntriesRequest, size int) (*donav1.ListAuditEntriesReply, error) {
	next, err := timelineStart(req)
	if err != nil {
		return nil, err
	}
	reply, examined, bytes := &donav1.ListAuditEntriesReply{}, 0, 0
	query := searchForm(req.Query)
	for {
		var lines []store.LogEntry
		if err := st.View(ctx, func(tx store.ReadTx) (err error) {
			lines, reply.ArchivedEntries, err = l.readBackward(tx, req.Service, next)
			return err
		}); err != nil || len(lines) == 0 {
			return reply, err
		}
		for _, line := range slices.Backward(lines) {
			e := &donav1.AuditEntry{} // has the field names of a line
			if err := json.Unmarshal(line.Payload, e); err != nil {
				return nil, damaged(fmt.Errorf("chain %s: entry %d cannot be parsed", req.Service, line.Seq))
			}
			match := selects(req, e)
			if match {
				e.Text = textOf(e)
				match = query == "" || mentions(e, query)
			}
			if examined == timelineExamined || match && (len(reply.Entries) == size || bytes >= timelineBytes) {
				reply.NextPageToken = strconv.FormatUint(line.Seq, 10)
				return reply, nil
			}
			if match {
				reply.Entries, bytes = append(reply.Entries, e), bytes+proto.Size(e)
			}
			if e.Kind == "rollout.start" && e.Detail["id"] == req.RolloutId {
				return reply, nil
			}
			next, examined = line.Seq-1, examined+1
		}
	}
}

// timelineStart validates req and returns the highest sequence number to list.
func timelineStart(req *donav1.ListAuditEntriesRequest) (uint64, error) {
	switch err := checkChain("service", req.Service); {
	case err != nil:
		return 0, err
	case len(req.Kinds) > timelineKinds:
		return 0, refusal.Field("kinds", "must have at most %d items, got %d", timelineKinds, len(req.Kinds))
	case req.FromUnixMs < 0:
		return 0, refusal.Field("from_unix_ms", "must not be before 1970")
	case req.ToUnixMs != 0 && req.ToUnixMs < req.FromUnixMs:
		return 0, refusal.Field("from_unix_ms", "must not be after the end of the range")
	case req.PageToken == "":
		return math.MaxUint64, nil
	}
	seq, err := strconv.ParseUint(req.PageToken, 10, 64)
	if err != nil {
		return 0, refusal.Field("page_token", "is invalid; omit it to start from the first page")
	}
	return seq, nil
}

// readBackward returns the batch of stored entries that ends at through or at the head.
func (l *Log) readBackward(tx store.ReadTx, chain string, through uint64) (lines []store.LogEntry, archived uint64, err error) {
	head, _, headErr := l.Head(tx, chain)
	start, err := l.Start(tx, chain)
	archived, through = start.Seq(), min(through, head)
	if err := cmp.Or(headErr, err); err != nil || through <= archived {
		return nil, archived, err
	}
	// Aligned, so that a growing head does not change the read of a retried transaction.
	from := max(archived, (through-1)/timelineBatch*timelineBatch) + 1
	lines, err = tx.ReadLog(logName(chain), from, timelineBatch)
	return slices.DeleteFunc(slices.Clone(lines), func(e store.LogEntry) bool { return e.Seq > through }), archived, err
}

// selects applies the filters of req, except for its query.
func selects(req *donav1.ListAuditEntriesRequest, e *donav1.AuditEntry) bool {
	inRange := e.TimeMs >= req.FromUnixMs && (req.ToUnixMs == 0 || e.TimeMs <= req.ToUnixMs)
	ofRollout := req.RolloutId == "" || e.Detail["id"] == req.RolloutId
	ofKind := len(req.Kinds) == 0 || slices.ContainsFunc(req.Kinds, func(prefix string) bool { return strings.HasPrefix(e.Kind, prefix) })
	if !inRange || !ofRollout || !ofKind {
		return false
	}
	return strings.Contains(searchForm(e.Actor), searchForm(req.Actor))
}

// searchForm ignores case and spacing, since text that is copied from a page has its own.
func searchForm(text string) string {
	return strings.ToLower(strings.Join(strings.Fields(text), " "))
}

// mentions reports whether the query is in an entry's text, in the order of the console, or in its detail.
func mentions(e *donav1.AuditEntry, query string) bool {
	parts := []string{e.Text.Title, e.Kind, "·", e.Actor, e.Text.Summary}
	for _, fact := range e.Text.Facts {
		parts = append(parts, fact.Name, fact.Value)
	}
	parts = append(parts, e.Text.Columns...)
	for _, row := range e.Text.Rows {
		parts = append(parts, row.Cells...)
	}
	for key, value := range e.Detail {
		parts = append(parts, "\x00", key, value)
	}
	return strings.Contains(searchForm(strings.Join(parts, " ")), query)
}

// ReadEvidence returns a chain's stored evidence by its SHA-256 in hex.
func ReadEvidence(ctx context.Context, st store.Store, chain, hash string) ([]byte, error) {
	if err := checkChain("service", chain); err != nil {
		return nil, err
	}
	if limits.Digest("sha256:"+hash) != nil {
		return nil, refusal.Field("sha256", "must be 64 lower-case hex digits")
	}
	found, err := storedEvidence(ctx, st, chain, []string{hash})
	if err == nil && len(found) == 0 {
		return nil, refusal.New(refusal.NotFound, "evidence not found in the store; dona attest fetch --evidence also reads the archive")
	}
	return found[hash], err
}
