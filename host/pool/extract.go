package pool

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/totals"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Extract gives proxies away for good: only ones that are available, nobody's and
// usable for long enough. The same key with the same request has the same answer for a
// day; the key is the caller's own, actor's. An answer without a proxy is not
// remembered, and what is short is taken from workers meanwhile. Refusals: Invalid;
// NotFound; Precondition for what is switched off; AlreadyExists for a key that came
// with another request; Exhausted when there is nothing.
func (p *Pool) Extract(ctx context.Context, actor string, req *controlplanev1.ExtractRequest) (*controlplanev1.ExtractResponse, error) {
	resp, err := p.extract(ctx, actor, req)
	p.metrics.extracted(resp, err)
	return resp, err
}

func (p *Pool) extract(ctx context.Context, actor string, req *controlplanev1.ExtractRequest) (*controlplanev1.ExtractResponse, error) {
	if err := checkExtract(req); err != nil {
		return nil, err
	}
	key := sha256.Sum256([]byte(actor + "\x00" + req.IdempotencyKey))
	body := proto.CloneOf(req)
	body.IdempotencyKey = ""
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(body)
	if err != nil {
		return nil, err
	}
	digest := sha256.Sum256(text)
	x := &extraction{Pool: p, actor: actor, req: req, key: key[:], digest: digest[:], id: drawn()}
	if len(req.Labels) > 0 {
		if x.stock, err = p.inventory.read(ctx); err != nil {
			return nil, err
		}
	}
	err = p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		if err := x.run(tx); err != nil {
			return err
		}
		return x.releaseReservation(tx)
	})
	if x.short > 0 && (err == nil || refusal.Is(err, refusal.Exhausted)) {
		p.report("drain proxies for extraction", p.o.Store.Update(ctx, store.Soft, x.takeMore))
		p.wake()
	}
	if err != nil {
		return nil, err
	}
	return p.answer(ctx, x.answer, x.replayed)
}

// extraction is one run of Extract.
type extraction struct {
	*Pool
	actor, id   string
	req         *controlplanev1.ExtractRequest
	key, digest []byte
	stock       stock // set if the request has labels

	answer   *statev1.Extraction
	replayed bool
	locked   int      // proxies whose credential this host does not have
	short    int      // proxies that there were none of
	searched []string // upstreams, the preferred one first
	banned   []bannedProxy
}

// bannedProxy would do, but is given only if there are too few others.
type bannedProxy struct {
	upstream *poolconfig.Upstream
	proxy    *statev1.ProxyState
	bans     int // in the routing
}

func checkExtract(req *controlplanev1.ExtractRequest) error {
	if err := CheckIdempotencyKey(req.IdempotencyKey); err != nil {
		return refusal.Check("idempotency_key", err)
	}
	if (req.Upstream == "") == (req.Routing == "") {
		return refusal.Field("upstream", "or routing is required, but not both")
	}
	if err := refusal.Check("upstream", limits.OptionalName(req.Upstream)); err != nil {
		return err
	}
	if err := refusal.Check("routing", limits.OptionalName(req.Routing)); err != nil {
		return err
	}
	if req.Count == 0 || req.Count > limits.ExtractedAtOnce {
		return refusal.Field("count", "must be between 1 and %d, got %d", limits.ExtractedAtOnce, req.Count)
	}
	if _, known := controlplanev1.Proxy_Protocol_name[int32(req.Protocol)]; !known {
		return refusal.Field("protocol", "must be HTTP, HTTPS, SOCKS5, SOCKS4, SOCKS4A or unset, got %d", req.Protocol)
	}
	if d := req.MinRemaining; d != nil && (!d.IsValid() || d.AsDuration() < 0 || d.AsDuration() > poolconfig.Most) {
		return refusal.Field("min_remaining", "must be between 0 and %s, got %s", poolconfig.Most, d.AsDuration())
	}
	if n := len(req.Labels); n > limits.Labels {
		return refusal.Field("labels", "must have at most %d items, got %d", limits.Labels, n)
	}
	for _, k := range slices.Sorted(maps.Keys(req.Labels)) {
		if err := refusal.Check("labels", limits.Label(k, req.Labels[k])); err != nil {
			return err
		}
	}
	return nil
}

