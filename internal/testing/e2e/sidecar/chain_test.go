//go:build linux

package sidecar

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A chain is a proxy, front in Python, pay in Node.js, ledger in Python, and PostgreSQL.
type chain struct {
	*system
	python   string
	postgres *systest.Postgres
	url      string
	pay      *shell.Process
}

func newChain(t *testing.T) *chain {
	c := &chain{}
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import psycopg2").Run() == nil {
			c.python = python
		}
	}
	if c.python == "" {
		t.Skip("missing tool: python3-psycopg2")
	}
	c.system = newSystem(t, "node")
	c.postgres = systest.StartPostgres(t, c.Address())
	c.postgres.SQL("CREATE TABLE orders (caller text)")
	c.secure("db", "--tcp", c.postgres.Address)
	c.dona("share set db --consumer ledger")
	c.pay = c.start("run", "pay", "--variant v1 --mtls --call ledger -- node %s v1", c.program("pay.js"))
	c.start("run", "front", "--variant v1 --mtls --call pay -- %s %s", c.python, c.program("front.py"))
	edge := c.Address()
	c.Background("edge", "dona proxy --listen %s --service front --unit-header X-User --identity %s", edge, c.identity("edge"))
	c.url = "http://" + edge
	return c
}

func (c *chain) program(name string) string {
	return c.Checkout("internal/testing/e2e/sidecar/testdata/" + name)
}

func (c *chain) startLedger(variant, flags string) *shell.Process {
	login := "env PGUSER=postgres PGPASSWORD=" + systest.PostgresPassword
	return c.start("run", "ledger", "--variant %s --call tcp:db %s -- %s %s %s %[1]s", variant, flags, login, c.python, c.program("ledger.py"))
}

func (c *chain) awaitOrder(want string) {
	c.Helper()
	systest.Eventually(c, func() error {
		if got := send(direct, "POST", c.url, "order"); got != want {
			return fmt.Errorf("an order returns %q, want %q", got, want)
		}
		return nil
	})
}

func (c *chain) orders(condition string) int {
	count, err := strconv.Atoi(c.postgres.SQL("SELECT count(*) FROM orders WHERE " + condition))
	c.Must(err)
	return count
}

// awaitOrders waits until the load has stored some more.
func (c *chain) awaitOrders() {
	c.Helper()
	before := c.orders("true")
	systest.Until(c, "further orders", func() bool { return c.orders("true") > before+50 })
}

func TestAChainMovesToMTLSAndOutlastsItsHost(t *testing.T) {
	c := newChain(t)
	c.startLedger("v1", "")
	c.awaitOrder("200 front pay=v1 ledger=v1")
	c.postgres.SQL("TRUNCATE orders")

	stop := c.load(c.url)
	c.startLedger("v2", "--mtls")
	c.Sh("dona rollout watch ledger --variant v2")
	c.dona("policy set ledger --plaintext=false --force")
	spare := c.startLedger("v2", "--mtls")
	c.awaitOrders()
	c.awaitOrders()
	host := c.cluster.Hosts[0]
	host.Kill()
	c.awaitOrders()
	spare.Stop(systest.Patience)
	c.awaitOrders()
	responses := stop()
	c.expectNoFailure(responses)
	// Only mTLS tells the ledger who has called.
	c.expect(fmt.Sprint(c.orders("caller = 'pay'")), fmt.Sprint(responses["200 front pay=v1 ledger=v2"]))
	c.expect(fmt.Sprint(c.orders("caller IS NULL")), fmt.Sprint(responses["200 front pay=v1 ledger=v1"]))

	c.pay.Stop(systest.Patience)
	c.Must(c.pay.Start())
	c.awaitOrder("200 front pay=v1 ledger=v2")

	stop = c.load(c.url)
	host.Launch()
	c.AwaitOutput("dona status db", "127.0.0.1")
	c.awaitOrders()
	c.expectNoFailure(stop())

	c.dona("share set db --consumer backup --force")
	systest.Until(t, "the ledger's session to end", func() bool {
		return c.postgres.SQL("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'INSERT%'") == "0"
	})
}

func TestABadCanaryAtTheThirdHopIsRolledBack(t *testing.T) {
	c := newChain(t)
	c.startLedger("v1", "--mtls")
	c.awaitOrder("200 front pay=v1 ledger=v1")
	stop := c.load(c.url)
	bad := c.startLedger("bad", "--mtls")
	c.MustPrint(1, "bad", "dona rollout watch ledger --variant bad")
	bad.ExpectExit(6)
	for response := range stop() {
		if !strings.HasSuffix(response, "ledger=v1") && response != "500 front pay=v1 broken" {
			t.Errorf("an order returned %q", response)
		}
	}
	stop = c.load(c.url)
	c.awaitOrders()
	c.expectNoFailure(stop())
}
