package rules_test

import (
	"testing"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (e *editor) plaintext(allowed bool) {
	e.Helper()
	must(e, e.plane.SetPolicy(e.Context(), "admin", &donav1.SetServicePolicyRequest{Service: "pay", Plaintext: &allowed}, nil, nil))
}

// register writes as a host's sessions do: best-effort, and without waiting for the copy.
func (e *editor) register(id string, tcp bool) {
	e.Helper()
	beat := &donav1.EndpointHeartbeat{Service: "pay", EndpointId: id, Address: id + ".test:80", Variant: "v1", Tcp: tcp}
	must(e, e.store.Update(e.Context(), store.Soft, func(tx store.Tx) error {
		return e.plane.Registered(tx, &statev1.Lease{Scope: "pay", Id: id}, nil, beat)
	}))
}

func (e *editor) snapshot() (config *donav1.ConfigSnapshot) {
	e.Helper()
	must(e, e.store.View(e.Context(), func(tx store.ReadTx) error {
		built, err := e.plane.Build(tx, "pay", nil)
		if err == nil {
			config = built.Config
		}
		return err
	}))
	return config
}

func TestRecoveredStoreDoesNotReopenPlaintext(t *testing.T) {
	dir, backup := t.TempDir(), memory(t)
	edit(t, backup).register("plain", false)
	start(t, memory(t), dir).plaintext(false)

	if c := start(t, backup, dir).snapshot(); !c.Connection.GetMtlsRequired() || len(c.Endpoints) > 0 {
		t.Errorf("callers get %v", c)
	}
}

func TestRecoveredStoreKeepsThePrimary(t *testing.T) {
	dir, live := t.TempDir(), memory(t)
	h := start(t, live, dir)
	edit(t, live).register("first", true)
	edit(t, live).register("second", true)
	h.review()
	// The other endpoint registers with the empty store before the host has compared its copy.
	expect := func(primary, other string) {
		t.Helper()
		empty := memory(t)
		edit(t, empty).register(other, true)
		edit(t, empty).register(primary, true)
		if c := start(t, empty, dir).snapshot(); len(c.Endpoints) != 1 || c.Endpoints[0].Id != primary {
			t.Errorf("callers get %v, want only %s", c, primary)
		}
	}
	expect("first", "second")
	must(t, h.plane.SetPolicy(t.Context(), "admin", &donav1.SetServicePolicyRequest{Service: "pay", Primary: "second"}, nil, nil))
	expect("second", "first")
}
