// Package supply provides a pool with the proxy lists and credentials that its configuration
// refers to. It polls both, keeps credentials only in memory, and agrees on their versions
// with the other hosts. Package host runs one [Supplier], which the pool calls for the
// credentials in snapshots and extractions.
package supply

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/internal/notes"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/host/pool/source"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// Pool is what is supplied; *pool.Pool is one.
type Pool interface {
	InForce(ctx context.Context) (*poolconfig.Config, error)
	List(ctx context.Context, upstream string, listed []pool.Listed, ttl time.Duration, record func(tx store.Tx, first bool, added uint32) error) (added, refreshed uint32, err error)
	Settle(ctx context.Context, refs []string, decide func(ref string, v secret.Version) secret.Version) (map[string]uint32, error)
	Settled(ctx context.Context) <-chan struct{}
}

// Options of a supplier.
type Options struct {
	Resolver *secret.Resolver
	Key      secret.Key     // the hosts' common one; zero: proxies with credentials are not supplied
	Sources  source.Options // Report and Changed are the supplier's
	Every    time.Duration  // between two looks at the configuration; 0 = 1 s
	Secrets  time.Duration  // between two reads of secrets; 0 = 10 s
	Logger   hclog.Logger

	// Generation rises when the store has lost data, which may include listed proxies. Optional.
	Generation func() uint64
}

// Supplier supplies a pool. It is safe for concurrent use.
type Supplier struct {
	pool   Pool
	o      Options
	keeper *source.Keeper
	log    hclog.Logger

	settling sync.Mutex // one at a time: before is what the last one left
	taking   sync.Mutex // keeps a retry from applying an older list after a newer one

	mu     sync.Mutex
	config *poolconfig.Config // that is followed; nil before there is one
	held   map[string]held    // by reference
	wrong  map[string]string  // problem by reference, and by upstream
	full   map[string]string  // by upstream: the last error, if its list did not fit
	listed map[string]time.Time
	failed map[string]bool // upstreams whose list the pool has not taken

	taken    map[string]*taken        // by upstream
	synced   map[string][]string      // by upstream: the proxy IDs that it was last pruned to
	rejected map[string][]string      // by upstream: the rejected lines last logged
	recheck  map[string]time.Duration // by upstream: how long after listed to choose logins again; 0 = never
	reread   map[string]time.Time     // by upstream: its last early read
}

// held is a credential and which version of its reference it is.
type held struct {
	credential secret.Credential
	digest     secret.Digest
	version    uint32    // 0: this host has another one than the store's version
	upstream   string    // of a credential that stands in its list
	seen       time.Time // when it stood there last
}

// New returns a supplier that does nothing until Run.
func New(p Pool, o Options) *Supplier {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.Generation == nil {
		o.Generation = func() uint64 { return 0 }
	}
	o.Every, o.Secrets = cmp.Or(o.Every, time.Second), cmp.Or(o.Secrets, 10*time.Second)
	s := &Supplier{pool: p, o: o, log: o.Logger, held: map[string]held{}, wrong: map[string]string{}, full: map[string]string{}, listed: map[string]time.Time{}, failed: map[string]bool{}}
	s.taken = map[string]*taken{}
	s.synced, s.rejected = map[string][]string{}, map[string][]string{}
	s.recheck, s.reread = map[string]time.Duration{}, map[string]time.Time{}
	o.Sources.Secrets = o.Resolver
	o.Sources.Report = func(st source.Status) {
		if st.Problem != "" {
			s.log.Warn("cannot read proxy source; keeping the last good list", "upstream", st.Upstream, "problem", st.Problem, "since", st.Since.UTC().Format(time.RFC3339))
			return
		}
		s.log.Info("proxy source recovered", "upstream", st.Upstream, "proxies", st.Entries)
	}
	o.Sources.Changed = func(string, *source.List) {}
	s.o = o
	return s
}

// Credential is the material of a reference in a version; ok is false where this host
// does not have that one.
func (s *Supplier) Credential(ref string, version uint32) (c secret.Credential, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, ok := s.held[ref]
	if !ok {
		s.readEarly(ref)
	}
	if h.version != 0 && h.version != version {
		delete(s.taken, h.upstream) // so that the next read compares its credentials with the store
	}
	if !ok || h.version == 0 || h.version != version {
		return secret.Credential{}, false
	}
	return h.credential, true
}

