//go:build linux

package sidecar

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestOnlyAnAdminsProbeReachesTheDatabase(t *testing.T) {
	s := newSystem(t, "redis-server", "redis-cli")
	server, address := s.startRedis("redis-server", "--protected-mode no")
	s.secure("db", "--tcp --id first --health-failures 1000", address)
	token := strings.TrimSpace(s.Sh("dona token create ci --role deployer --service db 2>/dev/null"))
	deployer := "DONA_IDENTITY= DONA_API_TOKEN=" + token + " DONA_HOST=" + s.cluster.Hosts[0].HTTP + " DONA_CA_FILE=" + s.cluster.Bundle + " dona "
	probe := func(key string) string { return `{"send": "INCR ` + key + `\r\nQUIT\r\n", "expect": "+OK"}` }
	dryRun := func(key string) string {
		s.Write(key+".yaml", "service: db\npolicy:\n  probe: {plugin: tcp, config: "+probe(key)+"}\n")
		return "apply -f " + key + ".yaml --dry-run --run probe"
	}

	s.MustPrint(1, "is denied: it is a loopback address", deployer+dryRun("deployer"))
	s.Sh("%s policy set db --probe tcp --probe-config '%s'", deployer, probe("deployer"))
	s.dona("policy set db --probe tcp") // it keeps a configuration that the admin has not written
	s.MustPrint(0, "the probe reaches only dona's mTLS port", "dona status db")
	s.AwaitOutput("dona status db", "is denied: it is a loopback address")

	s.MustPrint(0, "PASS", "dona "+dryRun("tried"))
	s.expect(s.redis(address, "get tried"), "1")
	s.Sh("dona policy set db --probe tcp --probe-config '%s'", probe("admin"))
	s.AwaitOutput("dona status db", "1 of 1 available")
	s.expect(s.redis(address, "exists admin"), "1")

	s.MustPrint(1, "requires the admin role", deployer+"policy set db --probe-config '"+probe("deployer")+"'")
	s.MustPrint(1, "requires the admin role", deployer+"apply -f deployer.yaml")
	s.MustPrint(0, "PASS", deployer+dryRun("admin"))
	s.expect(s.redis(address, "exists deployer"), "0")

	// Without options, the probe still tells whether the database accepts connections.
	s.Write("plain.yaml", "service: db\npolicy:\n  probe: {plugin: tcp}\n")
	s.MustPrint(0, "PASS", "dona apply -f plain.yaml --dry-run --run probe")
	server.SignalGroup(syscall.SIGKILL)
	s.AwaitOutput("dona apply -f plain.yaml --dry-run --run probe || true", "the endpoint cannot connect to its application")
}

func TestASwitchChecksAPromotedReplicaAfresh(t *testing.T) {
	s := newSystem(t, "redis-server", "redis-cli")
	_, first := s.startRedis("redis-server", "--protected-mode no")
	asArguments := func(address string) string { return strings.Replace(address, ":", " ", 1) }
	_, second := s.startRedis("redis-server", "--protected-mode no --replicaof "+asArguments(first))
	portLabel := func(address string) string { return " --label db=" + strings.TrimPrefix(address, "127.0.0.1:") }
	s.secure("db", "--tcp --id first"+portLabel(first), first)
	s.secure("db", "--tcp --id second"+portLabel(second), second)
	s.dona("share set db --consumer pay")
	_, local := s.caller("pay", "tcp:db", "")
	s.Sh(`dona policy set db --probe tcp --probe-config '{"port_label": "db", "allow": ["loopback"], "send": "INFO replication\r\nQUIT\r\n", "expect": "role:master"}'`)
	s.AwaitOutput("dona status db", "1 of 2 available, 1 unhealthy, 1 ejected")
	s.MustPrint(1, `"second", which does not pass the probe tcp now: failure (protocol)`, "dona policy set db --primary second")

	s.expect(s.redis(second, "replicaof no one"), "OK")
	s.expect(s.redis(first, "replicaof "+asArguments(second)), "OK")
	s.dona("policy set db --primary second")
	systest.Eventually(s, func() error {
		reply := s.redis(local, "sadd orders after")
		if s.redis(second, "sismember orders after") != "1" {
			return fmt.Errorf("no row has arrived; the reply is %q", reply)
		}
		return nil
	})
}
