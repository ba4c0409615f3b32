package dona_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// hostWithBoundary has eu-west in the boundary eu, and one endpoint of pay in us-east.
func hostWithBoundary(t *testing.T) *donatest.Host {
	h := donatest.Start(t)
	conn, err := grpc.NewClient(h.Address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, req := range []*donav1.SetRegionRequest{
		{Name: "eu-west", Boundary: new("eu"), Networks: []string{"127.1.0.0/16"}},
		{Name: "us-east", Networks: []string{"127.3.0.0/16"}},
	} {
		if _, err := donav1.NewRegionsClient(conn).SetRegion(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	donatest.Register(t, h.Dial(t), dona.OwnEndpoint{Service: "pay", ID: "east", Address: "127.3.0.1:80", Variant: "v1", Region: "us-east"})
	return h
}

func TestDenialNamesTheBoundary(t *testing.T) {
	pay := hostWithBoundary(t).Dial(t, dona.WithCaller("orders", "eu-west")).Service("pay")
	var denied *dona.DeniedError
	donatest.Until(t, "the call is denied", func() bool {
		_, err := pay.Pick(t.Context(), dona.Request{})
		return errors.As(err, &denied)
	})
	if denied.Boundary != "eu" || !strings.HasSuffix(denied.Error(), "the caller is inside boundary eu") {
		t.Errorf("%v in %q", denied, denied.Boundary)
	}
}

func TestCacheOfAnotherBoundaryIsIgnored(t *testing.T) {
	h, dir := hostWithBoundary(t), t.TempDir()
	start := func(region string) *dona.Client {
		c, err := dona.Dial(t.Context(), h.Address, dona.WithCacheDir(dir), dona.WithCaller("orders", region))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	pick := func(c *dona.Client) error {
		p, err := c.Service("pay").Pick(t.Context(), dona.Request{})
		p.Cancel()
		return err
	}
	first := start("us-east")
	donatest.Until(t, "the endpoint is known", func() bool { return pick(first) == nil })
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	h.Stop()
	same, moved := start("us-east"), start("eu-west")
	donatest.Until(t, "the cache is used in the same region", func() bool { return pick(same) == nil })
	donatest.Until(t, "the cache is rejected inside the boundary", func() bool {
		err := pick(moved)
		if !errors.Is(err, dona.ErrNoData) {
			t.Fatalf("inside the boundary: %v", err)
		}
		return strings.Contains(err.Error(), "saved outside boundary eu")
	})
}

func TestOwnerLearnsWhyAnEndpointIsExcluded(t *testing.T) {
	h := hostWithBoundary(t)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	c := h.Dial(t, dona.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	donatest.Register(t, c, dona.OwnEndpoint{Service: "pay", ID: "copied", Address: "127.3.0.2:80", Variant: "v1", Region: "eu-west"})
	text, err := os.ReadFile(log.Name())
	if !strings.Contains(string(text), "endpoint copied gets no traffic: it declares region eu-west, but its address 127.3.0.2:80 is in the networks of us-east") {
		t.Errorf("log: %s %v", text, err)
	}
}

func TestStreamsOutsideANewBoundaryAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := donatest.Canary(1) // the canary runs in eu
		n := donatest.NewNetwork(t, s)
		client := scriptedClient(t, n, dona.TransportConfig{}, "canary-0:80")
		ended := make(chan error, 3)
		for _, path := range []string{"hang", "events/data/hang", "upgrade"} {
			go func() { ended <- fetchAll(t.Context(), client, "GET", path, nil) }()
		}
		time.Sleep(5 * time.Second)
		s.Boundaries = &donav1.Boundaries{Caller: "europe", ByRegion: map[string]string{"eu": "europe", "us": "america"}}
		n.Publish(s)
		time.Sleep(time.Minute)
		if len(ended) != 0 {
			t.Fatalf("a call inside the boundary ended with %v", <-ended)
		}
		s.Boundaries = &donav1.Boundaries{Caller: "america", ByRegion: s.Boundaries.ByRegion}
		n.Publish(s)
		time.Sleep(time.Second)
		if len(ended) != 2 {
			t.Fatalf("%d calls ended, want the two streams", len(ended))
		}
		for range 2 {
			if err := <-ended; !errors.Is(err, dona.ErrVariantWithdrawn) || !strings.Contains(err.Error(), "boundary") {
				t.Errorf("stream ended with %v", err)
			}
		}
	})
}
