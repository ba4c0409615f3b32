package pool

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/totals"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// message is a proxy as workers and callers see it. u is its upstream, nil when that
// is not configured any more.
func message(s *statev1.ProxyState, u *poolconfig.Upstream, credentialVersion uint32) *controlplanev1.Proxy {
	m := &controlplanev1.Proxy{
		ProxyId: s.Id, Upstream: s.Upstream, Protocol: protocolOf(s), Host: s.Host, Port: s.Port, SecretRef: s.SecretRef, CredentialVersion: credentialVersion,
		ExpiresAt: timestamppb.New(time.UnixMilli(s.ExpiresMs)), UsableUntil: timestamppb.New(time.UnixMilli(s.UsableMs)),
		AssignmentEpoch: s.AssignmentEpoch, Health: ownership.Health(s.State), DeniedRoutings: s.DeniedRoutings, Capacity: 1, ProtocolHint: s.ProtocolHint,
		DeniedSites: s.DeniedSites,
	}
	if u != nil {
		m.Capacity, m.Labels = u.CapacityPerProxy, mergeLabels(u.Labels, s.Labels)
	}
	if deferred(s) {
		m.Labels = mergeLabels(m.Labels, map[string]string{"dodona.unlisted": "true"})
	}
	return m
}

// ListProxies is one page of what there is, by upstream and end. A page may be short,
// or empty, and not be the last.
func (p *Pool) ListProxies(ctx context.Context, req *controlplanev1.ListProxiesRequest) (*controlplanev1.ListProxiesResponse, error) {
	state, err := checkList(req)
	if err != nil {
		return nil, err
	}
	at, err := readPlace(req.PageToken)
	if err != nil {
		return nil, err
	}
	size := int(req.PageSize)
	if size == 0 {
		size = 100
	}
	if req.State != "" || req.Query != "" || req.Use != 0 {
		return p.search(ctx, req, state, at, size)
	}
	resp := &controlplanev1.ListProxiesResponse{}
	return resp, p.o.Store.View(ctx, func(tx store.ReadTx) error {
		resp.Proxies, resp.NextPageToken = nil, ""
		have, err := p.lookUp(tx)
		if err != nil {
			return err
		}
		names, err := upstreamNames(tx, have)
		if err != nil {
			return err
		}
		var page []*statev1.ProxyState
		if page, resp.NextPageToken, err = pageOf(tx, names, req.Upstream, at, size); err != nil {
			return err
		}
		if resp.Proxies, err = p.statuses(tx, have, page); err != nil {
			return err
		}
		uses, err := p.readUsesOf(tx, have, page)
		if err != nil {
			return err
		}
		uses.describe(resp.Proxies, page)
		return nil
	})
}

// pageOf reads up to size proxies that come after a place; next
// is empty when there are none behind them.
func pageOf(tx store.ReadTx, names []string, upstream string, at pagePlace, size int) (page []*statev1.ProxyState, next string, err error) {
	for _, name := range names {
		if upstream != "" && name != upstream || name < at.upstream {
			continue
		}
		from, after := uint64(0), ""
		if name == at.upstream {
			from, after = at.score, at.id
		}
		entries, err := tx.Scan(proxiesIndex(name), from, store.MaxScore, 0)
		if err != nil {
			return nil, "", err
		}
		first := sort.Search(len(entries), func(i int) bool { return entries[i].Score > from || entries[i].Member > after })
		wanted := size - len(page) + 1 // one more shows whether there is another page
		entries = entries[first:min(len(entries), first+wanted)]
		proxies, err := loadProxies(tx, entries)
		if err != nil {
			return nil, "", err
		}
		for _, s := range proxies {
			if len(page) == size {
				return page, next, nil
			}
			page = append(page, s)
			next = pagePlace{s.Upstream, uint64(s.ExpiresMs), s.Id}.String()
		}
		if len(entries) == wanted { // some have no record
			last := entries[len(entries)-1]
			return page, pagePlace{name, last.Score, last.Member}.String(), nil
		}
	}
	return page, "", nil
}

