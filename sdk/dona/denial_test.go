package dona_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// rejectWatches ends the open watches. Later ones get err, unless it is nil.
func (h *fakeHost) rejectWatches(err error) {
	h.mu.Lock()
	h.watchErr = err
	h.mu.Unlock()
	h.cutStreams()
}

func pickError(t *testing.T, s *dona.Service) error {
	pick, err := s.Pick(t.Context(), dona.Request{})
	pick.Cancel()
	return err
}

func isDenied(err error) bool { return errors.As(err, new(*dona.DeniedError)) }

// startOffline returns the error of the first pick of a client whose host is down.
func startOffline(t *testing.T, opts ...dona.Option) error {
	h := startHost(t)
	h.stop()
	c := dial(t, h.address, opts...)
	defer c.Close()
	s := c.Service("checkout")
	donatest.Until(t, "the connection fails", func() bool { return s.Status().Problem != nil })
	return pickError(t, s)
}

func TestDenialDropsRoutesUntilAccessReturns(t *testing.T) {
	for name, denial := range map[string]error{"not shared": notShared, "revoked": revoked} {
		t.Run(name, func(t *testing.T) {
			h, dir := startHost(t), t.TempDir()
			snapshot := checkout(7)
			snapshot.LastResort = &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}}
			h.publish(snapshot)
			front := []dona.Option{dona.WithCacheDir(dir), dona.WithCaller("front", "")}
			s := dial(t, h.address, front...).Service("checkout")
			isCached := func() bool { _, err := os.Stat(filepath.Join(dir, "checkout")); return err == nil }
			donatest.Until(t, "the cache", isCached)

			h.rejectWatches(denial)
			donatest.Until(t, "the denial", func() bool { return isDenied(pickError(t, s)) && !isCached() })
			if err := pickError(t, s); err.Error() != "no access to service checkout: "+name {
				t.Errorf("the error is %q", err)
			}
			if _, err := s.Failover(t.Context(), dona.Request{}, dona.Decision{Variant: "v1"}); !isDenied(err) {
				t.Errorf("failover: %v", err)
			}
			if _, err := s.Flag(t.Context(), "use-v2", dona.Request{}); err != nil {
				t.Errorf("a flag: %v", err)
			}
			watches := look(h, func() int { return len(h.watches) })
			h.rejectWatches(status.Error(codes.Unavailable, "an outage"))
			donatest.Until(t, "more attempts", func() bool { return look(h, func() int { return len(h.watches) }) > watches+1 })
			if err := pickError(t, s); !isDenied(err) {
				t.Errorf("during a later outage: %v", err)
			}
			if err := startOffline(t, front...); !isDenied(err) {
				t.Errorf("after a restart: %v", err)
			}

			h.rejectWatches(nil)
			donatest.Until(t, "access, also after a restart", func() bool { return pickError(t, s) == nil && startOffline(t, front...) == nil })
		})
	}
}

func TestOtherRejectionsAreOutages(t *testing.T) {
	for _, rejection := range []error{
		status.Error(codes.PermissionDenied, "unexpected HTTP status code received from server: 403 (Forbidden)"),
		status.Error(codes.Unauthenticated, "unexpected HTTP status code received from server: 401 (Unauthorized)"),
		reasontest.Error(codes.Unauthenticated, protocol.StaleCertificate, "the client certificate has expired"),
	} {
		h, cache := startHost(t), dona.WithCacheDir(t.TempDir())
		h.publish(&donav1.ConfigSnapshot{Service: "checkout", Version: 7, LastResort: &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}}})
		c := dial(t, h.address, cache)
		s := c.Service("checkout")
		ready(t, s)
		h.rejectWatches(rejection)
		donatest.Until(t, "the rejection", func() bool { return status.Code(s.Status().Problem) == status.Code(rejection) })
		systest.Must(t, c.Close())
		if err := errors.Join(pickError(t, s), startOffline(t, cache)); err != nil {
			t.Errorf("after %v: %v", rejection, err)
		}
	}
}

