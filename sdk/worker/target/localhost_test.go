package target_test

import (
	"context"
	"errors"
	"net"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

func TestLocalhostResolvesWithoutDNS(t *testing.T) {
	policy, err := target.Compile(&controlplanev1.TargetPolicy{AllowPrivate: true}, target.Own{})
	if err != nil {
		t.Fatal(err)
	}
	hostsFile := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no DNS") }}
	addresses, err := policy.Resolve(t.Context(), target.Target{Name: "localhost", Port: 80}, hostsFile)
	if err != nil || !addresses[0].Addr().IsLoopback() {
		t.Errorf("%v, %v", addresses, err)
	}
}
