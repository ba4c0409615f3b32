package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Clients fail over when a connection is refused, but not when it is accepted and then
// reset. Checking the address at startup must therefore never accept one.
func TestAddressCheckRefusesConnections(t *testing.T) {
	address := systest.New(t, "").Address()
	var dials, unrefused atomic.Int64
	var done atomic.Bool
	var client sync.WaitGroup
	client.Go(func() {
		for ; !done.Load(); dials.Add(1) {
			conn, err := net.Dial("tcp", address)
			if err == nil {
				_ = conn.Close()
			}
			if !errors.Is(err, syscall.ECONNREFUSED) {
				unrefused.Add(1)
			}
		}
	})
	for checks := 0; checks < 2000 || dials.Load() < 2000; checks++ {
		if _, err := newDoor(address); err != nil {
			t.Error(err)
			break
		}
	}
	done.Store(true)
	client.Wait()
	if n := unrefused.Load(); n > 0 {
		t.Errorf("%d of %d connections were not refused", n, dials.Load())
	}
}

// The startup check must agree with net.Listen for every way to write an address.
func TestAddressCheckMatchesListen(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "localhost", "", "0.0.0.0", "::", "::1", "::ffff:127.0.0.1", "192.0.2.1", "fe80::1%1", "fe80::1%lo", "fe80::1"} {
		t.Run(host, func(t *testing.T) {
			_, port, _ := net.SplitHostPort(systest.New(t, "").Address())
			address := net.JoinHostPort(host, port)
			d, got := newDoor(address)
			config := net.ListenConfig{}
			config.SetMultipathTCP(false)
			l, want := config.Listen(t.Context(), "tcp", address)
			if want == nil {
				defer l.Close()
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("got %v, want %v", got, want)
			}
			if want != nil {
				return
			}
			if _, err := newDoor(address); !errors.Is(err, syscall.EADDRINUSE) {
				t.Errorf("address in use: got %v", err)
			}
			// The target policy blocks this address, to prevent forwarding loops.
			own, err := (&gateway{door: d}).own()
			if err != nil {
				t.Fatal(err)
			}
			blocked, actual := own.Listeners[0], netip.MustParseAddrPort(l.Addr().String())
			wildcards := blocked.Addr().IsUnspecified() && actual.Addr().IsUnspecified()
			if blocked.Port() != actual.Port() || blocked.Addr() != actual.Addr() && !wildcards {
				t.Errorf("the policy blocks %v, but the listener is at %v", blocked, actual)
			}
		})
	}
}
