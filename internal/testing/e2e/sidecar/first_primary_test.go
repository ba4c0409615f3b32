//go:build linux

package sidecar

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// An orderDB is a PostgreSQL server with the table orders.
type orderDB struct {
	*systest.Postgres
	s *system
}

func (s *system) startOrderDB(t *testing.T) orderDB {
	server := systest.StartPostgres(t, s.Address())
	server.SQL("CREATE TABLE orders (customer text)")
	return orderDB{server, s}
}

// insert adds an order through any address, which may lead to another server.
func (db orderDB) insert(address, customer string) error {
	script := fmt.Sprintf(`%s --command="INSERT INTO orders VALUES ('%s')"`, db.Client(address), customer)
	if out, err := db.s.Command(script).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func (db orderDB) awaitInsert(address, customer string) {
	db.s.Helper()
	systest.Eventually(db.s, func() error { return db.insert(address, customer) })
}

func (db orderDB) expectOrders(customer string, want int) {
	db.s.Helper()
	if got := db.SQL("SELECT count(*) FROM orders WHERE customer = '" + customer + "'"); got != fmt.Sprint(want) {
		db.s.Errorf("the database at %s has %s orders of %s, want %d", db.Address, got, customer, want)
	}
}

// startOrderDBs gives the service db one database in a boundary, and then one outside.
func (s *system) startOrderDBs(t *testing.T) (eu, us orderDB) {
	s.dona("region set eu-west --boundary eu")
	s.dona("region set us-east")
	s.dona("share set db --consumer shop")
	eu, us = s.startOrderDB(t), s.startOrderDB(t)
	s.secure("db", "--tcp --id eu --region eu-west", eu.Address)
	s.secure("db", "--tcp --id us --region us-east", us.Address)
	return eu, us
}

// followRegionAdvice runs the command that a message gives.
func (s *system) followRegionAdvice(message string) {
	s.Helper()
	command := regexp.MustCompile(`region set \S+ --boundary [\w-]+`).FindString(strings.Join(strings.Fields(message), " "))
	if command == "" {
		s.Fatalf("no command is given in:\n%s", message)
	}
	s.dona(command)
}

func TestAReplicaThatRegistersFirstGetsNoWrites(t *testing.T) {
	s := newSystem(t)
	primary := s.startOrderDB(t)
	standby := primary.Replica(s.Address())
	s.Must(primary.insert(primary.Address, "direct"))
	s.dona("share set db --consumer shop")
	s.secure("db", "--tcp --id standby --replica", standby.Address)
	s.secure("db", "--tcp --id main", primary.Address)
	_, local := s.caller("shop", "tcp:db", "")
	primary.awaitInsert(local, "first")
	for range 10 {
		s.Must(primary.insert(local, "routed"))
	}
	primary.expectOrders("routed", 10)
	s.MustPrint(2, "--replica requires --tcp", "dona register db --variant v1 --replica --address "+s.Address())
}

func TestOutsideCallersDoNotWriteToABoundarysDatabase(t *testing.T) {
	s := newSystem(t)
	eu, us := s.startOrderDBs(t)
	_, inside := s.caller("shop", "tcp:db", "--region eu-west")
	_, outside := s.caller("shop", "tcp:db", "--region us-east")
	eu.awaitInsert(inside, "european")
	for range 10 {
		if us.insert(outside, "early") == nil {
			t.Error("a caller outside the boundary got a connection")
		}
	}
	eu.expectOrders("early", 0)

	s.followRegionAdvice(s.dona("status db"))
	us.awaitInsert(outside, "american")
	us.expectOrders("american", 1)
	eu.expectOrders("american", 0)
	eu.expectOrders("european", 1)
}

func TestALaterBoundaryClosesTheSessionsOfOutsideCallers(t *testing.T) {
	s := newSystem(t)
	s.dona("region set eu-west")
	s.dona("region set us-east")
	s.dona("share set db --consumer shop")
	s.secure("db", "--tcp --id eu --region eu-west", s.serveTCP(greetAndEcho("eu")))
	_, outside := s.caller("shop", "tcp:db", "--region us-east")
	pooled := s.session(outside, "eu")
	s.AwaitOutput("dona region set eu-west --boundary eu --dry-run", "--primary-for us-east")
	s.dona("region set eu-west --boundary eu --force")
	s.expectClosed(pooled)
	s.dona("policy set db --primary eu --primary-for us-east")
	s.session(outside, "eu")
}

func TestACustomersCallsStayWithOneDatabase(t *testing.T) {
	s := newSystem(t)
	eu, us := s.startOrderDBs(t)
	if out, err := s.Command("dona policy set db --primary us --primary-for us-east").CombinedOutput(); err != nil {
		s.followRegionAdvice(string(out))
	}
	startShop := func(region string) (stop func()) {
		local := s.Address()
		_, address := s.serveHTTP(func(w http.ResponseWriter, _ *http.Request) {
			if err := us.insert(local, "american"); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
		shop := s.start("register", "shop", "--variant v1 --region %s --address %s --call tcp:db=%s --stop-timeout 1ms", region, address, local)
		us.awaitInsert(local, region)
		return func() { shop.Stop(systest.Patience) }
	}
	startShop("eu-west")
	stopUS := startShop("us-east")
	us.expectOrders("us-east", 1)
	_, front := s.caller("front", "shop", "--region us-east")
	s.awaitResponse("http://"+front, "200")
	stopUS()
	for range 10 {
		get("http://" + front)
	}
	eu.expectOrders("american", 0)
}

func TestADatabasePodKeepsItsRole(t *testing.T) {
	s := newSystem(t)
	first, second := s.startOrderDB(t), s.startOrderDB(t)
	s.dona("share set db --consumer shop")
	// Another port stands for a pod's new IP address.
	launchPod := func(name, address string, db orderDB) *systest.Process {
		const pod = "env KUBERNETES_SERVICE_HOST=127.0.0.1 POD_NAMESPACE=shop POD_NAME="
		return s.Background(name, "%s dona register db --identity %s --variant v1 --tcp --mtls --address %s --app-address %s",
			pod+name, s.identity("db"), address, db.Address).Process
	}
	_, local := s.caller("shop", "tcp:db", "")
	earlier, address := s.secure("db", "--tcp", first.Address) // its ID is its address
	first.awaitInsert(local, "at first")
	launchPod("db-1", s.Address(), second).WaitForOutput("endpoint registered")

	earlier.Stop(systest.Patience)
	upgraded := launchPod("db-0", address, first)
	first.awaitInsert(local, "after the upgrade")

	upgraded.Stop(systest.Patience)
	replaced := launchPod("db-0", s.Address(), first)
	first.awaitInsert(local, "after a deletion")

	replaced.Signal(syscall.SIGSTOP) // its node is lost, so its lease stays connected
	launchPod("db-0", s.Address(), first).WaitForOutput("in use by a running endpoint")
	replaced.Signal(syscall.SIGKILL)
	first.awaitInsert(local, "after a lost node")
	s.expect(first.SQL("SELECT count(*) FROM orders"), "4")
	s.expect(second.SQL("SELECT count(*) FROM orders"), "0")
}
