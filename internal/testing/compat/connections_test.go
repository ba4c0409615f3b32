//go:build compat

package compat

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The endpoints of the TCP service db, as NAME-REGION. Without a stored rule, the first to register
// would be every caller's primary.
const firstDB, insideDB, outsideDB = "first-" + inside, "second-" + inside, "third-" + outside

var (
	// An admin has set the rule of the first service in each list, and its first endpoint that of the second.
	acceptPlaintext = []string{"ledger", "stock"}
	forbidPlaintext = []string{"vault", "cards"}
)

// register starts an endpoint of a service that is enrolled under its name.
func (d *deployment) register(v version, service string, flags ...string) *systest.Process {
	return d.start(v.program("dona"), slices.Concat([]string{"register", service, "--identity", d.Path(service)}, flags)...)
}

// respondWith starts a web server, and returns its address.
func (d *deployment) respondWith(body string) string {
	return systest.Serve(d.t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, body) // the client may have gone
	})
}

// expectResponse makes a request on a new connection.
func expectResponse(address, want string) error {
	client := &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	body, err := get(client, "http://"+address)
	if err == nil && string(body) != want {
		return fmt.Errorf("%s responded with %q, want %q", address, body, want)
	}
	return err
}

// storePrimaries leaves db with a primary for the boundary, and another for all other callers.
// The returned function checks them.
func (d *deployment) storePrimaries() (check func()) {
	d.serveDB(released)
	d.dona("policy set db --primary", insideDB, "--primary-for", inside)
	d.dona("policy set db --primary", outsideDB, "--primary-for", outside)
	before := d.primaries()

	return func() {
		d.awaitEndpoints("db", 3)
		d.expectRecords(d.primaries(), before)
		d.connectToDB(current, outside, outsideDB).Stop(patience)
	}
}

// continuePrimaries checks the saved primaries with new endpoints.
func (d *deployment) continuePrimaries() {
	d.awaitNoEndpoint("db") // until then, their IDs are taken
	d.serveDB(current)
	d.connectToDB(current, outside, outsideDB)
	d.connectToDB(current, inside, insideDB)
}

// serveDB registers the endpoints of db in order. Each responds with its ID.
func (d *deployment) serveDB(v version) {
	d.enroll("--service db", "db")
	d.enroll("--service reports", "reports")
	for _, id := range []string{firstDB, insideDB, outsideDB} {
		_, region, _ := strings.Cut(id, "-")
		d.register(v, "db", "--id", id, "--variant", "v1", "--region", region, "--tcp", "--mtls",
			"--address", d.Address(), "--app-address", d.respondWith(id)).WaitForOutput("endpoint registered")
	}
}

func (d *deployment) primaries() map[string]proto.Message {
	status := query(d, &donav1.StatusReply{}, "status db")
	rule := &donav1.ConnectionStatus{Tcp: status.GetConnections().GetTcp()}
	for _, p := range status.GetConnections().GetPrimaries() {
		rule.Primaries = append(rule.Primaries, &donav1.Primary{Boundary: p.GetBoundary(), EndpointId: p.GetEndpointId()})
	}
	return map[string]proto.Message{"primaries": rule}
}

// dbCaller is an instance of the service reports, with a local port for db.
type dbCaller struct {
	*systest.Process
	address, primary string
}

// connectToDB starts a caller, and checks that the endpoint primary gets all of its connections.
func (d *deployment) connectToDB(v version, region, primary string) *dbCaller {
	d.t.Helper()
	c := &dbCaller{address: d.Address(), primary: primary}
	c.Process = d.register(v, "reports", "--variant", "v1", "--region", region, "--address", d.respondWith("reports"),
		"--call", "tcp:db="+c.address, "--stop-timeout", "1ms")
	systest.Within(d.t, patience, c.call)
	for range callsPerRound {
		must(d.t, c.call())
	}
	return c
}

func (c *dbCaller) call() error { return expectResponse(c.address, c.primary) }

// storePlaintextRules leaves the four services of acceptPlaintext and forbidPlaintext, and a caller
// that has used plaintext on an mTLS port. The returned function checks them.
func (d *deployment) storePlaintextRules() (check func()) {
	d.enrollPlaintextServices()
	d.dona("policy set ledger --plaintext=true")
	checkUnused := d.storeUnusedPlaintext()
	d.dona("policy set vault --plaintext=false")
	d.serveWithMTLS(released, "cards")

	// An endpoint repeats its callers to a new host. These stop, so that only the store has them.
	old := d.register(released, "stock", "--variant", "v1", "--address", d.respondWith("stock"))
	d.awaitEndpoints("stock", 1)
	next := d.acceptsPlaintext(released, "stock")
	systest.UntilWithin(d.t, patience, "the plaintext caller of stock", d.hasPlaintextCaller)
	old.Stop(patience)
	next.Stop(patience)
	before := d.plaintextRules()

	return func() {
		d.expectRecords(d.plaintextRules(), before)
		if !d.hasPlaintextCaller() {
			d.t.Error("stock has lost its plaintext caller")
		}
		d.checkPlaintextRules()
		checkUnused()
		d.acceptsPlaintext(current, "stock") // the same review has kept its ports open
	}
}

