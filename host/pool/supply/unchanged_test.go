package supply_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/host/pool/source"
	"github.com/dodona-project/dodona/host/pool/supply"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	idleDocument = "cluster: {id: c}\nupstreams: [{name: u, protocol: http, ttl: 2h, source: {type: file, path: list, interval: 10s}}]"
	idleTTL      = 2 * time.Hour
	idleLag      = idleTTL / 20
	oneRead      = 11 * time.Second
	twoProxies   = "u:a@192.0.2.1:1\nu:b@192.0.2.1:2\n"
)

// meter counts the proxy records that are written and the credential records that are read.
type meter struct {
	store.Store
	writes, credentials atomic.Int64
}

type meteredTx struct {
	store.Tx
	m *meter
}

type meteredView struct {
	store.ReadTx
	m *meter
}

func (m *meter) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	return m.Store.Update(ctx, d, func(tx store.Tx) error { return fn(meteredTx{tx, m}) })
}

func (m *meter) View(ctx context.Context, fn func(store.ReadTx) error) error {
	return m.Store.View(ctx, func(tx store.ReadTx) error { return fn(meteredView{tx, m}) })
}

func (tx meteredTx) Put(key string, value []byte) error {
	if strings.HasPrefix(key, "pool/proxy/") {
		tx.m.writes.Add(1)
	}
	return tx.Tx.Put(key, value)
}

func (tx meteredView) Get(key string) (store.Record, error) {
	if strings.HasPrefix(key, "pool/credential/") {
		tx.m.credentials.Add(1)
	}
	return tx.ReadTx.Get(key)
}

// idleCluster runs hosts with their usual intervals in virtual time.
type idleCluster struct {
	*cluster
	meter *meter
}

func idleTest(t *testing.T, document string, test func(c idleCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := idleCluster{cluster: newCluster(t)}
		c.meter = &meter{Store: c.store}
		c.publish(document)
		test(c)
	})
}

// withoutConfirmations lists and prunes at every read, like a host of the previous release.
type withoutConfirmations struct {
	supply.Pool
	pruner *pool.Pool
}

func (w withoutConfirmations) Prune(ctx context.Context, upstream string, listed []pool.Listed, grace time.Duration) error {
	return w.pruner.Prune(ctx, upstream, listed, grace)
}

// start runs a host until stop is called, and returns after its first read.
func (c idleCluster) start(list string, confirms bool) (h *host, stop func()) {
	h = &host{dir: c.t.TempDir(), pool: pool.New(pool.Options{Store: c.meter, Audit: c.audit, HostID: "h"})}
	var supplied supply.Pool = h.pool
	if !confirms {
		supplied = withoutConfirmations{h.pool, h.pool}
	}
	h.Supplier = supply.New(supplied, supply.Options{Resolver: secret.NewResolver(h.dir, os.LookupEnv), Key: c.key, Sources: source.Options{Dir: h.dir}})
	h.write(c.t, "list", list)
	ctx, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	loops.Go(func() { _ = h.Run(ctx) })
	loops.Go(func() { _ = h.pool.Run(ctx) })
	stop = func() {
		cancel()
		loops.Wait()
	}
	c.t.Cleanup(stop)
	time.Sleep(time.Second)
	return h, stop
}

// writesDuring returns how many proxy records are written while time passes.
func (c idleCluster) writesDuring(d time.Duration) int64 {
	before := c.meter.writes.Load()
	time.Sleep(d)
	return c.meter.writes.Load() - before
}

