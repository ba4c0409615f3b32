//go:build unix

package proxy_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestQuietCallerKeepsItsConnectionToNginx(t *testing.T) {
	systest.Tool(t, "nginx")
	c := startMTLSCluster(t, "1h")
	dir, web := c.enrol("web")
	address := freeAddress(t)
	startNginx(t, address, fmt.Sprintf(`server { listen %s ssl; ssl_protocols TLSv1.3;
		ssl_certificate %[2]s/cert.pem; ssl_certificate_key %[2]s/key.pem; ssl_client_certificate %[2]s/bundle.pem;
		ssl_verify_client on; ssl_verify_depth 2; return 200 $connection; }`, address, dir))
	c.register("web", "v1", address, dona.WithIdentity(web))
	c.dona("share", "set", "web", "--consumer", "edge", "--force") // register watches web
	edge, _ := c.enrol("edge")
	p := c.proxy("--identity", edge, "--service", "web", "--upstream-spiffe")
	expectTwoConnections(t, p)
}

func TestQuietCallerKeepsItsConnectionToTheSDK(t *testing.T) {
	c := startMTLSCluster(t, "1h")
	_, web := c.enrol("web")
	client, err := dona.Dial(t.Context(), c.GRPC, dona.WithIdentity(web), dona.WithoutCache())
	systest.Must(t, err)
	defer func() { _ = client.Close() }()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) })}
	defer func() { _ = server.Close() }()
	go func() { _ = client.Serve(server, l, dona.ServerConfig{}) }()
	_, err = client.Register(t.Context(), dona.OwnEndpoint{Service: "web", ID: "a", Variant: "v1", Address: l.Addr().String(), MTLS: true})
	systest.Must(t, err)
	c.dona("share", "set", "web", "--consumer", "edge", "--force") // register watches web
	edge, _ := c.enrol("edge")
	expectTwoConnections(t, c.proxy("--identity", edge, "--service", "web"))
}

// expectTwoConnections calls an endpoint whose response identifies the connection.
func expectTwoConnections(t *testing.T, p *process) {
	systest.Until(t, "a response", func() bool { return strings.HasPrefix(p.get("/"), "200 ") })

	gets, posts, client := map[string]bool{}, map[string]bool{}, keepAliveClient(t)
	for range 8 {
		gets[p.get("/")] = true
		posts[p.post(client, "/", strings.NewReader("x"))] = true
		<-time.After(2 * time.Second)
	}
	for method, responses := range map[string]map[string]bool{http.MethodGet: gets, http.MethodPost: posts} {
		t.Log(method, responses)
		if len(responses) > 2 {
			t.Errorf("%s used %d connections", method, len(responses))
		}
		for response := range responses {
			equal(t, method, response[:4], "200 ")
		}
	}
}
