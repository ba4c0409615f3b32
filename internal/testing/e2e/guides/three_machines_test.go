//go:build linux

package guides

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// TestThreeMachinesGuide gives each machine of the manual a directory and a loopback address,
// and then loses the one with the master.
func TestThreeMachinesGuide(t *testing.T) {
	systest.Tool(t, "redis-sentinel")
	s := newSandbox(t)
	blocks := s.BlocksUnder("docs/operations/availability.md", "Three machines", "sh")
	redis, sentinel, grpc := s.Port(), s.Port(), s.Port()
	local := strings.NewReplacer(
		"10.0.0.", "127.0.0.", "26379", sentinel, "6379", redis, "7600", grpc, "7601", s.Port(), "7602", s.Port(),
		"redis.conf &", "redis.conf --port "+redis+" & echo $! >>pids",
		"sentinel.conf &", "sentinel.conf --port "+sentinel+" & echo $! >>pids",
		"dona.yaml &", "dona.yaml & echo $! >>pids")
	on := func(machine int, name, script string) {
		name = fmt.Sprint(name, machine)
		s.Background(name, "env -u DONA_GRPC_LISTEN -u DONA_BOOTSTRAP_LISTEN -u DONA_HTTP_LISTEN -C m%[1]d ip=127.0.0.%[1]d bash -e %[2]s", machine, s.Write(name+".sh", local.Replace(script)+"wait"))
	}
	dona := func(machine int) string {
		return fmt.Sprintf("dona --identity m%[1]d/prod/admin/operator --host 127.0.0.%[1]d:%[2]s ", machine, grpc)
	}
	for machine := 1; machine <= 3; machine++ {
		s.Sh("install -D -m 600 /dev/stdin m%d/redis.password <<<a-password", machine)
		on(machine, "redis", blocks[0])
	}
	s.Export("REDISCLI_AUTH=a-password")
	for machine := 1; machine <= 3; machine++ {
		s.AwaitOutput(fmt.Sprintf("redis-cli -h 127.0.0.%d -p %s info sentinel", machine, sentinel), "slaves=2,sentinels=3")
	}
	on(1, "host", blocks[1])
	s.AwaitOutput(dona(1)+"store info", "durability   durable")
	for machine := 2; machine <= 3; machine++ {
		s.Sh("mkdir -m 700 m%[1]d/keys; cp -a m1/prod/data/ca m1/prod/data/attestation.key m%[1]d/keys/", machine)
		on(machine, "host", strings.Replace(blocks[1], "init prod", "init prod --join keys", 1))
		s.AwaitOutput(dona(machine)+"store info", "127.0.0.1:"+grpc)
	}
	s.Sh("%s flag set web dark --type bool --default true", dona(3))

	s.Sh("kill -KILL $(cat m1/pids)")
	s.AwaitOutput(dona(2)+"flag set web dark --disabled", " disabled ")
	s.AwaitOutput(dona(3)+"flag list web", " disabled ")
	s.AwaitOutput(dona(2)+"store info", "they require 2 replicas, 1 are connected")
	s.MustPrint(1, "too few replicas", dona(2)+"flag set web other --type bool --default true")
}
