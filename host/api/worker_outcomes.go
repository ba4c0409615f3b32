package api

import (
	"context"
	"errors"
	"io"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

var errTooManyBatches = errors.New("too many batches")

// batchTaker is a Fleet that takes several batches in one transaction. With one for each, a worker
// that reports 5,000 outcomes a second falls behind as soon as a commit takes 100 ms.
type batchTaker interface {
	TakeOutcomeBatches(ctx context.Context, batches []*controlplanev1.OutcomeBatch) (taken int, err error)
}

// outcomeCall is one call of ReportOutcomes.
type outcomeCall struct {
	server *WorkerControlPlane
	stream controlplanev1.WorkerControlPlane_ReportOutcomesServer

	batches   []*controlplanev1.OutcomeBatch // that are valid
	delivered int                            // how many of them the worker will not send again
	accepted  uint64                         // the last accepted sequence
}

// receive reads and validates the batches.
func (c *outcomeCall) receive() error {
	for {
		b, err := c.stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(c.batches) == limits.OutcomeBatches {
			return errTooManyBatches
		}
		first := b
		if len(c.batches) > 0 {
			first = c.batches[0]
		}
		if err := c.server.checkBatch(first, b); err != nil {
			return err
		}
		if err := ownWorker(c.stream.Context(), b.WorkerId); err != nil {
			return err
		}
		c.batches = append(c.batches, b)
		if b.QueueId != 0 {
			continue
		}
		// A worker without a queue ID may keep the stream open, and expect each batch to have its effect.
		if err := c.take(); err != nil {
			return err
		}
	}
}

// take passes the new batches to the fleet, and discards those that it rejects.
func (c *outcomeCall) take() error {
	for c.delivered < len(c.batches) {
		taken, err := c.takeSome(c.batches[c.delivered:])
		if taken > 0 {
			c.delivered += taken
			c.accepted = c.batches[c.delivered-1].Sequence
		}
		if refusal.Is(err, refusal.Aborted) {
			c.delivered++ // a host accepted it before, but may have stopped before it stored the totals
		}
		if err != nil {
			c.batches = c.batches[:c.delivered]
			return err
		}
	}
	return nil
}

func (c *outcomeCall) takeSome(batches []*controlplanev1.OutcomeBatch) (taken int, err error) {
	if fleet, ok := c.server.Fleet.(batchTaker); ok {
		return fleet.TakeOutcomeBatches(c.stream.Context(), batches)
	}
	if _, err := c.server.Fleet.TakeOutcomes(c.stream.Context(), batches[0]); err != nil {
		return 0, err
	}
	return 1, nil
}
