package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/internal/process/loopback"
)

// openRedis starts a server and opens a store on it, which keeps its local files in dir.
func openRedis(dir string, settings []string) (addr string, st *redis.Store, stop func(), err error) {
	addr, stopServer, err := startRedis(settings)
	if err != nil {
		return "", nil, nil, err
	}
	target, err := redis.ParseURL("redis://" + addr)
	if err == nil {
		st, err = redis.Open(context.Background(), redis.Options{Target: target, Dir: dir})
	}
	if err != nil {
		stopServer()
		return "", nil, nil, err
	}
	return addr, st, func() { _ = st.Close(); stopServer() }, nil
}

// startRedis starts a server on a free port of loopback, with its files in a
// directory of its own.
func startRedis(settings []string) (addr string, stop func(), err error) {
	if addr, err = loopback.Free(); err != nil {
		return "", nil, err
	}
	dir, err := os.MkdirTemp("", "dona-bench-*")
	if err != nil {
		return "", nil, err
	}
	_, port, _ := net.SplitHostPort(addr)
	cmd := exec.Command("redis-server", append([]string{"--port", port, "--bind", "127.0.0.1", "--dir", dir,
		"--save", "", "--maxmemory-policy", "noeviction", "--logfile", filepath.Join(dir, "log")}, settings...)...)
	if err := cmd.Start(); err != nil {
		_ = os.RemoveAll(dir)
		return "", nil, fmt.Errorf("%w: install it with make tools", err)
	}
	stop = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_ = os.RemoveAll(dir)
	}
	if err := retry(10*time.Second, 10*time.Millisecond, func(context.Context) error {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return c.Close()
	}); err != nil {
		stop()
		return "", nil, fmt.Errorf("redis-server does not start: %w", err)
	}
	return addr, stop, nil
}

// redisInfo returns the sum of numeric INFO fields.
func redisInfo(ctx context.Context, c *goredis.Client, fields ...string) (sum float64, err error) {
	text, err := c.Info(ctx).Bytes()
	for i := 0; i < len(fields) && err == nil; i++ {
		var n float64
		n, err = numberAfter(text, fields[i]+":")
		sum += n
	}
	return sum, err
}