// CheckIdempotencyKey checks a key: 1 to 128 printable ASCII characters.
func CheckIdempotencyKey(key string) error {
	ok := len(key) >= 1 && len(key) <= limits.IdempotencyKeyLen
	for i := 0; ok && i < len(key); i++ {
		ok = key[i] > ' ' && key[i] < 0x7f || key[i] == ' '
	}
	if !ok {
		return fmt.Errorf("must be 1 to %d printable ASCII characters, got %s", limits.IdempotencyKeyLen, limits.QuoteOrEmpty(key))
	}
	return nil
}

func (x *extraction) run(tx store.Tx) error {
	x.answer, x.replayed, x.locked, x.short, x.searched = nil, false, 0, 0, nil
	x.banned = nil
	if done, err := x.replay(tx); done || err != nil {
		return err
	}
	have, err := x.inForce(tx)
	if err != nil {
		return err
	}
	upstreams, err := x.sources(have)
	if err != nil {
		return err
	}
	now := tx.Now()
	out := &statev1.Extraction{Id: x.id, Actor: x.actor, Request: x.digest, Key: x.key, CreatedMs: now.UnixMilli()}
	for _, u := range upstreams {
		if err := x.search(tx, u, now, out); err != nil {
			return err
		}
	}
	slices.SortStableFunc(x.banned, func(a, b bannedProxy) int { return cmp.Compare(a.bans, b.bans) })
	for _, b := range x.banned {
		if err := x.give(tx, b.upstream, b.proxy, x.usableUntil(now), out); err != nil {
			return err
		}
	}
	out.Shortfall = uint32(int(x.req.Count) - len(out.Proxies))
	x.short = max(int(out.Shortfall)-x.locked, 0)
	switch {
	case len(out.Proxies) > 0:
	case len(x.searched) == 0:
		return &refusal.Error{Kind: refusal.Exhausted, Reason: "no_proxy", Text: "no eligible upstream has these labels"}
	case x.locked > 0:
		return &refusal.Error{Kind: refusal.Unavailable, Cause: protocol.NoCredentials, Text: "this host lacks the credentials for the free proxies; check its log or try another host"}
	default:
		return &refusal.Error{Kind: refusal.Exhausted, Reason: "no_proxy", Cause: protocol.ProxiesDraining, Text: "no proxy is free, healthy and valid for long enough; matching proxies are being drained from workers, try again"}
	}
	x.answer = out
	return x.save(tx, out)
}

// replay finds the answer that the key had before.
func (x *extraction) replay(tx store.Tx) (done bool, err error) {
	k := new(statev1.ExtractionKey)
	version, err := store.Load(tx, answerKey(x.key), k)
	if err != nil || version == 0 {
		return false, err
	}
	before := new(statev1.Extraction)
	version, err = store.Load(tx, extractionKey(k.ExtractionId), before)
	if err != nil {
		return false, err
	}
	if version == 0 || before.CreatedMs <= tx.Now().Add(-keepAnswers).UnixMilli() {
		return false, nil
	}
	if string(before.Request) != string(x.digest) {
		return false, refusal.New(refusal.AlreadyExists, "idempotency_key was already used for a different request; repeat that request exactly or use a new key")
	}
	x.answer, x.replayed = before, true
	return true, nil
}

// sources are the upstreams that a request may be served from, the preferred one
// first.
func (x *extraction) sources(have *published) ([]*poolconfig.Upstream, error) {
	var names []string
	if x.req.Routing == "" {
		names = []string{x.req.Upstream}
	} else {
		r, ok := have.config.Routing(x.req.Routing)
		switch {
		case !ok:
			return nil, refusal.New(refusal.NotFound, "routing %s not found in the published configuration", x.req.Routing)
		case !r.Enabled:
			return nil, refusal.New(refusal.Precondition, "routing %s is disabled", x.req.Routing)
		}
		refs := slices.Clone(r.Upstreams)
		slices.SortStableFunc(refs, func(a, b poolconfig.Ref) int {
			return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(b.Weight, a.Weight))
		})
		for _, ref := range refs {
			names = append(names, ref.Name)
		}
	}
	var out []*poolconfig.Upstream
	for _, name := range names {
		u, ok := have.config.Upstream(name)
		if !ok {
			return nil, refusal.New(refusal.NotFound, "upstream %s not found in the published configuration", name)
		}
		if u.Enabled {
			out = append(out, u)
		}
	}
	if len(out) == 0 {
		return nil, refusal.New(refusal.Precondition, "all eligible upstreams are disabled")
	}
	if out = slices.DeleteFunc(out, func(u *poolconfig.Upstream) bool { return u.Shared }); len(out) == 0 {
		return nil, refusal.New(refusal.Precondition, "proxies of shared upstreams cannot be extracted")
	}
	return out, nil
}

