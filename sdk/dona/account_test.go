package dona_test

import (
	"errors"
	"slices"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

var insideEurope = &donav1.Boundaries{Caller: "europe", ByRegion: map[string]string{"eu": "europe", "us": "america"}}

func lastBatch(n *donatest.Network) *donav1.StatsBatch {
	all := n.Batches()
	return all[len(all)-1]
}

func TestOpenCallsNameTheirEndpointAndEndWithTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := donatest.Canary(1)
		n := donatest.NewNetwork(t, s, dona.WithCaller("web", "eu"))
		client := scriptedClient(t, n, dona.TransportConfig{}, "canary-0:80")
		began := time.Now()
		ended := make(chan error, 3)
		for _, path := range []string{"hang", "events/data/hang", "upgrade"} {
			go func() { ended <- fetchAll(t.Context(), client, "GET", path, nil) }()
		}
		time.Sleep(5 * time.Second)
		s.Boundaries = &donav1.Boundaries{Exempt: true}
		n.Publish(s)
		time.Sleep(time.Minute)

		version := n.Client.Service("checkout").Status().Version
		var open uint32
		for _, o := range lastBatch(n).Open {
			open += o.Count
			located := o.EndpointId == "canary-0" && o.ConfigVersion == version && o.CallerService == "web"
			if !located || o.OpenedUnixMs != began.UnixMilli() {
				t.Errorf("open calls: %v", o)
			}
		}
		if a := lastBatch(n).Account; open != 3 || !slices.Equal(a.ExemptServices, []string{"checkout"}) {
			t.Errorf("%d calls are open, and the account is %v", open, a)
		}

		if err := n.Client.Close(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if a := lastBatch(n).Account; len(ended) != 3 || a.Calls != 3 || a.State != donav1.CallAccount_STATE_SHUT_DOWN {
			t.Errorf("%d calls have ended, and the account is %v", len(ended), a)
		}
	})
}

func TestCloseCountsUnfinishedPicks(t *testing.T) {
	for name, c := range map[string]struct {
		boundaries *donav1.Boundaries
		state      donav1.CallAccount_State
		afterwards error
	}{
		"no boundary": {nil, donav1.CallAccount_STATE_SHUT_DOWN, nil},
		"confined":    {insideEurope, donav1.CallAccount_STATE_SHUT_DOWN, dona.ErrClosed},
		"exempt":      {&donav1.Boundaries{Exempt: true}, donav1.CallAccount_STATE_UNSPECIFIED, dona.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := donatest.Canary(1)
				s.Boundaries = c.boundaries
				n := donatest.NewNetwork(t, s)
				service := n.Client.Service("checkout")
				if _, err := service.Pick(t.Context(), dona.Request{}); err != nil {
					t.Fatal(err)
				}
				s.Endpoints[1].Id = "replacement" // the pick's endpoint leaves the snapshot
				n.Publish(s)
				time.Sleep(2 * time.Second)
				if err := n.Client.Close(); err != nil {
					t.Fatal(err)
				}
				var endpoints []string
				for _, b := range n.Batches() {
					for _, call := range b.Calls {
						endpoints = append(endpoints, call.EndpointId)
					}
				}
				if a := lastBatch(n).Account; a.Calls != 1 || a.State != c.state || !slices.Equal(endpoints, []string{"canary-0"}) {
					t.Errorf("calls to %v, and the account is %v", endpoints, a)
				}
				if _, err := service.Pick(t.Context(), dona.Request{}); !errors.Is(err, c.afterwards) {
					t.Errorf("a pick after Close: %v, want %v", err, c.afterwards)
				}
			})
		})
	}
}

func TestCallWithoutAnOutcomeIsInTheAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := donatest.Canary(1)
		s.Boundaries = insideEurope
		n := donatest.NewNetwork(t, s)
		client := scriptedClient(t, n, dona.TransportConfig{}, "canary-0:80")
		if err := fetchAll(t.Context(), client, "POST", "hang", iotest.ErrReader(errors.New("broken upload"))); err == nil {
			t.Fatal("the upload has worked")
		}
		time.Sleep(10 * time.Second)
		var calls []*donav1.CallOutcome
		for _, b := range n.Batches() {
			calls = append(calls, b.Calls...)
		}
		if len(calls) != 1 || !calls[0].Sample.GetUncounted() || lastBatch(n).Account.Calls != 1 {
			t.Errorf("calls %v, and the account is %v", calls, lastBatch(n).Account)
		}
	})
}

func TestOnlyAnOwnAddressIdentifiesTheListener(t *testing.T) {
	listenerOf := func(address string) (id string) {
		synctest.Test(t, func(t *testing.T) {
			n := donatest.NewNetwork(t, donatest.Canary(1))
			if _, err := n.Client.Register(t.Context(), dona.OwnEndpoint{Service: "web", ID: "own", Address: address, Variant: "v1"}); err != nil {
				t.Fatal(err)
			}
			_ = n.Client.Close() // the fake host accepts no registration
			id = lastBatch(n).Account.ListenerId
		})
		return id
	}
	first := listenerOf("127.0.0.1:8080")
	if first == "" || first != listenerOf("127.0.0.1:8080") || first == listenerOf("127.0.0.1:8081") {
		t.Errorf("listener ID %q does not identify the address", first)
	}
	if id := listenerOf("203.0.113.77:8080"); id != "" {
		t.Errorf("another machine's address has the listener ID %q", id)
	}
}
