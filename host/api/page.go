package api

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/fanout"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const (
	// pageBytes ends a page. Only a page of one item can be larger.
	pageBytes = 1 << 20

	// pageReaders is how many services are read concurrently. A remote store combines their round trips.
	pageReaders = 64
)

// readPage returns the results of read for the first of n items, in order. It stops at pageBytes,
// after a third of the time that ctx has left, or at an error, which it returns with the results
// before it. Without an error it reads at least one item, so that callers make progress.
func readPage[M proto.Message](ctx context.Context, n, readers int, read func(i int) (M, error)) (page []M, err error) {
	deadline, hasDeadline := ctx.Deadline()
	stopAt := time.Now().Add(time.Until(deadline) / 3)
	used, largest := 0, 1
	// Groups start small and shrink to what is likely to fit, so that few large items are read in vain.
	for group := 1; group > 0; group = min(2*group, readers, n-len(page), (pageBytes-used)/largest) {
		results, errs := fanout.Map(min(group, n), func(i int) (M, error) { return read(len(page) + i) })
		for i, result := range results {
			if errs[i] != nil {
				return page, errs[i]
			}
			size := proto.Size(result)
			used, largest = used+size, max(largest, size)
			if used > pageBytes && len(page) > 0 {
				return page, nil
			}
			page = append(page, result)
		}
		if hasDeadline && time.Now().After(stopAt) {
			break
		}
	}
	return page, nil
}

// readBatch serves a request for one item that names more. It fails only if the first item does.
// The client asks again for the items that it does not get, and so learns the error of each.
func readBatch[Q any, R proto.Message](ctx context.Context, field string, first Q, more []Q, readers int, read func(Q) (R, error)) (reply R, rest []R, err error) {
	if len(more) > limits.MoreItems {
		return reply, nil, refusal.Field(field, "has %d entries: the limit is %d", len(more), limits.MoreItems)
	}
	items := append([]Q{first}, more...)
	page, err := readPage(ctx, len(items), readers, func(i int) (R, error) { return read(items[i]) })
	if len(page) == 0 {
		return reply, nil, err
	}
	return page[0], page[1:], nil
}