// storeUnusedPlaintext leaves a service that has moved to mTLS, and has had no plaintext caller since.
// The returned function checks that its port, which is of the previous release, refuses one.
func (d *deployment) storeUnusedPlaintext() (check func()) {
	d.enroll("--service moved", "moved")
	old := d.register(released, "moved", "--variant", "v1", "--address", d.respondWith("moved"))
	d.awaitEndpoints("moved", 1)
	_, address := d.serveWithMTLS(released, "moved")
	old.Stop(patience)

	return func() {
		systest.UntilWithin(d.t, patience, "the review of moved", func() bool {
			return !query(d, &donav1.StatusReply{}, "status moved").GetConnections().GetPortsAcceptPlaintext()
		})
		systest.UntilWithin(d.t, patience, "a refusal of plaintext", func() bool {
			resp, err := http.Get("http://" + address)
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusForbidden
		})
	}
}

func (d *deployment) enrollPlaintextServices() {
	for _, service := range slices.Concat(acceptPlaintext, forbidPlaintext) {
		d.enroll("--service "+service, service)
	}
}

func (d *deployment) hasPlaintextCaller() bool {
	return len(query(d, &donav1.StatusReply{}, "status stock").GetConnections().GetPlaintextCallers()) > 0
}

func (d *deployment) plaintextRules() map[string]proto.Message {
	records := map[string]proto.Message{}
	for _, service := range slices.Concat(acceptPlaintext, forbidPlaintext) {
		status := query(d, &donav1.StatusReply{}, "status "+service)
		if service == "stock" { // the upgrade closes its mTLS ports if its saved caller is a day old
			status.Policy.Plaintext = new(status.GetConnections().GetPlaintextAccepted())
		}
		records["plaintext rule of "+service] = status.GetPolicy()
	}
	return records
}

// checkPlaintextRules registers the endpoints that would give a new service the opposite rule.
func (d *deployment) checkPlaintextRules() {
	d.acceptsPlaintext(current, "ledger")
	d.serveWithMTLS(current, "stock")
	if !query(d, &donav1.StatusReply{}, "status stock").GetConnections().GetPlaintextAccepted() {
		d.t.Error("stock forbids plaintext")
	}
	for _, service := range forbidPlaintext {
		d.register(current, service, "--id", "plain", "--variant", "v1", "--address", d.respondWith(service))
		systest.Within(d.t, patience, func() error {
			status := query(d, &donav1.StatusReply{}, "status "+service)
			isPlain := func(e *donav1.Endpoint) bool { return e.GetId() == "plain" }
			if slices.ContainsFunc(status.GetConfig().GetEndpoints(), isPlain) {
				d.t.Fatalf("the callers of %s get an endpoint without mTLS", service)
			}
			if !slices.ContainsFunc(status.GetConnections().GetRefusedEndpoints(), isPlain) {
				return fmt.Errorf("%s has not refused the endpoint: %v", service, status.GetConnections())
			}
			return nil
		})
	}
}

// serveWithMTLS registers an endpoint that responds with the name of its service.
func (d *deployment) serveWithMTLS(v version, service string) (endpoint *systest.Process, address string) {
	address = d.Address()
	endpoint = d.register(v, service, "--variant", "v1", "--mtls", "--address", address, "--app-address", d.respondWith(service))
	endpoint.WaitForOutput("endpoint registered")
	return endpoint, address
}

// acceptsPlaintext registers an endpoint with mTLS, which must serve a caller without it.
func (d *deployment) acceptsPlaintext(v version, service string) *systest.Process {
	d.t.Helper()
	endpoint, address := d.serveWithMTLS(v, service)
	systest.Within(d.t, patience, func() error { return expectResponse(address, service) })
	return endpoint
}

// callOverMTLS starts a released proxy of cards and a released caller of db, and calls through both
// until stop. A failed call fails the test.
func (d *deployment) callOverMTLS(region, primary string) (stop func()) {
	address := d.Address()
	proxy := d.start(released.program("dona"), "proxy", "--identity", d.Path("reports"), "--service", "cards", "--region", outside, "--listen", address)
	callCards := func() error { return expectResponse(address, "cards") }
	systest.Within(d.t, patience, callCards)
	db := d.connectToDB(released, region, primary)
	stopCards := keepCalling(d.t, callCards)
	stopDB := keepCalling(d.t, db.call)
	return func() {
		stopCards()
		stopDB()
		proxy.Stop(patience)
		db.Stop(patience)
	}
}
