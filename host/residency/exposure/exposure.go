// Package exposure keeps the times in which an application could be reached around mTLS, for the
// auditor's page. Each is a gap: the signed index lists it while it lasts, and the audit log once it
// has ended. Package service reports the registrations, and package callerledger lists the gaps.
package exposure

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The members of both indexes are exposures, which have no record.
const (
	openIndex  = "exposure/open"  // by their beginning
	endedIndex = "exposure/ended" // by their end, until they are in the audit log
)

// maxAddress keeps a member below [store.MaxKeyLen].
const maxAddress = 160

// An Exposure is one registration of an endpoint with an exposed address.
type Exposure struct {
	Service, EndpointID string

	region, address string
	fromMS          int64
}

// Of returns the exposure of an endpoint, or the zero value. e may be nil.
func Of(service string, e *statev1.EndpointState) Exposure {
	if e.GetExposedAddress() == "" {
		return Exposure{}
	}
	return Exposure{Service: service, EndpointID: e.Endpoint.GetId(), region: e.Endpoint.GetRegion(), address: addressOf(e), fromMS: e.RegisteredMs}
}

// addressOf names the machine of an application that listens on all addresses. The result fits a
// column of the audit log.
func addressOf(e *statev1.EndpointState) string {
	address := e.ExposedAddress
	host, port, err := net.SplitHostPort(address)
	if err == nil && (host == "" || regions.IP(host).IsUnspecified()) {
		machine, _, _ := net.SplitHostPort(e.Endpoint.GetAddress())
		address = net.JoinHostPort(machine, port)
	}
	address = strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' || r == ',' {
			return '?'
		}
		return r
	}, address)
	return address[:min(len(address), maxAddress)]
}

func (x Exposure) member() string {
	return fmt.Sprintf("%d %s %s %s %s", x.fromMS, x.Service, x.EndpointID, x.region, x.address)
}

// parse leaves empty what a corrupt member lacks, so that it is still a gap.
func parse(member string) Exposure {
	var fields [5]string
	copy(fields[:], strings.Split(member, " "))
	from, _ := strconv.ParseInt(fields[0], 10, 64)
	return Exposure{fromMS: from, Service: fields[1], EndpointID: fields[2], region: fields[3], address: fields[4]}
}

func (x Exposure) gap(endMS int64) residency.Gap {
	return residency.Gap{
		Reason: residency.Exposed, Caller: x.Service, CallerRegion: x.region, Instance: x.address, Risk: residency.MayCross,
		Span: residency.Span{FromMS: min(x.fromMS, endMS), ToMS: endMS},
	}
}

// Replace ends one exposure and begins another. Either may be the zero value.
func Replace(tx store.Tx, was, next Exposure) error {
	if was == next {
		return nil
	}
	if was != (Exposure{}) {
		if err := tx.IndexDelete(openIndex, was.member()); err != nil {
			return err
		}
		if err := tx.IndexPut(endedIndex, was.member(), uint64(tx.Now().UnixMilli())); err != nil {
			return err
		}
	}
	if next == (Exposure{}) {
		return nil
	}
	return tx.IndexPut(openIndex, next.member(), uint64(next.fromMS))
}

// Open lists the exposures that have not ended.
func Open(tx store.ReadTx) (open []Exposure, err error) {
	entries, err := tx.Scan(openIndex, 0, store.MaxScore, 0)
	for _, e := range entries {
		open = append(open, parse(e.Member))
	}
	return open, err
}

// Gaps lists the exposures that began by endMS, and are not in the audit log yet. One that has not
// ended lasts until the transaction's time.
func Gaps(tx store.ReadTx, endMS int64) (gaps []residency.Gap, err error) {
	open, err := Open(tx)
	if err != nil {
		return nil, err
	}
	for _, x := range open {
		if x.fromMS <= endMS {
			gaps = append(gaps, x.gap(tx.Now().UnixMilli()))
		}
	}
	ended, err := tx.Scan(endedIndex, 0, store.MaxScore, 0)
	for _, e := range ended {
		if x := parse(e.Member); x.fromMS <= endMS {
			gaps = append(gaps, x.gap(int64(e.Score)))
		}
	}
	return gaps, err
}

// Audit moves one entry's worth of ended exposures to the chain @host. That is a separate step, so
// that an endpoint's removal does not depend on that chain.
func Audit(tx store.Tx, log *audit.Log, actor string) error {
	ended, err := tx.Scan(endedIndex, 0, store.MaxScore, residency.RowsPerEntry)
	if err != nil || len(ended) == 0 {
		return err
	}
	now := tx.Now().UnixMilli()
	span := residency.Span{FromMS: now, ToMS: now}
	rows := make([]residency.Gap, len(ended))
	for i, e := range ended {
		rows[i] = parse(e.Member).gap(int64(e.Score))
		span.Include(rows[i].Span)
		if err := tx.IndexDelete(endedIndex, e.Member); err != nil {
			return err
		}
	}
	detail := residency.GapDetail(rows)
	detail["from_ms"], detail["to_ms"] = strconv.FormatInt(span.FromMS, 10), strconv.FormatInt(span.ToMS, 10)
	return log.Append(tx, audit.HostChain, audit.Entry{Kind: residency.KindGap, Actor: actor, Detail: detail})
}
