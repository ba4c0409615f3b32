// Command routedcall is the servers and the callers of the job "call". It is a program of its own,
// because the initialization of gRPC's xDS client would change the results of other jobs.
//
// With -serve, it prints the addresses of its servers. Otherwise it reads lines "CALLS GOROUTINES",
// and prints a line of JSON for each. It exits at the end of its input.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/testing/bench/routedcall/turn"
)

const callTimeout = 10 * time.Second

func main() {
	serves := flag.Bool("serve", false, "run the servers")
	method := flag.String("method", "", "GET, POST or gRPC")
	route := flag.String("route", "", "sdk, xds or direct")
	profile := flag.String("profile", "", "write a CPU profile to this file")
	flag.Parse()
	var err error
	if *serves {
		err = serve()
	} else {
		err = runCaller(*method, *route, flag.Args(), *profile)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "routedcall:", err)
		os.Exit(1)
	}
}

// runCaller connects to addresses, which are those of the servers, of a sidecar or of a host.
func runCaller(method, route string, addresses []string, profile string) error {
	c, err := newCaller(method, route, addresses)
	if err != nil {
		return err
	}
	if profile != "" {
		file, err := os.Create(profile)
		if err != nil {
			return err
		}
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	for orders := bufio.NewReader(os.Stdin); ; {
		var calls, goroutines int
		_, err := fmt.Fscanln(orders, &calls, &goroutines)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		result, err := c.take(calls, goroutines)
		if err != nil {
			return err
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			return err
		}
	}
}

// take makes the calls of one turn. A turn without calls reads the totals instead.
func (c *caller) take(calls, goroutines int) (result turn.Result, err error) {
	if calls == 0 {
		return c.totals(), nil
	}
	var left atomic.Int64
	left.Store(int64(calls))
	errs := make([]error, goroutines)
	var running sync.WaitGroup
	for g := range goroutines {
		running.Go(func() {
			for errs[g] == nil && left.Add(-1) >= 0 {
				begin := time.Now()
				ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
				errs[g] = c.call(ctx, int(c.calls.Add(1)))
				cancel()
				if goroutines == 1 {
					result.Latencies = append(result.Latencies, time.Since(begin))
				}
			}
		})
	}
	running.Wait()
	return result, errors.Join(errs...)
}

func (c *caller) totals() turn.Result {
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	result := turn.Result{Allocations: memory.Mallocs, Bytes: memory.TotalAlloc}
	if c.client != nil {
		stats := c.client.Stats()
		result.Reported, result.Dropped = stats.Reported, stats.Dropped
	}
	return result
}
