//go:build linux

package mtls

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// TestRenewalAndCARotationFailNoCall uses connections that outlive their certificates, and new ones throughout.
func TestRenewalAndCARotationFailNoCall(t *testing.T) {
	a := newApplication(t, "a")
	host := a.cluster.Hosts[0]
	host.Stop(systest.Patience)
	host.Flags = append(host.Flags, "--identity-ttl", "20s", "--identity-min-ttl", "1s")
	host.Launch()
	a.AwaitOutput("dona services && echo serving", "serving")
	a.deploy("pay", "v1", secured)
	a.deploy("orders", "v1", secured)
	front := a.newCaller("front", dona.WithMTLS())
	front.http = front.client.Transport(dona.TransportConfig{Base: &http.Transport{DisableKeepAlives: true}})
	front.await("orders", "pay v1")
	front.await("pay", "pay v1")
	finish, err := front.open(t.Context(), "orders", streamRequest)
	a.Must(err)
	streamEnded := make(chan error, 1)
	go func() { _, err := finish(); streamEnded <- err }()
	stop := a.load(func(ctx context.Context) error {
		_, ordersErr := front.call(ctx, "orders", cardNumber)
		_, payErr := front.call(ctx, "pay", cardNumber)
		return errors.Join(ordersErr, payErr)
	})

	first, _ := a.identity("pay").Current()
	oldCA := first.X509.Certificates[0].AuthorityKeyId
	a.dona("svid ca prepare")
	a.Sh("dona svid renew")
	a.AwaitOutput("dona svid ca activate && echo activated", "activated")
	a.Sh("dona svid renew")
	a.AwaitOutput("dona svid ca retire --force && echo retired", "retired")
	for service, source := range a.identities {
		systest.Until(t, service+" to have only the new CA", func() bool {
			svid, _ := source.Current()
			return len(svid.Bundle.X509Authorities()) == 1 && !bytes.Equal(svid.X509.Certificates[0].AuthorityKeyId, oldCA)
		})
	}
	a.awaitOrders()
	stop()
	a.newCaller("front", dona.WithMTLS()).await("orders", "pay v1 caller=orders")
	if len(streamEnded) > 0 {
		t.Errorf("the stream has ended: %v", <-streamEnded)
	}
}