// usableUntil is the time, in ms, up to which an extracted proxy must be usable.
func (x *extraction) usableUntil(now time.Time) int64 {
	return now.Add(x.req.MinRemaining.AsDuration()).UnixMilli() + 1
}

// candidates loads free proxies and, for a routing, their bans.
func (x *extraction) candidates(tx store.Tx, entries []store.Entry) ([]*statev1.ProxyState, totals.Avoided, error) {
	if x.req.Routing == "" {
		proxies, err := loadProxies(tx, entries)
		return proxies, nil, err
	}
	if err := store.Fetch(tx, entries, proxyKey, totals.AvoidedKey); err != nil {
		return nil, nil, err
	}
	proxies, err := loadProxies(tx, entries)
	if err != nil {
		return nil, nil, err
	}
	avoided, err := totals.LoadAvoided(tx, proxies)
	return proxies, avoided, err
}

// search extracts what one upstream has of what is still to be found.
func (x *extraction) search(tx store.Tx, u *poolconfig.Upstream, now time.Time, out *statev1.Extraction) error {
	matches := func(s *statev1.ProxyState) bool { return hasLabels(u.Labels, s.Labels, x.req.Labels) }
	if !hasLabels(u.Labels, nil, x.req.Labels) && !slices.ContainsFunc(x.stock[u.Name], matches) {
		return nil
	}
	x.searched = append(x.searched, u.Name)
	until := x.usableUntil(now)
	// What lasts longest is left: the score is when it ends.
	for from, seen := uint64(until), 0; len(out.Proxies) < int(x.req.Count); {
		most := 2 * (int(x.req.Count) - len(out.Proxies) + seen) // doubles, because few may match
		entries, err := tx.Scan(freeIndex(u.Name), from, store.MaxScore, most)
		if err != nil {
			return err
		}
		last := len(entries) < most
		entries = entries[min(seen, len(entries)):]
		seen += len(entries)
		proxies, avoided, err := x.candidates(tx, entries)
		if err != nil {
			return err
		}
		for _, s := range proxies {
			if !matches(s) || slices.Contains(s.DeniedRoutings, x.req.Routing) {
				continue
			}
			if n := avoided.Bans(s.Id, x.req.Routing) + len(s.DeniedSites); n > 0 {
				x.banned = append(x.banned, bannedProxy{u, s, n})
				continue
			}
			if err := x.give(tx, u, s, until, out); err != nil {
				return err
			}
		}
		if last {
			break
		}
	}
	return x.searchUnadmitted(tx, u, until, out)
}

// searchUnadmitted extracts new proxies that lack only a routing's URL check, which does not
// apply to an extraction by upstream.
func (x *extraction) searchUnadmitted(tx store.Tx, u *poolconfig.Upstream, until int64, out *statev1.Extraction) error {
	have, err := x.inForce(tx)
	if err != nil || len(out.Proxies) == int(x.req.Count) || x.req.Routing != "" || !have.admissionOf(u).gated {
		return err
	}
	entries, err := tx.Scan(proxiesIndex(u.Name), uint64(until), store.MaxScore, 0)
	if err != nil {
		return err
	}
	for some := range slices.Chunk(entries, batch) {
		proxies, err := loadProxies(tx, some)
		for _, s := range proxies {
			if s.State != ownership.New || !hasLabels(u.Labels, s.Labels, x.req.Labels) || len(out.Proxies) == int(x.req.Count) {
				continue
			}
			h := new(statev1.ProxyHealth)
			if err = cmp.Or(err, corruption.LoadOrEmpty(tx, healthKey(s.Id), h)); err == nil && passedOwnChecks(u.Check, h) {
				err = x.give(tx, u, s, until, out)
			}
		}
		if err != nil || len(out.Proxies) == int(x.req.Count) {
			return err
		}
	}
	return nil
}