// Problems are what keeps proxies from being supplied, for people.
func (s *Supplier) Problems() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.wrong)) {
		all = append(all, s.wrong[name])
	}
	if s.keeper != nil {
		for _, st := range s.keeper.Statuses() {
			if st.Problem != "" {
				all = append(all, fmt.Sprintf("upstream %s: %s", st.Upstream, st.Problem))
			}
		}
	}
	return all
}

// Run supplies until the context ends. It returns nil: what fails now is tried again.
func (s *Supplier) Run(ctx context.Context) error {
	o := s.o.Sources
	o.Changed = func(upstream string, _ *source.List) { s.take(ctx, upstream) }
	keeper := source.NewKeeper(o)
	s.mu.Lock()
	s.keeper = keeper
	s.mu.Unlock()
	var reads sync.WaitGroup
	defer reads.Wait()
	reads.Go(func() { keeper.Run(ctx) })
	settled := s.pool.Settled(ctx)
	look := time.NewTicker(s.o.Every)
	defer look.Stop()
	var resolved time.Time
	generation := s.o.Generation()
	for {
		latest := s.o.Generation() // before the configuration is read
		changed, read := s.follow(ctx, keeper)
		if read && latest > generation && s.relist() {
			generation, changed = latest, true
		}
		if now := time.Now(); changed || now.Sub(resolved) >= s.o.Secrets {
			s.resolve(ctx)
			resolved = now
		}
		s.listAgain(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
		case _, open := <-settled:
			if !open {
				settled = nil // the store is closed, and the host ends
			}
			resolved = time.Time{} // a secret that is new on one host may be here, too, by now
		}
	}
}

// follow loads the published configuration, and reports whether it changed and could be read.
func (s *Supplier) follow(ctx context.Context, keeper *source.Keeper) (changed, read bool) {
	c, err := s.pool.InForce(ctx)
	if err != nil {
		s.complain(ctx, "read the configuration", err)
		return false, false
	}
	s.mu.Lock()
	changed = c != s.config
	s.config = c
	if changed {
		s.forget(c)
	}
	s.mu.Unlock()
	if changed && c != nil {
		keeper.Keep(c)
	}
	return changed, true
}

// relist makes the list of every upstream due again. It returns false if no configuration
// is published yet.
func (s *Supplier) relist() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config == nil {
		return false
	}
	clear(s.synced)
	for _, u := range s.config.Upstreams {
		s.failed[u.Name] = true
	}
	return true
}

// forget drops what belongs to nothing of a configuration. The lock is held.
func (s *Supplier) forget(c *poolconfig.Config) {
	upstreams, refs := map[string]bool{}, map[string]bool{}
	if c != nil {
		for _, u := range c.Upstreams {
			if u.Enabled {
				upstreams[u.Name] = true
				refs[u.SecretRef] = true
			}
		}
	}
	maps.DeleteFunc(s.held, func(ref string, h held) bool {
		return h.upstream != "" && !upstreams[h.upstream] || h.upstream == "" && !refs[ref]
	})
	maps.DeleteFunc(s.wrong, func(name string, _ string) bool { return !upstreams[name] && !refs[name] })
	maps.DeleteFunc(s.full, func(name string, _ string) bool { return !upstreams[name] })
	maps.DeleteFunc(s.listed, func(name string, _ time.Time) bool { return !upstreams[name] })
	for _, m := range []map[string][]string{s.synced, s.rejected} {
		maps.DeleteFunc(m, func(name string, _ []string) bool { return !upstreams[name] })
	}
	clear(s.taken)
	maps.DeleteFunc(s.reread, func(name string, _ time.Time) bool { return !upstreams[name] })
	maps.DeleteFunc(s.recheck, func(name string, _ time.Duration) bool { return !upstreams[name] })
	maps.DeleteFunc(s.failed, func(name string, _ bool) bool { return !upstreams[name] })
}

// complain logs what goes wrong, unless it is that the host stops.
func (s *Supplier) complain(ctx context.Context, what string, err error) {
	if ctx.Err() == nil {
		s.log.Warn("cannot "+what+"; retrying", "error", err)
	}
}

