//go:build linux

package mtls

import (
	"net/http"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// connect returns a caller that has an open stream to each service, and a function that waits until both have been cut.
func (a *application) connect(service string) (c *caller, awaitCut func()) {
	c = a.newCaller(service, dona.WithMTLS())
	c.http = c.client.Transport(dona.TransportConfig{Base: &http.Transport{ForceAttemptHTTP2: true}})
	var streams []func() (string, error)
	for _, target := range []string{"pay", "orders"} {
		c.await(target, "caller="+service)
		finish, err := c.open(a.Context(), target, streamRequest)
		a.Must(err)
		streams = append(streams, finish)
	}
	return c, func() {
		for _, finish := range streams {
			ended := make(chan error, 1)
			go func() { _, err := finish(); ended <- err }()
			systest.Until(a, "the end of a stream of "+service, func() bool { return len(ended) > 0 })
			if <-ended == nil {
				a.Errorf("a stream of %s has ended without an error", service)
			}
		}
	}
}

func (c *caller) expectNoAccess() {
	c.app.Helper()
	before := c.app.handled.Load()
	for _, target := range []string{"pay", "orders"} {
		if response, err := c.call(c.app.Context(), target, cardNumber); err == nil || c.app.handled.Load() != before {
			c.app.Errorf("the call has reached %s: %q, %v", target, response, err)
		}
	}
}

func TestAccessEndsAndSurvivesOutages(t *testing.T) {
	a := newApplication(t, "a", "b")
	a.deploy("pay", "v1", secured)
	a.deploy("orders", "v1", secured)
	front, _ := a.connect("front")
	ads, awaitAdsCut := a.connect("ads")
	thief, awaitThiefCut := a.connect("batch")

	t.Log("an exclusion")
	a.dona("share set pay --consumer front,orders,batch --force")
	a.dona("share set orders --consumer front,batch --force")
	awaitAdsCut()
	ads.await("pay", "no access to service pay: pay is not shared with ads")
	ads.await("orders", "no access to service orders: orders is not shared with ads")
	ads.expectNoAccess()

	t.Log("a revocation while a host is down")
	a.cluster.Hosts[1].Kill()
	a.dona("svid revoke svc/batch")
	awaitThiefCut()
	thief.expectNoAccess()

	t.Log("a reinstatement admits only new certificates")
	a.dona("svid reinstate svc/batch")
	a.identities["batch"] = a.enroll("batch-again", "batch")
	a.newCaller("batch", dona.WithMTLS()).await("orders", "caller=batch")
	thief.expectNoAccess()

	t.Log("no host")
	front.await("orders", "caller=front")
	a.cluster.Hosts[0].Kill()
	front.await("orders", "pay v1 caller=orders")
	ads.expectNoAccess()
	thief.expectNoAccess()

	t.Log("servers that start without a host")
	cached := a.start("pay", "v1", secured)
	uncached := a.start("pay", "v1", settings{server: secured.server, options: []dona.Option{dona.WithoutCache()}})
	a.AwaitOutput(curl("front", cached), "pay v1 caller=front")
	a.AwaitOutput(curl("ads", cached), "pay is not shared with ads")
	a.AwaitOutput(curl("front", uncached), "pay has not received its list of callers from a host, so it admits none: host 127.0.0.1:")
	a.cluster.Hosts[0].Launch()
	a.AwaitOutput(curl("front", uncached), "pay v1 caller=front")
}

// curl returns a command that calls an instance directly, with a service's identity.
func curl(service string, i *instance) string {
	dir := service + ".id/"
	return "curl -sS -X POST --cacert " + dir + "bundle.pem --cert " + dir + "cert.pem --key " + dir + "key.pem" +
		" --connect-to ::" + i.address + " https://" + i.service + "/order"
}