func checkList(req *controlplanev1.ListProxiesRequest) (state controlplanev1.ProxyStatus_State, err error) {
	if err := refusal.Check("upstream", limits.OptionalName(req.Upstream)); err != nil {
		return 0, err
	}
	if req.PageSize > limits.ProxyPage {
		return 0, refusal.Field("page_size", "must be between 1 and %d, or 0 for the default of 100, got %d", limits.ProxyPage, req.PageSize)
	}
	if _, known := controlplanev1.ProxyStatus_Use_name[int32(req.Use)]; !known {
		return 0, refusal.Field("use", "has the unknown value %d", req.Use)
	}
	if req.State == "" {
		return 0, nil
	}
	n, ok := controlplanev1.ProxyStatus_State_value["STATE_"+strings.ToUpper(req.State)]
	if !ok || n == 0 {
		return 0, refusal.Field("state", "must be NEW, AVAILABLE, SUSPECT, UNHEALTHY, DISABLED, EXTRACTED or EXPIRED, got %s", limits.Quote(req.State))
	}
	return controlplanev1.ProxyStatus_State(n), nil
}

// pagePlace is the proxy that a page ended with.
type pagePlace struct {
	upstream string
	score    uint64
	id       string
}

func (a pagePlace) String() string {
	return base64.RawURLEncoding.EncodeToString([]byte(fmt.Sprintf("%s/%d/%s", a.upstream, a.score, a.id)))
}

func readPlace(token string) (a pagePlace, err error) {
	if token == "" {
		return a, nil
	}
	refuse := refusal.Field("page_token", "is invalid; omit it to start from the first page")
	raw, err := base64.RawURLEncoding.DecodeString(token)
	parts := strings.Split(string(raw), "/")
	if err != nil || len(parts) != 3 || limits.Name(parts[0]) != nil || limits.ID(parts[2]) != nil {
		return a, refuse
	}
	score, err := strconv.ParseUint(parts[1], 10, 64)
	if err != nil || score > store.MaxScore {
		return a, refuse
	}
	return pagePlace{parts[0], score, parts[2]}, nil
}