// resolve reads the secrets that the configuration names. One that cannot be read
// stays as it was.
func (s *Supplier) resolve(ctx context.Context) {
	s.mu.Lock()
	c := s.config
	s.mu.Unlock()
	if c == nil {
		return
	}
	found := map[string]held{}
	wrong := map[string]string{}
	for _, u := range c.Upstreams {
		if _, done := found[u.SecretRef]; done || u.SecretRef == "" || !u.Enabled || wrong[u.SecretRef] != "" {
			continue
		}
		if s.o.Key.IsZero() {
			wrong[u.SecretRef] = "secret " + u.SecretRef + " is not used: " + noKey
			continue
		}
		credential, err := s.o.Resolver.Resolve(u.SecretRef)
		if err != nil {
			wrong[u.SecretRef] = err.Error()
			continue
		}
		found[u.SecretRef] = held{credential: credential, digest: s.o.Key.Digest(credential)}
	}
	s.mu.Lock()
	for _, u := range c.Upstreams {
		if ref := u.SecretRef; ref != "" {
			if wrong[ref] != "" && wrong[ref] != s.wrong[ref] {
				s.log.Warn("cannot read secret; keeping the previous value", "problem", wrong[ref])
			}
			if s.wrong[ref] = wrong[ref]; wrong[ref] == "" {
				delete(s.wrong, ref)
			}
		}
	}
	s.mu.Unlock()
	s.settle(ctx, found)
}

