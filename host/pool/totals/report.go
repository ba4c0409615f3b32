package totals

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	defaultRows     = 10
	maxRows         = 1_000
	seriesUpstreams = 10
)

// window is the totals that one request asks for.
type window struct {
	ring
	from, to time.Time
	sum      period
	points   []period // without sites, clients and refusals
	avoided  Avoided
}

// Report serves PoolTraffic.GetTraffic.
func (t *Totals) Report(ctx context.Context, req *controlplanev1.GetTrafficRequest) (*controlplanev1.GetTrafficResponse, error) {
	if _, known := controlplanev1.GetTrafficRequest_Window_name[int32(req.Window)]; !known {
		return nil, refusal.Field("window", "must be HOUR, DAY or unset, got %d", req.Window)
	}
	if req.Limit > maxRows {
		return nil, refusal.Field("limit", "must be between 1 and %d, or 0 for the default of %d, got %d", maxRows, defaultRows, req.Limit)
	}
	filter, err := t.siteFilterOf(req)
	if err != nil {
		return nil, err
	}
	w, err := t.readWindow(ctx, req.Window == controlplanev1.GetTrafficRequest_WINDOW_DAY)
	if err != nil {
		return nil, err
	}
	limit := cmp.Or(int(req.Limit), defaultRows)
	resp := &controlplanev1.GetTrafficResponse{
		From: timestamppb.New(w.from), To: timestamppb.New(w.to), Step: durationpb.New(w.step),
		Total: w.sum.total.message(), DroppedOutcomes: w.sum.dropped, IncompleteRequests: w.sum.incomplete,
		Upstreams: w.rows(&w.sum.upstreams, maxUpstreams), Sites: w.sites(filter, limit), Clients: w.rows(&w.sum.clients, limit),
	}
	slices.SortStableFunc(resp.Upstreams, func(a, b *controlplanev1.TrafficRow) int { return cmp.Compare(b.Counts.Requests, a.Counts.Requests) })
	resp.Series = w.series(resp.Upstreams[:min(len(resp.Upstreams), seriesUpstreams)])
	refusals := w.refusals(filter)
	resp.Refusals = selectRefusals(refusals, limit)
	resp.MoreRefusals = uint32(len(refusals) - len(resp.Refusals))
	return resp, t.nameProxies(ctx, resp.Refusals)
}

func (t *Totals) readWindow(ctx context.Context, day bool) (*window, error) {
	w, keys := &window{ring: minutes}, minutes.keys()
	if day {
		w.ring, keys = hours, periodKeys
	}
	var records []store.Record
	err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
		w.to = tx.Now()
		if records, err = tx.GetMany(slices.Concat(keys, allShards)...); err != nil {
			return err
		}
		w.avoided, err = LoadAllAvoided(tx)
		return err
	})
	if err != nil {
		return nil, err
	}
	w.from, w.points = w.first(w.to), make([]period, w.size)
	var periods []*statev1.TotalsPeriod
	for i, key := range keys {
		p := new(statev1.TotalsPeriod)
		if store.Parse(key, records[i], p) == nil && p.StartMs >= w.from.UnixMilli() {
			periods = append(periods, p)
		}
	}
	slices.SortStableFunc(periods, func(a, b *statev1.TotalsPeriod) int { return cmp.Compare(a.StartMs, b.StartMs) })
	for _, p := range periods {
		w.sum.merge(p)
		at := min(int(time.UnixMilli(p.StartMs).Sub(w.from)/w.step), w.size-1)
		w.points[at].merge(&statev1.TotalsPeriod{Total: p.Total, Upstreams: p.Upstreams, DroppedOutcomes: p.DroppedOutcomes})
	}
	return w, nil
}

// rows returns the heaviest rows of a table, and one for the rest.
func (w *window) rows(t *table, limit int) (rows []*controlplanev1.TrafficRow) {
	rest := w.sum.total
	for _, r := range t.heaviest()[:min(len(t.rows), limit)] {
		rows = append(rows, t.message(r))
		rest.subtract(&r.counts)
	}
	if rest != (counts{}) {
		rows = append(rows, &controlplanev1.TrafficRow{Name: other, Counts: rest.message()})
	}
	return rows
}

func (t *table) message(r *row) *controlplanev1.TrafficRow {
	return &controlplanev1.TrafficRow{Name: r.name, Counts: r.counts.message(), Approximate: t.missed(r) > 0}
}

// sites returns the heaviest of the selected sites.
func (w *window) sites(filter siteFilter, limit int) (rows []*controlplanev1.TrafficRow) {
	t := &w.sum.sites
	if filter == (siteFilter{}) {
		rows = w.rows(t, limit)
	} else {
		for _, r := range t.heaviest() {
			if len(rows) < limit && filter.matches(r.name) {
				rows = append(rows, t.message(r))
			}
		}
	}
	banned := map[string]uint32{}
	for id := range w.avoided {
		for _, site := range w.avoided.Sites(id) {
			banned[site]++
		}
	}
	for _, r := range rows {
		r.BannedProxies = banned[r.Name]
	}
	return rows
}

func (w *window) series(upstreams []*controlplanev1.TrafficRow) (points []*controlplanev1.TrafficPoint) {
	for i := range w.points {
		p := &w.points[i]
		point := &controlplanev1.TrafficPoint{
			Start: timestamppb.New(w.from.Add(time.Duration(i) * w.step)), Total: p.total.message(), DroppedOutcomes: p.dropped,
			Upstreams: map[string]*controlplanev1.TrafficCounts{},
		}
		for _, u := range upstreams {
			if at, ok := p.upstreams.index[rowKey{name: u.Name}]; ok {
				point.Upstreams[u.Name] = p.upstreams.rows[at].counts.message()
			}
		}
		points = append(points, point)
	}
	return points
}
