package callerledger

import (
	"cmp"
	"encoding/hex"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxPageSize       = 1000
	maxListedServices = 32
)

// ListMissing returns a page of the callers that are missing, or that have looser rules.
func ListMissing(tx store.ReadTx, req *donav1.ListMissingCallersRequest) (*donav1.ListMissingCallersReply, error) {
	if _, err := hex.DecodeString(req.PageToken); err != nil {
		return nil, refusal.Field("page_token", "is not from an earlier reply")
	}
	ledger, err := ReadLedger(tx)
	if err != nil {
		return nil, err
	}
	reply := new(donav1.ListMissingCallersReply)
	size := int(min(cmp.Or(req.PageSize, maxPageSize), maxPageSize))
	for _, c := range ledger.byID() {
		// The services of a caller with unknown rules are unknown too.
		watches := req.Service == "" || c.UnknownRules || slices.Contains(c.services(), req.Service)
		isCandidate := ledger.missing(c) || req.Looser && c.hasRoutes()
		if !watches || !isCandidate {
			continue
		}
		gap, err := ledger.openGap(c)
		if err != nil {
			return nil, err
		}
		if req.Looser {
			unconfirmed, err := ledger.unconfirmed(c, gap)
			if err != nil {
				return nil, err
			}
			if !unconfirmed {
				continue
			}
		}
		reply.Total++
		switch {
		case c.id <= req.PageToken:
		case len(reply.Callers) == size:
			reply.NextPageToken = reply.Callers[size-1].Id
		default:
			reply.Callers = append(reply.Callers, ledger.describe(c, gap))
		}
	}
	return reply, nil
}

func (l *Ledger) byID() []*caller {
	return slices.SortedFunc(slices.Values(l.callers), func(a, b *caller) int { return cmp.Compare(a.id, b.id) })
}

func (a *assessor) describe(c *caller, gap residency.Gap) *donav1.MissingCaller {
	services := c.services()
	listed := &donav1.MissingCaller{
		Id: c.id, Caller: c.Service, Region: cmp.Or(gap.CallerRegion, c.Region), Machine: c.Machine, Pod: c.Pod,
		SinceUnixMs: gap.FromMS, StartedUnixMs: c.StartedMs, Risk: string(gap.Risk), Boundary: gap.Boundary,
		Services: services[:min(len(services), maxListedServices)], Connected: c.connected(), Missing: a.missing(c), Count: c.count(),
	}
	if c.Merged == nil {
		listed.Address = c.Address
	}
	return listed
}
