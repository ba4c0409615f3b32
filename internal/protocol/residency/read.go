package residency

import (
	"cmp"
	"errors"
	"strconv"
	"strings"
)

// Rows receives what entries say about residency. Every row has its span. Its strings share memory
// with the whole entry, so a receiver should copy those that it keeps.
type Rows interface {
	Flow(Flow)
	Gap(Gap)
	Change(Change)
}

// A Change is an entry of @host that changed a region or an exception, or forgot callers.
type Change struct {
	Seq    uint64
	TimeMS int64
	Kind   string
	Actor  string
	Fields map[string]string
}

// Read passes the rows of an entry of a service's chain or of @host to rows. Most kinds have none.
func Read(e *Entry, rows Rows) error {
	switch string(e.Kind) {
	case KindRegionSet, KindRegionDelete, KindException, KindForget:
		rows.Change(Change{e.Seq, e.TimeMS, string(e.Kind), e.Actor(), e.Detail()})
	case KindFlow:
		return readFlows(e, rows)
	case KindGap:
		return readGaps(e, rows)
	case "stats.gap":
		return readLostReports(e, rows)
	case "xds.callers":
		for caller := range strings.SplitSeq(e.Value("callers"), ",") {
			rows.Gap(Gap{Reason: XDS, Caller: caller, Risk: Uncounted, Span: e.Span()}) // a row of KindGap has the risk
		}
	case "store.adopt":
		isNewKey := cmp.Or(e.Value("found"), e.Value("generation")) == ""
		if !isNewKey {
			rows.Gap(Gap{Reason: Restored, Risk: MayCross, Span: e.Span()})
		}
	}
	return nil
}

func readFlows(e *Entry, rows Rows) error {
	return EachFlow(e.Value, func(f Flow) {
		if f.Span == (Span{}) {
			f.Span = e.Span()
			rows.Gap(Gap{Reason: EarlierRelease, Risk: MayCross, Span: f.Span})
		}
		rows.Flow(f)
	})
}

func readGaps(e *Entry, rows Rows) error {
	noticed := e.Span()
	return EachGap(e.Value, func(g Gap) {
		if g.Span == (Span{}) {
			g.Span = noticed
			if g.Reason == Disconnected || g.Reason == Reconnected { // it began earlier
				g.FromMS -= int64(min(g.LongestMS, uint64(max(g.FromMS-1, 0))))
			}
		}
		g.Risk = g.Risk.Or(Uncounted)
		rows.Gap(g)
	})
}

func readLostReports(e *Entry, rows Rows) error {
	missing, err := strconv.ParseUint(e.Value("missing"), 10, 64)
	if err != nil {
		return errors.New("reports lost batches without a valid count")
	}
	gap := Gap{Reason: LostReports, Risk: MayCross, Count: missing, Span: e.Span()}
	switch e.Value("reason") {
	case "time": // decisions or exposures came too late, but flows count late calls
		return nil
	case "client", "": // a row of KindGap has the risk, if calls were among them
		gap.Risk = Uncounted
	}
	rows.Gap(gap)
	return nil
}
