package rules_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/fsck/rulekinds"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (e *editor) route(service string, regions ...string) {
	e.Helper()
	must(e, e.store.Update(e.Context(), store.Hard, func(tx store.Tx) error { return e.plane.Ensure(tx, service) }))
	req := &donav1.SetIngressRequest{Service: service, Host: "pay.example.org", AllowedRegions: regions, ClearRegions: len(regions) == 0}
	must(e, e.plane.SetIngress(e.Context(), "admin", req))
}

func (e *editor) unroute(service string) {
	e.Helper()
	must(e, e.plane.SetIngress(e.Context(), "admin", &donav1.SetIngressRequest{Service: service, Host: "pay.example.org", Delete: true}))
}

func (e *editor) routes() (text string) {
	e.Helper()
	must(e, e.store.View(e.Context(), func(tx store.ReadTx) error {
		groups, err := e.plane.AllIngresses(tx)
		text = ""
		for _, group := range groups {
			text += fmt.Sprint(group.Rules[0].Service, group.Rules[0].AllowedRegions)
		}
		return err
	}))
	return text
}

func flagRequest(serverOnly bool) *donav1.SetFlagRequest {
	return &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "pay", Flag: "key"}, Info: &donav1.FlagInfo{ServerOnly: serverOnly}}
}

func (e *editor) flag(serverOnly bool) {
	e.Helper()
	must(e, e.plane.Flags.Set(e.Context(), "admin", flagRequest(serverOnly)))
}

func (e *editor) deleteFlag() {
	e.Helper()
	req := flagRequest(false)
	req.Delete = true
	must(e, e.plane.Flags.Set(e.Context(), "admin", req))
}

func (e *editor) serverOnly() bool {
	e.Helper()
	var state statev1.FlagState
	must(e, e.store.View(e.Context(), func(tx store.ReadTx) error {
		_, err := store.Load(tx, "svc/pay/flag/key", &state)
		return err
	}))
	return state.Info.GetServerOnly()
}

// heldStore is adopted, and not released.
type heldStore struct{ store.Store }

func (heldStore) Info() store.Info {
	return store.Info{First: 1, Adoption: &store.Adoption{Generation: 1, Actor: "admin"}}
}

func TestEveryKindIsRestoredWithAnAuditEntry(t *testing.T) {
	revocation := []byte("\x0a\x1aspiffe://example.org/svc/x")
	e := edit(t, memory(t))
	e.region("fr", "eu")
	e.allow("fr")
	e.share("pay", "orders")
	e.route("pay", "fr")
	hidden := flagRequest(true)
	hidden.Rule.Disabled = true
	must(t, e.plane.Flags.Set(t.Context(), "admin", hidden))
	e.quarantine("v2", true)
	e.plaintext(false)
	must(t, e.plane.SetPolicy(t.Context(), "admin", &donav1.SetServicePolicyRequest{Service: "pay", OpenPaths: []string{"/metrics"}}, nil, nil))
	for _, kind := range rulekinds.All(e.plane, e.log) {
		t.Run(kind.Key, func(t *testing.T) {
			subject, lost := "pay", []*rules.Rule{{Value: revocation}}
			must(t, e.store.View(t.Context(), func(tx store.ReadTx) error {
				if kind.Read == nil || strings.HasPrefix(kind.Key, "identity/") {
					return nil
				}
				if kind.Subjects != nil {
					subjects, err := kind.Subjects(tx)
					must(t, err)
					subject = subjects[0]
				}
				key := strings.TrimPrefix(kind.Key, rules.Second)
				for part := range strings.SplitSeq(subject, "/") {
					key = strings.Replace(key, "*", part, 1)
				}
				record, err := tx.Get(key)
				must(t, err)
				lost, err = kind.Read(record)
				return err
			}))
			recovered := edit(t, memory(t))
			recovered.flag(false)
			must(t, recovered.store.Update(t.Context(), store.Hard, func(tx store.Tx) error { return kind.Restore(tx, "host:a", subject, lost) }))
			entries := 0
			for _, chain := range []string{audit.HostChain, "pay"} {
				reply, err := e.log.Timeline(t.Context(), recovered.store, &donav1.ListAuditEntriesRequest{Service: chain, Actor: "host:a"}, 10)
				must(t, err)
				entries += len(reply.Entries)
			}
			if entries != 1 {
				t.Errorf("the host wrote %d audit entries, want 1", entries)
			}
		})
	}
}