// give extracts one proxy, if it may.
func (x *extraction) give(tx store.Tx, u *poolconfig.Upstream, s *statev1.ProxyState, until int64, out *statev1.Extraction) error {
	if len(out.Proxies) == int(x.req.Count) || x.req.Protocol != controlplanev1.Proxy_PROTOCOL_UNSPECIFIED && protocolOf(s) != x.req.Protocol {
		return nil
	}
	version, err := credentialVersion(tx, s.SecretRef)
	if err != nil {
		return err
	}
	if _, ok := x.credential(s.SecretRef, version); !ok {
		x.locked++ // this host could not say how it is used
		return nil
	}
	old := clone(s)
	if s.State == ownership.New { // from searchUnadmitted
		s.State = ownership.Available
	}
	if deferred(s) || !ownership.Extract(s, x.id, until) {
		return nil
	}
	if err := saveProxy(tx, old, s); err != nil {
		return err
	}
	m := message(s, u, version)
	m.Health = controlplanev1.Health_HEALTH_AVAILABLE // as it was
	out.Proxies = append(out.Proxies, &statev1.ExtractedState{Proxy: m})
	return nil
}

func (x *extraction) save(tx store.Tx, out *statev1.Extraction) error {
	if err := store.Save(tx, extractionKey(out.Id), out); err != nil {
		return err
	}
	if err := store.Save(tx, answerKey(out.Key), &statev1.ExtractionKey{ExtractionId: out.Id}); err != nil {
		return err
	}
	if err := tx.IndexPut(extractionsIndex, out.Id, uint64(out.CreatedMs)); err != nil {
		return err
	}
	var ids []string
	for _, e := range out.Proxies {
		ids = append(ids, e.Proxy.ProxyId)
	}
	return x.o.Audit.Append(tx, audit.PoolChain, audit.Entry{Kind: "pool.extract", Actor: x.actor, Detail: map[string]string{
		"extraction_id": out.Id, "count": fmt.Sprint(len(ids)), "proxy_ids": audit.Value(ids),
	}})
}

// Extraction is the answer of one of actor's extractions again, for as long as it is
// remembered. Refusals: Invalid, NotFound.
func (p *Pool) Extraction(ctx context.Context, actor, id string) (*controlplanev1.ExtractResponse, error) {
	if err := refusal.Check("extraction_id", limits.ID(id)); err != nil {
		return nil, err
	}
	x := new(statev1.Extraction)
	if err := p.o.Store.View(ctx, func(tx store.ReadTx) error {
		version, err := store.Load(tx, extractionKey(id), x)
		if err == nil && (version == 0 || x.Actor != actor) {
			err = refusal.New(refusal.NotFound, "extraction %s not found for this caller, or older than %s", id, keepAnswers)
		}
		return err
	}); err != nil {
		return nil, err
	}
	return p.answer(ctx, x, true)
}

// answer is an extraction as its caller is told it: with the credentials as they are
// now.
func (p *Pool) answer(ctx context.Context, x *statev1.Extraction, replayed bool) (*controlplanev1.ExtractResponse, error) {
	resp := &controlplanev1.ExtractResponse{ExtractionId: x.Id, Shortfall: x.Shortfall, Replayed: replayed}
	newest := map[string]uint32{}
	if err := p.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		for _, e := range x.Proxies {
			if newest[e.Proxy.SecretRef], err = credentialVersion(tx, e.Proxy.SecretRef); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return nil, err
	}
	for _, e := range x.Proxies {
		m := proto.CloneOf(e.Proxy)
		out := &controlplanev1.ExtractedProxy{Proxy: m}
		if m.SecretRef != "" {
			m.CredentialVersion = newest[m.SecretRef]
			c, ok := p.credential(m.SecretRef, m.CredentialVersion)
			if !ok {
				return nil, &refusal.Error{Kind: refusal.Unavailable, Cause: protocol.NoCredentials, Text: "this host does not have the credentials for these proxies yet; retry the same request"}
			}
			out.Credential = &controlplanev1.Credential{SecretRef: m.SecretRef, CredentialVersion: m.CredentialVersion, Username: c.Username(), Password: c.Password()}
		}
		resp.Proxies = append(resp.Proxies, out)
	}
	slices.SortFunc(resp.Proxies, func(a, b *controlplanev1.ExtractedProxy) int {
		return strings.Compare(a.Proxy.ProxyId, b.Proxy.ProxyId)
	})
	return resp, nil
}
