package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// usage is what a server consumed during a measurement.
type usage struct {
	cpu, redisCPU float64   // percent of one core; cpu includes plugin processes
	written       float64   // MB/s to disk, by the server or Redis
	commands      float64   // per second in Redis, including those that scripts call
	rss           []float64 // MB, once a second
}

func (u usage) peakRSS() float64 {
	if len(u.rss) == 0 {
		return 0
	}
	return slices.Max(u.rss)
}

// quarterRSS returns the median RSS of the first and the last quarter.
func (u usage) quarterRSS() (first, last float64) {
	n := max(len(u.rss)/4, 1)
	return median(slices.Clone(u.rss[:n])), median(slices.Clone(u.rss[len(u.rss)-n:]))
}

// measure samples the server for a duration. name identifies its profiles.
func (s *site) measure(name string, d time.Duration) (u usage, err error) {
	profiled := s.profile(name, d)
	written, commands, err := s.storeWork()
	if err != nil {
		return u, err
	}
	begin, server, redis := time.Now(), treeCPU(s.server.PID()), treeCPU(s.redisPID)
	for i := range d / time.Second {
		time.Sleep(time.Until(begin.Add((i + 1) * time.Second)))
		_, rss, err := s.process()
		if err != nil {
			return u, err
		}
		u.rss = append(u.rss, rss)
	}
	elapsed := time.Since(begin).Seconds()
	u.cpu, u.redisCPU = 100*(treeCPU(s.server.PID())-server).Seconds()/elapsed, 100*(treeCPU(s.redisPID)-redis).Seconds()/elapsed
	u.written, u.commands, err = s.storeWork()
	u.written, u.commands = (u.written-written)/elapsed, (u.commands-commands)/elapsed
	return u, cmp.Or(err, <-profiled)
}

// storeWork returns the MB that the store has written to disk, and the commands that Redis has run.
func (s *site) storeWork() (written, commands float64, err error) {
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", cmp.Or(s.redisPID, s.server.PID())))
	if err == nil {
		written, err = numberAfter(counters, "write_bytes:")
	}
	if err == nil && s.redis != nil {
		commands, err = redisInfo(s.ctx, s.redis, "total_commands_processed")
	}
	return written / 1e6, commands, err
}

// process returns the CPU seconds and the RSS in MB of the server without its children.
func (s *site) process() (seconds, rss float64, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", s.server.PID()))
	if err != nil {
		return 0, 0, fmt.Errorf("the server has exited: %w", err)
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	var user, system, pages float64
	_, err = fmt.Sscan(fields[11]+" "+fields[12]+" "+fields[21], &user, &system, &pages)
	return (user + system) / clockTicks, pages * float64(os.Getpagesize()) / 1e6, err
}

// storeSize returns Redis's memory or the disk space of store.db, which is sparse, in MB.
func (s *site) storeSize() (float64, error) {
	if s.redis != nil {
		used, err := redisInfo(s.ctx, s.redis, "used_memory")
		return used / 1e6, err
	}
	info, err := os.Stat(s.path("data/store.db"))
	if err != nil {
		return 0, err
	}
	return float64(info.Sys().(*syscall.Stat_t).Blocks*512) / 1e6, nil
}

// profile writes NAME.cpu and NAME.heap in the background, if -profile is set.
func (s *site) profile(name string, d time.Duration) <-chan error {
	done := make(chan error, 1)
	if *fleetProfile == "" || s.command == nil || s.program != "" {
		close(done)
		return done
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.path("debug"))
	}}}
	save := func(suffix, query string) error {
		resp, err := client.Get("http://localhost/debug/pprof/" + query)
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		data, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != http.StatusOK {
			return cmp.Or(err, fmt.Errorf("profile: %s", resp.Status))
		}
		return os.WriteFile(filepath.Join(*fleetProfile, name+suffix), data, 0o600)
	}
	go func() {
		done <- cmp.Or(os.MkdirAll(*fleetProfile, 0o700), save(".cpu", fmt.Sprint("profile?seconds=", int(d.Seconds()))), save(".heap", "heap"))
	}()
	return done
}