func TestDeniedCallerIgnoresAnotherCallersSnapshot(t *testing.T) {
	h, cache := startHost(t), dona.WithCacheDir(t.TempDir())
	h.publish(checkout(7))
	front, billing := dona.WithCaller("front", ""), dona.WithCaller("billing", "")
	h.rejectWatches(notShared)
	denied := dial(t, h.address, cache, front)
	donatest.Until(t, "the denial", func() bool { return isDenied(pickError(t, denied.Service("checkout"))) })
	systest.Must(t, denied.Close())
	h.rejectWatches(nil)
	admitted := dial(t, h.address, cache, billing)
	ready(t, admitted.Service("checkout"))
	systest.Must(t, admitted.Close())
	if err := startOffline(t, cache, front); !isDenied(err) {
		t.Errorf("the denied caller: %v", err)
	}
	systest.Must(t, startOffline(t, cache, billing))
}

func TestDeletedSnapshotIsSavedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		donatest.NewNetwork(t, donatest.Canary(1), dona.WithCacheDir(dir))
		synctest.Wait()
		systest.Must(t, os.Remove(filepath.Join(dir, "checkout")))
		time.Sleep(11 * time.Second)
		_, err := os.Stat(filepath.Join(dir, "checkout"))
		systest.Must(t, err)
	})
}

func TestDenialClosesStreams(t *testing.T) {
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer endpoint.Close()
	h := startHost(t)
	h.publish(&donav1.ConfigSnapshot{Service: "checkout", Version: 1,
		Endpoints: []*donav1.Endpoint{{Id: "a", Address: endpoint.Listener.Addr().String(), Variant: "v1", LbWeight: 1}}})
	web := &http.Client{Transport: dial(t, h.address).Transport(dona.TransportConfig{}), Timeout: systest.Patience}
	resp, err := web.Get("http://checkout/")
	systest.Must(t, err)
	defer resp.Body.Close()
	h.rejectWatches(notShared)
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, dona.ErrVariantWithdrawn) {
		t.Errorf("the stream ended with %v", err)
	}
}

func TestCacheOfAnotherPlaceIsIgnored(t *testing.T) {
	h, cache := startHost(t), dona.WithCacheDir(t.TempDir())
	snapshot := checkout(7)
	snapshot.Boundaries = &donav1.Boundaries{ByRegion: map[string]string{"eu-west": "eu", "us-east": "", "us-west": ""}}
	h.publish(snapshot)
	c := dial(t, h.address, cache, dona.WithCaller("front", "us-east"))
	ready(t, c.Service("checkout"))
	systest.Must(t, c.Close())
	for region, want := range map[string]string{
		"us-east": "", "us-west": "", "eu-west": "outside boundary eu", "eu-wst": "only a host can place", "": "only a host can place",
	} {
		err := startOffline(t, cache, dona.WithCaller("front", region))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("in region %q: got %v, want %q", region, err, want)
		}
	}
}

// The version stays the same if another host sees the caller at another address.
func TestUnplacedCallerLosesItsRoutesOnDiskToo(t *testing.T) {
	h, cache := startHost(t), dona.WithCacheDir(t.TempDir())
	placed := checkout(7)
	placed.LastResort = &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{silentEndpoint("v1")}}
	h.publish(placed)
	s := dial(t, h.address, cache).Service("checkout")
	ready(t, s)
	h.publish(&donav1.ConfigSnapshot{Service: "checkout", Version: 7, Flags: placed.Flags, Boundaries: &donav1.Boundaries{Caller: "@unplaced", Unplaced: true}})
	donatest.Until(t, "no routes", func() bool { return pickError(t, s) != nil && startOffline(t, cache) != nil })
	h.publish(placed)
	donatest.Until(t, "the routes", func() bool { return pickError(t, s) == nil && startOffline(t, cache) == nil })
}