// upstreamNames are the upstreams that are configured or ever had a proxy, sorted.
func upstreamNames(tx store.ReadTx, have *published) ([]string, error) {
	entries, err := tx.Scan(upstreamsIndex, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Member)
	}
	if have != nil {
		for _, u := range have.config.Upstreams {
			names = append(names, u.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// statuses are proxies as operators see them.
func (p *Pool) statuses(tx store.ReadTx, have *published, proxies []*statev1.ProxyState) (all []*controlplanev1.ProxyStatus, err error) {
	var keys []string
	for _, s := range proxies {
		keys = append(keys, healthKey(s.Id), totals.AvoidedKey(s.Id))
		if s.SecretRef != "" {
			keys = append(keys, credentialKey(s.SecretRef))
		}
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	crews, err := loadUsers(tx, proxies)
	if err != nil {
		return nil, err
	}
	avoided, err := totals.LoadAvoided(tx, proxies)
	if err != nil {
		return nil, err
	}
	var everyone []*crew // loaded for shared proxies
	for _, s := range proxies {
		status, err := status(tx, have, s, crews[usedBy(s)], avoided)
		if err != nil {
			return nil, err
		}
		if have != nil && have.shared[s.Upstream] {
			if everyone == nil {
				if everyone, err = loadCrews(tx); err != nil {
					return nil, err
				}
			}
			status.Active, status.Reserved = 0, 0
			for _, c := range everyone {
				status.Active += c.counter(s.Id).Active
				status.Reserved += c.counter(s.Id).Reserved
			}
		}
		all = append(all, status)
	}
	return all, nil
}

// status is one of them; c is who uses it, or nil.
func status(tx store.ReadTx, have *published, s *statev1.ProxyState, c *crew, avoided totals.Avoided) (*controlplanev1.ProxyStatus, error) {
	var u *poolconfig.Upstream
	if have != nil {
		u, _ = have.config.Upstream(s.Upstream)
	}
	version, err := credentialVersion(tx, s.SecretRef)
	if err != nil {
		return nil, err
	}
	out := &controlplanev1.ProxyStatus{Proxy: message(s, u, version), State: s.State, OwnerWorkerId: s.Owner, EgressIp: s.EgressIp, LastError: s.LastError}
	h := &statev1.ProxyHealth{CheckedMs: s.CheckedMs, LastError: s.LastError}
	if err := corruption.LoadOrEmpty(tx, healthKey(s.Id), h); err != nil {
		return nil, err
	}
	out.AuthFailed, out.SourceLine = h.AuthFailed, s.SourceLine
	out.Avoided = avoidances(have, s, h, avoided)
	if h.CheckedMs > 0 {
		out.LastCheckedAt = timestamppb.New(time.UnixMilli(h.CheckedMs))
	}
	if s.State != ownership.Expired || s.LastError == "" { // otherwise, why it was removed
		out.LastError = h.LastError
	}
	if s.State == ownership.Available && len(s.DeniedRoutings)+len(s.DeniedSites) > 0 {
		out.LastError = cmp.Or(s.LastError, "excluded from routing "+strings.Join(s.DeniedRoutings, ", ")+" until its URL check passes")
	}
	if c != nil {
		counter := c.counter(s.Id)
		out.Active, out.Reserved = counter.Active, counter.Reserved
	}
	return out, nil
}

// Workers lists who has, or had, a session.
func (p *Pool) Workers(ctx context.Context) (*controlplanev1.ListWorkersResponse, error) {
	resp := &controlplanev1.ListWorkersResponse{}
	return resp, p.o.Store.View(ctx, func(tx store.ReadTx) error {
		resp.Workers = nil
		have, err := p.lookUp(tx)
		if err != nil || have == nil {
			return err
		}
		crews, err := loadCrews(tx)
		if err != nil {
			return err
		}
		queries := make([]store.ScanQuery, len(crews))
		for i, c := range crews {
			queries[i] = store.ScanQuery{Index: ownedIndex(c.id)}
		}
		owned, err := store.ScanMany(tx, queries...)
		if err != nil {
			return err
		}
		now := tx.Now().UnixMilli()
		for i, c := range crews {
			resp.Workers = append(resp.Workers, &controlplanev1.WorkerStatus{
				WorkerId: c.id, InstanceId: c.worker.InstanceId, Zone: c.worker.Zone,
				AcknowledgedVersion: c.sent.GetAccepted().GetVersion(), OwnershipEpoch: c.sent.GetAccepted().GetOwnershipEpoch(),
				OwnedProxies: uint32(len(owned[i])), DrainingProxies: uint32(len(c.drains.Tickets)),
				Connected: ownership.Live(have.times, c.worker, c.runtime, now), Fenced: ownership.Shut(c.sent),
				SessionExpiresAt: timestamppb.New(time.UnixMilli(ownership.Renewed(c.worker, c.runtime)).Add(have.times.SessionTTL)),
			})
		}
		return nil
	})
}

// Availability counts the proxies of each upstream by state and by use.
func (p *Pool) Availability(ctx context.Context) (*controlplanev1.GetAvailabilityResponse, error) {
	resp := &controlplanev1.GetAvailabilityResponse{}
	proxies, err := p.inventory.read(ctx)
	if err != nil {
		return resp, err
	}
	var sources map[string]*controlplanev1.SourceStatus
	if p.o.Sources != nil {
		sources = p.o.Sources.Statuses()
	}
	return resp, p.o.Store.View(ctx, func(tx store.ReadTx) error {
		resp.Upstreams, resp.Counts = nil, newProxyCounts()
		have, err := p.lookUp(tx)
		if err != nil {
			return err
		}
		names, err := upstreamNames(tx, have)
		if err != nil {
			return err
		}
		brakes := make([]bool, len(names))
		var first error
		for i, name := range names {
			if brakes[i], err = p.braked(tx, name); err != nil && first == nil {
				first = err // go on: the rest is fetched in the same round trip
			}
		}
		uses, err := p.readUses(tx, have)
		if err := cmp.Or(first, err); err != nil {
			return err
		}
		now := tx.Now().UnixMilli()
		for i, name := range names {
			out := &controlplanev1.UpstreamAvailability{Upstream: name, ByState: map[string]uint32{}, Brake: brakes[i], Source: sources[name]}
			out.Shared = have != nil && have.shared[name]
			out.Excluded, out.Alarms = map[string]uint32{}, p.checkAlarms(name)
			out.DeniedBySite = map[string]uint32{}
			byState := map[controlplanev1.ProxyStatus_State]uint32{}
			for _, s := range proxies[name] {
				byState[s.State]++
				if s.State == ownership.Available {
					for _, routing := range s.DeniedRoutings {
						out.Excluded[routing]++
					}
					for _, site := range s.DeniedSites {
						out.DeniedBySite[site]++
					}
				}
				if ownership.Free(s) && now < s.UsableMs && !out.Shared {
					out.UnownedAvailable++
				}
			}
			countBans(out, proxies[name], uses.avoided)
			out.Counts = newProxyCounts()
			uses.count(proxies[name], out.Counts, resp.Counts)
			for state, n := range byState {
				out.ByState[strings.TrimPrefix(state.String(), "STATE_")] = n
			}
			if have != nil {
				u, ok := have.config.Upstream(name)
				out.Enabled = ok && u.Enabled
			}
			resp.Upstreams = append(resp.Upstreams, out)
		}
		return nil
	})
}
