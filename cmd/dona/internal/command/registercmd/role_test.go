package registercmd

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestOnlyATCPEndpointIsNamedAfterItsPod(t *testing.T) {
	const address = "10.0.0.5:5432"
	t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
	t.Setenv("POD_NAMESPACE", "shop")
	t.Setenv("POD_NAME", "db-0")
	for want, e := range map[string]dona.OwnEndpoint{
		address:             {},
		"db-0.shop":         {TCP: true},
		"db-0.shop.eu-west": {TCP: true, Region: "eu-west"},
		"chosen":            {TCP: true, ID: "chosen"},
	} {
		var o options
		o.Endpoint, o.Endpoint.Address = e, address
		if err := o.completeRole(); err != nil || o.Endpoint.ID != want {
			t.Errorf("the ID is %q, want %q: %v", o.Endpoint.ID, want, err)
		}
	}
	long := strings.Repeat("a", 200)
	if id := podEndpointID(long, "shop", ""); limits.ID(id) != nil || id == podEndpointID(long, "test", "") {
		t.Errorf("the ID %q is invalid or not unique", id)
	}
}