// settle agrees on the versions of credentials and takes them over.
func (s *Supplier) settle(ctx context.Context, found map[string]held) bool {
	if len(found) == 0 {
		return true
	}
	s.settling.Lock()
	defer s.settling.Unlock()
	s.mu.Lock()
	before := maps.Clone(s.held)
	s.mu.Unlock()
	stale := map[string]bool{}
	numbers, err := s.pool.Settle(ctx, slices.Sorted(maps.Keys(found)), func(ref string, v secret.Version) secret.Version {
		var last *secret.Digest
		if h, ok := before[ref]; ok {
			last = &h.digest
		}
		next, standing := secret.Decide(v, last, found[ref].digest)
		stale[ref] = standing == secret.Stale
		return next
	})
	if err != nil {
		s.complain(ctx, "synchronize credential versions", err)
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	lists := map[string]int{} // stale ones of an upstream's list
	for ref, h := range found {
		if h.version = numbers[ref]; stale[ref] {
			h.version = 0
			if h.upstream == "" {
				s.wrong[ref] = fmt.Sprintf("secret %s is at version %d on another host; update this host's copy", ref, numbers[ref])
			} else {
				lists[h.upstream]++
			}
		}
		if password := h.credential.Password(); h.upstream == "" && h.digest != before[ref].digest && textfile.Trim(password) != password {
			s.log.Warn("password starts or ends with whitespace, which is sent as part of it", "secret", ref)
		}
		s.held[ref] = h
	}
	for name, n := range lists {
		s.wrong[name] = fmt.Sprintf("upstream %s: another host has newer versions of %d credentials in its list", name, n)
	}
	return true
}

// take has the pool take a list: the credentials first, so that a proxy is never
// without.
func (s *Supplier) take(ctx context.Context, upstream string) {
	s.taking.Lock()
	defer s.taking.Unlock()
	s.mu.Lock()
	c, list := s.config, s.keeper.List(upstream)
	s.mu.Unlock()
	if c == nil || list == nil {
		return
	}
	u, ok := c.Upstream(upstream)
	if !ok || !u.Enabled {
		return
	}
	s.logRejected(upstream, list)
	entries, pending, err := s.chooseLogins(ctx, u, list.Entries)
	var written *taken
	confirmed := err == nil && s.confirm(ctx, c, u, list, entries)
	if err == nil && !confirmed {
		written, err = s.write(ctx, u, &taken{config: c, list: list, entries: entries})
	}
	if err != nil {
		s.complain(ctx, "list the proxies of "+upstream, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	full := s.full[upstream]
	if delete(s.full, upstream); refusal.Is(err, refusal.Exhausted) {
		s.wrong[upstream], s.full[upstream] = err.Error(), err.Error()
	} else if s.wrong[upstream] == full {
		delete(s.wrong, upstream)
	}
	if !confirmed { // a confirmation does not answer a relist that was requested meanwhile
		s.taken[upstream], s.failed[upstream] = written, written == nil
	}
	// Listing renews the proxies, so it must stop once their source has become unreadable.
	if age := time.Since(list.Read); pending && age < u.TTL/3 {
		s.recheck[upstream] = max(s.o.Every, age)
	} else {
		delete(s.recheck, upstream)
	}
	if confirmed || written != nil {
		s.listed[upstream] = time.Now()
	}
	if written != nil {
		maps.DeleteFunc(s.held, func(_ string, h held) bool { // of proxies that the list had too long ago
			return h.upstream == upstream && time.Since(h.seen) > u.TTL+pool.MaxExpiryLag
		})
	}
}

// write lists every entry. It returns t with the result, or nil if the pool has not taken it.
func (s *Supplier) write(ctx context.Context, u *poolconfig.Upstream, t *taken) (_ *taken, err error) {
	s.clearProblem(u.Name)
	if t.ids, err = s.proxyIDs(ctx, u, t.entries); err != nil {
		return nil, err
	}
	listed, found := s.entries(u, t.entries, t.ids)
	if !s.settle(ctx, found) {
		return nil, nil // it has logged the reason
	}
	_, _, err = s.pool.List(ctx, u.Name, listed, 0, nil)
	if err == nil || refusal.Is(err, refusal.Exhausted) { // pruning makes space for the retry
		err = cmp.Or(err, s.prune(ctx, u, listed))
	}
	if err != nil {
		return nil, err
	}
	t.listed = make(map[string]pool.Listed, len(listed))
	for _, l := range listed {
		t.listed[pool.ProxyID(u.Name, l)] = l
	}
	return t, nil
}

// clearProblem forgets the problem of a list's credentials before they are examined again.
func (s *Supplier) clearProblem(upstream string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wrong[upstream] != s.full[upstream] { // that one stays visible during the retry
		delete(s.wrong, upstream)
	}
}

const noKey = "this host has no credential digest key"

func protocolOf(u *poolconfig.Upstream, e proxylist.Entry) controlplanev1.Proxy_Protocol {
	return cmp.Or(e.Protocol, u.Protocol)
}

// entries are the proxies of a list as the pool knows them, and their credentials.
func (s *Supplier) entries(u *poolconfig.Upstream, all []proxylist.Entry, ids []string) (listed []pool.Listed, found map[string]held) {
	found = map[string]held{}
	dropped := 0
	for i, e := range all {
		l := pool.Listed{
			ID: ids[i], Protocol: protocolOf(u, e), Hint: !e.Scheme, Host: e.Host, Port: e.Port, SecretRef: u.SecretRef,
			FromSource: true, Expires: e.Expires, Labels: new(e.Labels()),
		}
		if !e.Credential.IsZero() {
			if s.o.Key.IsZero() {
				dropped++
				continue
			}
			l.SecretRef = pool.InlineRef(u.Name, l.ID)
			found[l.SecretRef] = held{credential: e.Credential, digest: s.o.Key.Digest(e.Credential), upstream: u.Name, seen: time.Now()}
		}
		notes.SetLine(&l, e.Line)
		listed = append(listed, l)
	}
	if dropped > 0 {
		s.mu.Lock()
		s.wrong[u.Name] = fmt.Sprintf("upstream %s: skipped %d listed proxies with credentials: %s", u.Name, dropped, noKey)
		s.mu.Unlock()
	}
	return listed, found
}

// listAgain lists what the pool did not take, and what stands in the configuration,
// before it ends: that is never read again.
func (s *Supplier) listAgain(ctx context.Context) {
	s.mu.Lock()
	c := s.config
	var due []string
	if c != nil {
		for _, u := range c.Upstreams {
			again := u.Source.Type == poolconfig.Static && !s.listed[u.Name].IsZero() && time.Since(s.listed[u.Name]) >= u.TTL/3
			again = again || s.recheck[u.Name] > 0 && time.Since(s.listed[u.Name]) >= s.recheck[u.Name]
			if u.Enabled && (s.failed[u.Name] || again) {
				due = append(due, u.Name)
			}
		}
	}
	s.mu.Unlock()
	for _, name := range due {
		s.take(ctx, name)
	}
}
