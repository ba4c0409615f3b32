package link

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/resolver"
)

type addressSink struct {
	resolver.ClientConn
	latest atomic.Value
}

func (s *addressSink) ReportError(error) {}

func (s *addressSink) UpdateState(state resolver.State) error {
	s.latest.Store(state.Addresses[0].Addr)
	return nil
}

func TestHostIsFoundAtItsNewAddress(t *testing.T) {
	var ip atomic.Value
	var lookups atomic.Int32
	lookupHost = func(context.Context, string) ([]string, error) {
		lookups.Add(1)
		if ip.Load() == "" {
			return nil, errors.New("no such host")
		}
		return []string{ip.Load().(string)}, nil
	}
	defer func() { lookupHost = net.DefaultResolver.LookupHost }()
	synctest.Test(t, func(t *testing.T) {
		var sink addressSink
		var target resolver.Target
		target.URL.Path = "/dona.example.org:7600"
		ip.Store("127.0.0.1")
		r, err := dnsBuilder{}.Build(target, &sink, resolver.BuildOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		expect := func(after time.Duration, address string, wantLookups int32) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if sink.latest.Load() != address || lookups.Load() != wantLookups {
				t.Fatalf("got %v after %d lookups, want %s after %d", sink.latest.Load(), lookups.Load(), address, wantLookups)
			}
		}
		expect(time.Minute, "127.0.0.1:7600", 1)
		ip.Store("") // the name is withdrawn while the host restarts
		r.ResolveNow(resolver.ResolveNowOptions{})
		expect(2*time.Second, "127.0.0.1:7600", 4)
		ip.Store("::1")
		expect(time.Second, "[::1]:7600", 5)
	})
}
