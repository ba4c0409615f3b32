package pool_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A worker may ignore the grace period, so it must not change the checksum.
func TestOutageGraceIsSentOutsideTheChecksum(t *testing.T) {
	const pool = `
cluster: {id: c1}
upstreams:
  - {name: dc, protocol: http, source: {type: static, proxies: []}}
  - {name: vendor, protocol: http, shared: true, source: {type: static, proxies: []}}
routings:
  - {name: all, upstreams: [{name: dc}, {name: vendor}]}
`
	w := newWorld(t)
	w.publish(pool)
	x := w.join("w1")
	x.stream.cancel()
	x.stream = x.open(w.p, &controlplanev1.WatchSnapshotsRequest{WorkerId: "w1", SessionId: x.session, AcceptDelta: true})
	next := func() *controlplanev1.SnapshotUpdate {
		t.Helper()
		select {
		case u := <-x.stream.updates:
			return u
		case <-time.After(patience):
			t.Fatal("no update")
			return nil
		}
	}
	first := next().GetFull()
	if first.OutageGrace != nil {
		t.Errorf("by default, the grace period is %v", first.OutageGrace)
	}
	w.publish(pool + "allocation: {outageGrace: 1h}\n")
	d := next().GetDelta()
	if g := d.OutageGrace; g.GetDuration().AsDuration() != time.Hour || !slices.Equal(g.GetSharedUpstreams(), []string{"vendor"}) || !bytes.Equal(d.Checksum, first.Checksum) {
		t.Errorf("got %v after the checksum %x", d, first.Checksum)
	}
	w.publish(strings.Replace(pool, "shared: true", "shared: false", 1) + "allocation: {outageGrace: 1h}\n")
	if g := next().GetDelta().OutageGrace; len(g.GetSharedUpstreams()) > 0 {
		t.Errorf("an upstream that is no longer shared is in %v", g)
	}
}