func (c idleCluster) status(port uint32) *controlplanev1.ProxyStatus {
	c.t.Helper()
	page, err := c.first.ListProxies(c.t.Context(), &controlplanev1.ListProxiesRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, s := range page.Proxies {
		if s.Proxy.Port == port {
			return s
		}
	}
	return nil
}

func (c idleCluster) expectState(port uint32, want controlplanev1.ProxyStatus_State) {
	c.t.Helper()
	if got := c.status(port).GetState(); got != want {
		c.t.Fatalf("proxy %d is %v, want %v", port, got, want)
	}
}

func (c idleCluster) expectExpiry(port uint32, want time.Time) {
	c.t.Helper()
	p := c.status(port).GetProxy()
	want = want.Truncate(time.Millisecond)
	if got := p.GetExpiresAt().AsTime(); !got.Equal(want) || !p.GetUsableUntil().AsTime().Equal(want.Add(-10*time.Second)) {
		c.t.Errorf("proxy %d is usable until %v and expires at %v, want it to expire at %v", port, p.GetUsableUntil().AsTime(), got, want)
	}
}

func (c idleCluster) find(port uint32, state controlplanev1.ProxyStatus_State) {
	c.t.Helper()
	id := c.status(port).Proxy.ProxyId
	if err := c.store.Update(c.t.Context(), store.Soft, func(tx store.Tx) error {
		return c.first.Find(tx, id, ownership.Finding{State: state, AtMs: tx.Now().UnixMilli()})
	}); err != nil {
		c.t.Fatal(err)
	}
}

func lastRead(h *host) time.Time { return h.Statuses()["u"].ReadAt.AsTime() }

func TestUnchangedListIsWrittenRarely(t *testing.T) {
	for name, line := range map[string]string{
		"logins": "u:p@192.0.2.1:%d\n",
		"plain":  "192.0.2.1:%d\n",
		"notes":  "192.0.2.1:%d:US:elite\n",
		"expiry": `{"host": "192.0.2.1", "port": %d, "expires": "2000-01-01T01:00:00Z"}` + "\n",
	} {
		t.Run(name, func(t *testing.T) {
			idleTest(t, idleDocument, func(c idleCluster) {
				const proxies = 501 // more than one transaction
				var list strings.Builder
				for port := range proxies {
					fmt.Fprintf(&list, line, port+1)
				}
				c.start(list.String(), true)
				c.start(list.String(), true)
				time.Sleep(2 * oneRead)
				reads := c.meter.credentials.Load()
				if n := c.writesDuring(idleLag - time.Minute); n != 0 || c.meter.credentials.Load() != reads {
					c.t.Errorf("two hosts wrote %d proxies and read %d credentials", n, c.meter.credentials.Load()-reads)
				}
				if n := c.writesDuring(2 * time.Minute); n != proxies {
					c.t.Errorf("the renewal wrote %d proxies, want %d", n, proxies)
				}
			})
		})
	}
}

func TestEditAfterIdleTimeTakesOneRead(t *testing.T) {
	idleTest(t, idleDocument, func(c idleCluster) {
		a, _ := c.start(twoProxies, true)
		b, _ := c.start(twoProxies, true)
		time.Sleep(time.Minute)
		a.write(c.t, "list", strings.Replace(twoProxies, "u:a", "u:x", 1))
		time.Sleep(oneRead)
		if got := c.passwords(a); got != "1=u:x@2 2=u:b@1" {
			c.t.Errorf("after a new password: %s", got)
		}
		time.Sleep(3 * oneRead)
		if got := b.Problems(); len(got) != 1 {
			c.t.Errorf("the outdated host reports %q", got)
		}
		a.write(c.t, "list", twoProxies)
		time.Sleep(2 * oneRead)
		if problems, got := b.Problems(), c.passwords(b); got != "1=u:a@3 2=u:b@1" || len(problems) != 0 {
			c.t.Errorf("after the old password is back, the other host has %s and reports %q", got, problems)
		}
	})
}

func TestExpiryFollowsTheLastGoodRead(t *testing.T) {
	for name, end := range map[string]func(c idleCluster, h *host, stop func()){
		"the file is deleted":  func(_ idleCluster, h *host, _ func()) { _ = os.Remove(filepath.Join(h.dir, "list")) },
		"the proxy is dropped": func(c idleCluster, h *host, _ func()) { h.write(c.t, "list", "u:b@192.0.2.1:2\n") },
		"the upstream is disabled": func(c idleCluster, _ *host, _ func()) {
			c.publish(strings.Replace(accumulating, "ttl", "enabled: false, ttl", 1))
		},
		"the host restarts much later, and cannot read the list": func(c idleCluster, _ *host, stop func()) {
			stop()
			time.Sleep(idleTTL - 2*time.Minute) // beyond the stored expiry
			c.start("", true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			idleTest(t, accumulating, func(c idleCluster) {
				h, stop := c.start(twoProxies, true)
				time.Sleep(4 * time.Minute)
				for time.Since(lastRead(h)) > time.Second {
					time.Sleep(time.Second)
				}
				expires := lastRead(h).Add(idleTTL)
				end(c, h, stop)
				time.Sleep(time.Until(expires) - 11*time.Second)
				c.expectExpiry(1, expires)
				c.expectState(1, ownership.New)
				time.Sleep(3 * time.Second)
				c.expectState(1, ownership.Expired)
			})
		})
	}
}

var accumulating = strings.Replace(idleDocument, "interval", "mode: accumulate, interval", 1)

func TestRenewalKeepsTheListsOwnExpiry(t *testing.T) {
	idleTest(t, idleDocument, func(c idleCluster) {
		soon, later := time.Now().Add(time.Hour), time.Now().Add(idleTTL+2*time.Minute)
		const line = `{"host": "192.0.2.1", "port": %d, "expires": %d}` + "\n"
		h, _ := c.start(fmt.Sprintf(line+line, 1, soon.Unix(), 2, later.Unix()), true)
		time.Sleep(4 * time.Minute)
		h.write(c.t, "list", "")
		time.Sleep(idleLag)
		c.expectExpiry(1, soon)
		c.expectExpiry(2, later)
	})
}

func TestStoredExpiryOutlastsAnOutage(t *testing.T) {
	const grace = idleTTL - 4*time.Minute
	document := strings.Replace(idleDocument, "ttl", "shared: true, ttl", 1) + "\nallocation: {outageGrace: " + grace.String() + "}"
	idleTest(t, document, func(c idleCluster) {
		c.start(twoProxies, true)
		for range 2 * idleLag / time.Second {
			time.Sleep(time.Second)
			if left := time.Until(c.status(1).Proxy.UsableUntil.AsTime()); left < time.Minute+grace {
				c.t.Fatalf("a gateway could use the proxy for only %v", left)
			}
		}
	})
}

func TestUnchangedListRestoresItsProxies(t *testing.T) {
	idleTest(t, idleDocument, func(c idleCluster) {
		c.start(twoProxies+"192.0.2.1:3\n", true)
		time.Sleep(time.Minute)
		remove := &controlplanev1.UpdateProxyRequest{ProxyId: c.status(1).Proxy.ProxyId, Action: controlplanev1.UpdateProxyRequest_ACTION_REMOVE}
		if _, err := c.first.UpdateProxy(c.t.Context(), "ada", remove); err != nil {
			c.t.Fatal(err)
		}
		if n := c.writesDuring(oneRead); n != 1 {
			c.t.Errorf("restoring one proxy wrote %d", n)
		}
		c.expectState(1, ownership.New)

		c.find(2, ownership.Unhealthy)
		c.find(3, ownership.Available)
		extracted, err := c.first.Extract(c.t.Context(), "ada", &controlplanev1.ExtractRequest{IdempotencyKey: "k", Upstream: "u", Count: 1})
		if err != nil {
			c.t.Fatal(err, extracted)
		}
		expires := c.status(3).Proxy.ExpiresAt.AsTime()
		time.Sleep(30*time.Minute + 2*oneRead) // the unhealthy one is evicted
		c.expectState(2, ownership.New)
		time.Sleep(time.Until(expires) - time.Second)
		c.expectState(3, ownership.Extracted)
		c.expectExpiry(3, expires)
		time.Sleep(2*time.Second + oneRead)
		c.expectState(3, ownership.New)
	})
}

func TestUnhealthyProxyIsDetectedAgain(t *testing.T) {
	idleTest(t, idleDocument, func(c idleCluster) {
		h, _ := c.start("http://192.0.2.1:1\n", true)
		c.find(1, ownership.Available)
		h.write(c.t, "list", "192.0.2.1:1\n")
		time.Sleep(time.Minute)
		before := c.status(1).Proxy.ProtocolHint
		c.find(1, ownership.Unhealthy)
		time.Sleep(oneRead)
		if after := c.status(1).Proxy.ProtocolHint; before || !after {
			c.t.Errorf("its protocol is a hint: %v before it failed, %v after", before, after)
		}
	})
}

func TestHostsWithDifferentLists(t *testing.T) {
	for _, confirms := range []bool{true, false} {
		t.Run(fmt.Sprint("the outdated host confirms: ", confirms), func(t *testing.T) {
			idleTest(t, idleDocument, func(c idleCluster) {
				c.start(twoProxies, confirms)
				_, stop := c.start(twoProxies+"192.0.2.1:3\n", true)
				for range 2 * idleLag / time.Second {
					time.Sleep(time.Second)
					c.expectState(3, ownership.New)
				}
				stop()
				time.Sleep(80*time.Second + oneRead) // two intervals and a minute
				c.expectState(3, ownership.Expired)
			})
		})
	}
}

func TestEverythingIsListedAfterARestartOrALoss(t *testing.T) {
	idleTest(t, idleDocument, func(c idleCluster) {
		_, stop := c.start(twoProxies, true)
		time.Sleep(time.Minute)
		stop()
		started := time.Now()
		h, _ := c.start(twoProxies, true)
		c.expectExpiry(1, started.Add(idleTTL))
		time.Sleep(time.Minute)
		for _, p := range c.proxies() { // the store loses them, and does not report it
			if err := c.store.Update(c.t.Context(), store.Hard, func(tx store.Tx) error { return tx.Delete("pool/proxy/" + p.ProxyId) }); err != nil {
				c.t.Fatal(err)
			}
		}
		time.Sleep(oneRead)
		if got := c.passwords(h); got != "1=u:a@1 2=u:b@1" {
			c.t.Errorf("after the loss: %q", got)
		}
	})
}
