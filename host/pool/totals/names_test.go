package totals

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

func (f *fixture) storedBytes() (all string) {
	f.must(f.store.View(f.t.Context(), func(tx store.ReadTx) error {
		records, err := tx.GetMany(allKeys()...)
		for _, r := range records {
			all += string(r.Value)
		}
		return err
	}))
	return all
}

func TestHiddenNames(t *testing.T) {
	f := newFixture(t)
	sendNames := func() {
		reported, brief := banned("a2", "secret-a.example"), banned("a1", "secret-b.example")
		reported.ClientBan, reported.Client, brief.EjectedMs = true, "secret-client", 1000
		f.send(served("b1", "secret-a.example", "secret-client"), served("b1", "secret-b.example", "bob"), served("", "", ""))
		f.send(banned("a1", "secret-a.example"), brief, reported)
	}
	sendNames()
	f.advance(61 * time.Minute) // the next write moves that minute to its hour
	sendNames()
	before := f.report(lastDay)
	f.expectStored("secret", true)

	f.HideNames = true
	f.must(f.Expire(t.Context(), nil))
	f.expectStored("secret", false)
	after := f.report(lastDay)
	if !proto.Equal(before.Total, after.Total) || len(after.Sites) != 2 || named(after.Sites, hidden).GetCounts().GetRequests() != 4 {
		t.Errorf("the totals were %v, and are %v with the sites %v", before.Total, after.Total, after.Sites)
	}

	sendNames()
	f.expectStored("secret", false)
	f.advance(time.Minute)
	after = f.report(lastDay)
	if c := named(after.Clients, hidden).GetCounts(); c.GetRequests() != 6 || c.GetBans() != 9 || named(after.Clients, none) == nil {
		t.Errorf("the clients are %v", after.Clients)
	}
	if n := named(after.Sites, hidden).GetBannedProxies(); n != 2 {
		t.Errorf("%d proxies are banned, want 2: a short ban must not end a long one", n)
	}
	if _, counted := f.metrics.clients[hidden]; !counted {
		t.Errorf("the metrics have the clients %v", f.metrics.clients)
	}
	if _, err := f.Report(t.Context(), &request{Site: "secret-a.example"}); !refusal.Is(err, refusal.Invalid) {
		t.Errorf("selecting a site: %v", err)
	}
}

func (f *fixture) expectStored(text string, want bool) {
	f.t.Helper()
	if got := strings.Contains(f.storedBytes(), text); got != want {
		f.t.Errorf("%q is stored: %v, want %v", text, got, want)
	}
}