func TestIngressRulesAreKept(t *testing.T) {
	for want, change := range map[string]func(*editor){
		"pay[fr]": func(e *editor) { e.route("pay", "fr") },
		"pay[]":   func(e *editor) { e.route("pay") },
		"":        func(e *editor) { e.unroute("pay") },
		"bank[de]": func(e *editor) {
			e.unroute("pay")
			e.route("bank", "de")
		},
	} {
		dir, backup := t.TempDir(), memory(t)
		edit(t, backup).route("pay", "fr", "us")
		h := start(t, memory(t), dir)
		h.route("pay", "fr", "us")
		change(h.editor)
		for _, recovered := range []store.Store{backup, memory(t)} {
			if got := start(t, recovered, dir).routes(); got != want {
				t.Errorf("the ingress rules are %q, want %q", got, want)
			}
		}
	}
}

func TestRefillingAnAdoptedStoreLoosensNothing(t *testing.T) {
	dir := t.TempDir()
	h := start(t, memory(t), dir)
	h.route("pay", "fr")
	h.flag(true)
	h.review()

	h = start(t, heldStore{memory(t)}, dir)
	err := h.plane.SetIngress(t.Context(), "admin", &donav1.SetIngressRequest{Service: "pay", Host: "pay.example.org", ClearRegions: true})
	if !refusal.Is(err, refusal.Precondition) {
		t.Errorf("an ingress rule without its regions: %v", err)
	}
	if err := h.plane.Flags.Set(rules.FromFiles(t.Context()), "admin", flagRequest(false)); !refusal.Is(err, refusal.Precondition) {
		t.Errorf("a file with a public flag: %v", err)
	}
	must(t, h.plane.Flags.Set(rules.FromFiles(t.Context()), "admin", flagRequest(true)))
	h.route("pay", "de")
	h.unroute("pay")
}

func TestRestoreShowsNoFlagToBrowsers(t *testing.T) {
	for name, c := range map[string]struct {
		inBackup bool
		change   func(*editor)
		want     bool
	}{
		"hidden later": {false, func(e *editor) { e.flag(true) }, true},
		"hidden and deleted": {false, func(e *editor) {
			e.flag(true)
			e.deleteFlag()
		}, true},
		"shown later, perhaps with other values": {true, func(e *editor) { e.flag(false) }, true},
		"hidden for a while": {false, func(e *editor) {
			e.flag(true)
			e.flag(false)
		}, false},
	} {
		dir, backup := t.TempDir(), memory(t)
		edit(t, backup).flag(c.inBackup)
		h := start(t, memory(t), dir)
		h.flag(c.inBackup)
		c.change(h.editor)
		if got := start(t, backup, dir).serverOnly(); got != c.want {
			t.Errorf("%s: server-only is %t", name, got)
		}
	}
}

