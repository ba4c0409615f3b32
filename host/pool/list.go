package pool

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool/internal/notes"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const upstreamsIndex = "pool/upstreams" // those that ever had a proxy

// Listed is a proxy of a list.
type Listed struct {
	ID        string // empty = [ProxyID]; of one with a username, which the id must not tell, secret.Key.ProxyID
	Protocol  controlplanev1.Proxy_Protocol
	Host      string
	Port      uint16
	SecretRef string // empty = it takes no credentials
	Hint      bool   // checks may correct Protocol

	FromSource bool               // false = imported, and so never pruned
	Expires    time.Time          // caps its lifetime; zero = no cap
	Labels     *map[string]string // a pointer keeps Listed comparable; may be nil

	line int // in its source; 0 = unknown
}

func init() {
	notes.SetLine = func(listed any, line int) { listed.(*Listed).line = line }
}

// annotate applies the list's metadata to a proxy whose lifetime was just set.
func (l Listed) annotate(s *statev1.ProxyState, now time.Time, ttl, margin time.Duration) {
	l.setProtocol(s)
	s.UnlistedMs = 0
	if l.FromSource {
		s.ListedMs, s.SourceLine, s.Labels = now.UnixMilli(), uint32(l.line), nil
	} else {
		s.ImportedUntilMs = max(s.ImportedUntilMs, now.Add(ttl).UnixMilli())
	}
	if l.Labels != nil && len(*l.Labels) > 0 {
		s.Labels = *l.Labels
	}
	if !l.Expires.IsZero() {
		s.ExpiresMs = min(s.ExpiresMs, max(l.Expires.UnixMilli(), now.UnixMilli()))
		s.UsableMs = min(s.UsableMs, s.ExpiresMs-margin.Milliseconds())
	}
}

// describes reports whether annotate would change only the times of a proxy from a source.
func (l Listed) describes(s *statev1.ProxyState) bool {
	var labels map[string]string
	if l.Labels != nil {
		labels = *l.Labels
	}
	protocol := statev1.ProxyState{State: s.State, Protocol: s.Protocol, ActualProtocol: s.ActualProtocol, ProtocolHint: s.ProtocolHint}
	l.setProtocol(&protocol)
	sameProtocol := protocol.Protocol == s.Protocol && protocol.ActualProtocol == s.ActualProtocol && protocol.ProtocolHint == s.ProtocolHint
	sameLine := s.SecretRef == l.SecretRef && s.SourceLine == uint32(l.line) && maps.Equal(s.Labels, labels)
	withinCap := l.Expires.IsZero() || s.ExpiresMs <= l.Expires.UnixMilli()
	return sameProtocol && sameLine && withinCap
}

