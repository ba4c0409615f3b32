package systest

import (
	"context"
	"net"
	"os"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// RedisPassword is the password that StartRedis requires.
const RedisPassword = "systest"

// Redis is a server with the settings that the operations guide recommends.
type Redis struct {
	*Process
	Address string
	Dir     string
}

// StartRedis starts a server and waits until it responds.
func (s *System) StartRedis() *Redis {
	s.t.Helper()
	return s.startRedis("redis")
}

// StartReplica starts a replica of a server, and waits until it is online.
func (s *System) StartReplica(master *Redis) *Redis {
	s.t.Helper()
	ip, port, _ := net.SplitHostPort(master.Address)
	Must(s.t, master.Do(RedisPassword, "CONFIG", "SET", "repl-diskless-sync-delay", "0"))
	replica := s.startRedis("replica", "--replicaof", ip, port, "--masterauth", RedisPassword)
	const online = `assert(string.find(redis.call("INFO", "replication"), "state=online")); return 1`
	Eventually(s.t, func() error { return master.Do(RedisPassword, "EVAL", online, 0) })
	return replica
}

func (s *System) startRedis(name string, args ...string) *Redis {
	s.t.Helper()
	r := &Redis{Address: s.Address(), Dir: s.Path(name)}
	Must(s.t, os.Mkdir(r.Dir, 0o700))
	ip, port, _ := net.SplitHostPort(r.Address)
	r.Process = s.Start(name, nil, Tool(s.t, "redis-server"), append(args, "--bind", ip, "--port", port, "--dir", r.Dir,
		"--requirepass", RedisPassword, "--save", "", "--appendonly", "yes", "--appendfsync", "always")...)
	Eventually(s.t, func() error { return r.Do(RedisPassword, "PING") })
	return r
}

// Do sends one command on a new connection.
func (r *Redis) Do(password string, command ...any) error {
	client := redis.NewClient(&redis.Options{
		Addr: r.Address, Password: password, Protocol: 2, DisableIdentity: true, ReadTimeout: Patience,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	defer client.Close()
	return client.Do(context.Background(), command...).Err()
}