func TestIncompleteCopyIsReported(t *testing.T) {
	for name, damage := range map[string]func(data []byte, second int) []byte{
		"empty":               func([]byte, int) []byte { return nil },
		"cut within an entry": func(data []byte, second int) []byte { return data[:second+12] },
		"cut between entries": func(data []byte, second int) []byte { return data[:second] },
		"with a zeroed header": func(data []byte, second int) []byte {
			return slices.Replace(data, second, second+8, make([]byte, 8)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, recovered := t.TempDir(), memory(t)
			h := start(t, memory(t), dir)
			h.share("pay", "first")
			h.share("pay", "second")
			preview := func() string {
				warnings, err := rules.Preview(t.Context(), recovered, rulekinds.All(h.plane, nil), rules.OpenCopy(dir, hclog.NewNullLogger()))
				must(t, err)
				return strings.Join(warnings, "\n")
			}
			file := filepath.Join(dir, "rules.cache")
			data, err := os.ReadFile(file)
			must(t, err)
			must(t, os.WriteFile(file, damage(data, 8+int(data[3])), 0o600))
			const want = "copy of the rules is incomplete"
			if got := preview(); !strings.Contains(got, want) {
				t.Errorf("restore reports %q", got)
			}
			for range 2 { // a restart repairs the file
				h = start(t, recovered, dir)
				must(t, h.node.RecordRestore(t.Context()))
				if got, alarms := h.review(), fmt.Sprint(h.alarms.List()); !strings.Contains(got, want) || !strings.Contains(alarms, want) {
					t.Errorf("release reports %q, and the alarms are %s", got, alarms)
				}
			}
			_, err = h.node.Release(t.Context(), "admin", "")
			must(t, err)
			h.review()
			if got := preview(); got != "" {
				t.Errorf("after the release: %q", got)
			}
		})
	}
}

func TestTokenRevokedBeforeTheFirstCopyStaysRevoked(t *testing.T) {
	dir, live, backup := t.TempDir(), memory(t), memory(t)
	log := audit.New("example.org")
	create := func(name string) string {
		reply, err := access.NewTokens(live, log).Create(t.Context(), "admin", &donav1.CreateApiTokenRequest{Name: name, Role: access.Viewer})
		must(t, err)
		return reply.Info.Id
	}
	revoked, valid := create("revoked"), create("valid")
	must(t, live.View(t.Context(), func(from store.ReadTx) error {
		return backup.Update(t.Context(), store.Hard, func(tx store.Tx) error {
			for _, id := range []string{revoked, valid} {
				record, err := from.Get("apitoken/" + id)
				must(t, errors.Join(err, tx.Put("apitoken/"+id, record.Value), tx.IndexPut("apitoken", id, store.MaxScore)))
			}
			return nil
		})
	}))
	must(t, access.NewTokens(live, log).Revoke(t.Context(), "admin", revoked))
	start(t, live, dir).review()
	create("later") // while the host is down

	expect := func(st store.Store, want ...string) {
		t.Helper()
		tokens, err := access.NewTokens(start(t, st, dir).store, log).List(t.Context())
		must(t, err)
		var got []string
		for _, token := range tokens {
			got = append(got, token.Name)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("the tokens are %q, want %q", got, want)
		}
	}
	expect(live, "later", "valid")
	expect(backup, "valid")
}

func TestUpgradeAfterGoingBack(t *testing.T) {
	const kept, replaced = "allowed [] exceptions [] shared [orders blog] eu [fr]", "allowed [] exceptions [] shared [orders] eu []"
	for name, c := range map[string]struct {
		restoredAgo  time.Duration // by the previous release
		thenRestored bool          // by this one
		want         string
	}{
		"the previous release ran on the backup": {0, false, replaced},
		"it ran before the copy was current":     {time.Hour, false, kept},
		"this release restored the backup":       {0, true, kept},
	} {
		t.Run(name, func(t *testing.T) {
			dir, backup := t.TempDir(), memory(t)
			h := start(t, memory(t), dir)
			h.share("pay", "orders", "blog")
			h.region("fr", "eu")
			h.review()
			later()
			must(t, backup.Update(t.Context(), store.Hard, func(tx store.Tx) error {
				return store.Save(tx, "store/restored", &statev1.Restored{SinceMs: time.Now().Add(-c.restoredAgo).UnixMilli()})
			}))
			edit(t, backup).share("pay", "orders")
			later()
			if c.thenRestored {
				must(t, start(t, backup, t.TempDir()).node.RecordRestore(t.Context()))
				later()
			}
			start(t, backup, dir).expect(c.want)
			start(t, memory(t), dir).expect(c.want)
		})
	}
}