// ProxyID names a proxy of an upstream: the same one of every list and on every host.
// The protocol is part of the hash, so a proxy whose line gains one can return under a new ID.
func ProxyID(upstream string, l Listed) string {
	if l.ID != "" {
		return l.ID
	}
	h := sha256.New()
	for _, part := range []string{upstream, strconv.Itoa(int(l.Protocol)), l.Host, strconv.Itoa(int(l.Port))} {
		_ = binary.Write(h, binary.BigEndian, uint32(len(part)))
		h.Write([]byte(part))
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Import adds the proxies of a list to an upstream, or makes those that are there last
// longer. Lines that do not hold are told by number, and the others are imported.
// Refusals: Invalid, NotFound, Exhausted, Unavailable.
func (p *Pool) Import(ctx context.Context, actor string, req *controlplanev1.ImportProxiesRequest) (*controlplanev1.ImportProxiesResponse, error) {
	if err := refusal.Check("upstream", limits.Name(req.Upstream)); err != nil {
		return nil, err
	}
	if n := len(req.List); n == 0 || n > limits.ProxyListLen {
		return nil, refusal.Field("list", "must be 1 to %d bytes, got %d", limits.ProxyListLen, n)
	}
	ttl, err := duration("ttl", req.Ttl.AsDuration(), req.Ttl != nil, req.Ttl.IsValid())
	if err != nil {
		return nil, err
	}
	var u *poolconfig.Upstream
	if err := p.o.Store.View(ctx, func(tx store.ReadTx) error {
		have, err := p.inForce(tx)
		if err != nil {
			return err
		}
		var ok bool
		if u, ok = have.config.Upstream(req.Upstream); !ok {
			return refusal.New(refusal.NotFound, "upstream %s not found in the published configuration", req.Upstream)
		}
		if margin := have.times.SafetyMargin; ttl != 0 && ttl <= margin {
			return refusal.Field("ttl", "must exceed allocation.safetyMargin (%s), got %s", margin, ttl)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	list := proxylist.Read(req.List, proxylist.Options{Protocol: u.Protocol, Allow: u.AllowAddresses})
	entries, rejected := list.Entries, list.Rejected
	for _, r := range rejected {
		if strings.Contains(r.Reason, "secretRef") { // somebody's mistake, and not the list's
			return nil, refusal.Field("list", "line %d: %s", r.Line, r.Reason)
		}
	}
	if len(entries) > limits.ProxiesPerUpstream {
		return nil, refusal.New(refusal.Exhausted, "list has %d proxies; the maximum per upstream is %d", len(entries), limits.ProxiesPerUpstream)
	}
	listed := make([]Listed, len(entries))
	for i, e := range entries {
		listed[i] = Listed{Protocol: e.Protocol, Hint: !e.Scheme, Host: e.Host, Port: e.Port, SecretRef: u.SecretRef, Expires: e.Expires, Labels: new(e.Labels())}
	}
	resp := &controlplanev1.ImportProxiesResponse{RejectedTotal: uint32(len(rejected)), Layout: list.Layout()}
	for _, r := range rejected {
		if len(resp.Rejected) == limits.ListLen {
			break
		}
		resp.Rejected = append(resp.Rejected, r.String())
	}
	if len(listed) == 0 {
		return resp, nil
	}
	if err := p.room(ctx, req.Upstream, listed); err != nil {
		return nil, err
	}
	bad := len(rejected)
	resp.Added, resp.Refreshed, err = p.List(ctx, req.Upstream, listed, ttl, func(tx store.Tx, first bool, added uint32) error {
		if !first {
			bad = 0
		}
		return p.o.Audit.Append(tx, audit.PoolChain, audit.Entry{Kind: "pool.import", Actor: actor, Detail: map[string]string{
			"added": fmt.Sprint(added), "rejected": fmt.Sprint(bad),
		}})
	})
	if n := resp.Added + resp.Refreshed; err != nil && n > 0 {
		text := fmt.Sprintf("imported %d of %d proxies", n, len(listed))
		if !refusal.Is(err, refusal.Exhausted) {
			text += "; import the same list again to add the rest"
		}
		err = halfDone(err, text)
	}
	return resp, err
}

// halfDone adds to what ended a request that some of it is done, and what to do.
func halfDone(err error, text string) error {
	var r *refusal.Error
	if !errors.As(err, &r) {
		return fmt.Errorf("%w; %s", err, text)
	}
	next := *r
	next.Text += "; " + text
	return &next
}

// duration reads an optional duration between the bounds of the configuration; 0 when
// it is not given.
func duration(field string, d time.Duration, given, valid bool) (time.Duration, error) {
	if given && (!valid || d < poolconfig.Least || d > poolconfig.Most) {
		return 0, refusal.Field(field, "must be between %s and %s or unset, got %s", poolconfig.Least, poolconfig.Most, d)
	}
	return d, nil
}

// listAtOnce is how many proxies one transaction lists. All of a long list at once
// would hold up whatever else the store is to do, and be more than a slow one can make
// durable in the time that a control action has.
const listAtOnce = 500

// List takes over what a list of an upstream says: what is new is added, what is there
// lasts ttl from now, or as long as it did if that is longer; 0 is the upstream's. What
// a list leaves out ends by itself. A long list takes several transactions, and the
// counts are of those that went well: after an error, or a crash, the same list again
// does what is left. record, which may be nil, is called in each; first says in which.
// If the upstream becomes full, its proxies are still refreshed before the error is returned.
func (p *Pool) List(ctx context.Context, upstream string, listed []Listed, ttl time.Duration, record func(tx store.Tx, first bool, added uint32) error) (added, refreshed uint32, err error) {
	added, refreshed, err = p.listAt(ctx, upstream, listed, ttl, time.Time{}, record)
	complete := err == nil || refusal.Is(err, refusal.Exhausted)
	if complete && len(listed) > 0 && listed[0].FromSource { // for the proxies that it has left out
		err = cmp.Or(p.Confirmations().apply(ctx, upstream), err)
	}
	return added, refreshed, err
}

// listAt lists all proxies as of one time. If at is zero, that is the first transaction's.
func (p *Pool) listAt(ctx context.Context, upstream string, listed []Listed, ttl time.Duration, at time.Time, record func(tx store.Tx, first bool, added uint32) error) (added, refreshed uint32, err error) {
	if len(listed) > bulkSize {
		defer p.bulk.begin()()
	}
	first := true
	var full error
	for some := range slices.Chunk(sortedByID(upstream, listed), listAtOnce) {
		var done listResult
		if err := p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) (err error) {
			if done, err = p.list(tx, upstream, some, ttl, at); err != nil || record == nil {
				return err
			}
			return record(tx, first, done.added)
		}); err != nil {
			return added, refreshed, err
		}
		added, refreshed, first = added+done.added, refreshed+done.refreshed, false
		full, at = cmp.Or(full, done.full), done.at
	}
	return added, refreshed, full
}

// sortedByID returns a copy of the list with IDs, in their order. A batch then covers one
// key range, and rewrites only that range's pages of the embedded store.
func sortedByID(upstream string, listed []Listed) []Listed {
	sorted := slices.Clone(listed)
	for i, l := range sorted {
		sorted[i].ID = ProxyID(upstream, l)
	}
	slices.SortStableFunc(sorted, func(a, b Listed) int { return strings.Compare(a.ID, b.ID) })
	return sorted
}

type listResult struct {
	at               time.Time
	added, refreshed uint32
	full             error // the new proxies did not fit and were skipped
}

// list is one transaction of List.
func (p *Pool) list(tx store.Tx, upstream string, listed []Listed, ttl time.Duration, at time.Time) (done listResult, err error) {
	have, err := p.inForce(tx)
	if err != nil {
		return done, err
	}
	u, ok := have.config.Upstream(upstream)
	if !ok {
		return done, refusal.New(refusal.NotFound, "upstream %s not found in the published configuration", upstream)
	}
	if ttl == 0 {
		ttl = u.TTL
	}
	now := tx.Now()
	if at.IsZero() {
		at = now
	}
	done.at = at
	expires := at.Add(ttl)
	usable := expires.Add(-have.times.SafetyMargin)
	ids, keys := make([]string, len(listed)), make([]string, len(listed))
	for i, l := range listed {
		ids[i] = ProxyID(upstream, l)
		keys[i] = proxyKey(ids[i])
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return done, err
	}
	proxies, grows := map[string]*statev1.ProxyState{}, false
	for _, id := range ids {
		if proxies[id], err = loadProxy(tx, id); err != nil {
			return done, err
		}
		grows = grows || proxies[id].GetExpiresMs() <= now.UnixMilli()
	}
	if grows {
		stored, err := tx.Scan(proxiesIndex(upstream), 0, store.MaxScore, 0)
		if err == nil {
			done.full = checkLimits(upstream, stored, ids, now.UnixMilli())
			err = tx.IndexPut(upstreamsIndex, upstream, 0)
		}
		if err != nil {
			return done, err
		}
	}
	var owing []*statev1.ProxyState
	for i, l := range listed {
		id, proxy := ids[i], proxies[ids[i]]
		if done.full != nil && proxy.GetExpiresMs() <= now.UnixMilli() {
			continue
		}
		if proxy == nil {
			done.added++
			proxy = &statev1.ProxyState{
				Id: id, Upstream: upstream, Protocol: l.Protocol, Host: l.Host, Port: uint32(l.Port), SecretRef: l.SecretRef,
				ExpiresMs: expires.UnixMilli(), UsableMs: usable.UnixMilli(), State: ownership.New,
			}
			l.annotate(proxy, at, ttl, have.times.SafetyMargin)
			proxies[id] = proxy // the list may repeat it
			if err := saveProxy(tx, nil, proxy); err != nil {
				return done, err
			}
			continue
		}
		if proxy.State == ownership.Extracted {
			continue // it is somebody else's until it ends
		}
		if proxy.State == ownership.Expired && !l.Expires.IsZero() && l.Expires.Sub(now) <= have.times.SafetyMargin {
			continue
		}
		done.refreshed++
		old := clone(proxy)
		owes := ownership.Refresh(proxy, expires.UnixMilli(), usable.UnixMilli())
		proxy.SecretRef = l.SecretRef
		l.annotate(proxy, at, ttl, have.times.SafetyMargin)
		if err := saveProxy(tx, old, proxy); err != nil {
			return done, err
		}
		switch {
		case owes:
			owing = append(owing, proxy)
		case proxy.Owner != "":
			if err := touch(tx, proxy.Owner); err != nil {
				return done, err
			}
		}
	}
	return done, p.drainBack(tx, owing)
}

// drainBack begins the drains of proxies that were listed again while the worker that
// owned them before they expired may still be using them.
func (p *Pool) drainBack(tx store.Tx, owing []*statev1.ProxyState) error {
	slices.SortStableFunc(owing, func(a, b *statev1.ProxyState) int { return strings.Compare(a.Owner, b.Owner) })
	for len(owing) > 0 {
		n := 1
		for n < len(owing) && owing[n].Owner == owing[0].Owner {
			n++
		}
		c, err := loadCrew(tx, owing[0].Owner)
		if err != nil {
			return err
		}
		if _, err := p.drain(tx, c, owing[:n], "listed again after it expired", p.actor); err != nil {
			return err
		}
		owing = owing[n:]
	}
	return nil
}
