package service

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// While a service moves to mTLS, its mTLS ports refuse the callers that cannot use it. Those get a view
// without these endpoints, beside the snapshot and beside the view of each boundary. If nothing could
// serve in it, there is no such view, and a port's refusal tells the caller what it lacks.

// plaintextSuffix turns the name of a view, or "" for the snapshot itself, into that of its plaintext view.
const plaintextSuffix = "/plaintext"

// addPlaintextView derives that view of a snapshot that is not finished yet.
func (p *Plane) addPlaintextView(tx store.ReadTx, s *Snapshot) error {
	if s.isPlaintext || !connections.ClosesPorts(s.connections) || s.connections.Tcp != nil {
		return nil
	}
	hasMTLS := func(e *item[*donav1.Endpoint]) bool { return e.message.Mtls }
	view := s.withEndpoints(slices.DeleteFunc(slices.Clone(s.endpoints), hasMTLS))
	view.isPlaintext = true
	if err := p.finish(tx, view); err != nil {
		return err
	}
	if canServe(cmp.Or(view.watched, view).Config) {
		s.plaintext = view
	}
	return nil
}

// canServe reports whether a caller would find an endpoint in a finished snapshot.
func canServe(c *donav1.ConfigSnapshot) bool {
	serving := servingVariants(c)
	hasTraffic := func(w *donav1.VariantWeight) bool { return w.Weight+w.BasisPoints > 0 && serving[w.Variant] }
	if len(c.LastResort.GetEndpoints()) > 0 || slices.ContainsFunc(c.Weights, hasTraffic) {
		return true
	}
	return len(c.Weights) == 0 && len(serving) > 0
}

// publishPlaintextViews adds the plaintext views of a snapshot and of its boundaries.
func publishPlaintextViews(b *snapshot.Built, s *Snapshot) {
	add := func(name string, base *Snapshot) {
		if base.plaintext == nil {
			return
		}
		if b.Views == nil {
			b.Views = map[string]*snapshot.Built{}
		}
		b.Views[name+plaintextSuffix] = base.plaintext.built()
	}
	add("", s)
	for boundary, view := range s.views {
		add(boundary, view)
	}
}

// PlaintextView returns the [snapshot.Watcher.View] that selects as view does, for a caller without mTLS.
func PlaintextView(view func(*snapshot.Built) string) func(*snapshot.Built) string {
	return func(b *snapshot.Built) string {
		name := view(b)
		if b.Views[name] == nil { // such a name selects the snapshot itself
			name = ""
		}
		if b.Views[name+plaintextSuffix] == nil {
			return name
		}
		return name + plaintextSuffix
	}
}
