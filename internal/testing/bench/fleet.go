package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	fleetGroup = "fleet"
	// slowStart is the warm-up after which new endpoints have their final weight and plan.
	slowStart           = 46 * time.Second
	heartbeat           = 5 * time.Second
	endpointsPerService = 10
	fleetPatience       = 2 * time.Minute
)

var (
	fleetParts    = flag.String("parts", "reports,overload,failover,leases,import,traffic", "fleet: parts to run")
	fleetStores   = flag.String("stores", "embedded,redis", "fleet: stores to run them on")
	fleetScale    = flag.Float64("scale", 1, "fleet: factor for all sizes, 0.01 to 1")
	fleetDuration = flag.Duration("duration", 10*time.Minute, "fleet: length of the reports measurement; use whole minutes, the audit summary interval")
	fleetSample   = flag.Duration("sample", time.Minute, "fleet: length of the other CPU measurements")
	fleetWarmUp   = flag.Duration("warmup", slowStart, "fleet: wait before measuring; the default outlasts slow start")
	fleetBaseline = flag.Bool("baseline", true, "fleet: also measure etcd")
	earlierHost   = flag.String("host", "", "fleet: also run the reports part with this dona-host program, such as an earlier release")
	fleetBounded  = flag.Bool("boundaries", false, "fleet: spread the endpoints and clients over three regions, each a boundary except on the host of -host")
	fleetPlain    = flag.Bool("plaintext", false, "fleet: run without TLS, with a development host")
	fleetPerBatch = flag.Bool("audit-per-batch", false, "fleet: write audit entries for every report instead of summaries")
	fleetProfile  = flag.String("profile", "", "fleet: write the host's CPU and heap profiles to this directory")
)

// fleetJobs has one job per part and store.
func fleetJobs() (all []job) {
	for _, part := range []struct {
		name, does string
		run        func(store string) ([]row, string, error)
	}{
		{"reports", "SDK clients reporting to one mTLS host", fleetReports},
		{"overload", "rolling back a bad canary under overload and with a full store", fleetOverload},
		{"leases", "heartbeating endpoints on one mTLS host", fleetLeases},
		{"import", "importing proxies and running their first checks", fleetImport},
		{"traffic", "workers reporting outcomes to one mTLS host that keeps totals", fleetTraffic},
	} {
		for _, store := range []string{"embedded", "redis"} {
			all = append(all, job{fleetJobName(part.name, store), part.does, func() ([]row, string, error) { return part.run(store) }, true})
		}
	}
	return append(all, job{fleetJobName("failover", "redis"), "killing one of two mTLS hosts during ten rollouts", fleetFailover, true})
}

func fleetJobName(part, store string) string { return fleetGroup + "-" + part + "-" + store }

// runFleet runs every selected job, even if one fails. The page combines their results, so it is edited by hand.
func runFleet() (err error) {
	if !(*fleetScale >= 0.01 && *fleetScale <= 1) || min(*fleetDuration, *fleetSample) < time.Second {
		return errors.New("-scale must be between 0.01 and 1, and -duration and -sample at least 1s")
	}
	var names []string
	for part := range strings.SplitSeq(*fleetParts, ",") {
		for store := range strings.SplitSeq(*fleetStores, ",") {
			if part == "failover" && store == "embedded" {
				continue // it has only one host
			}
			name := fleetJobName(part, store)
			if !slices.ContainsFunc(jobs, func(j job) bool { return j.name == name }) {
				return fmt.Errorf("no part %q on store %q; -parts accepts %s and -stores accepts %s", part, store, flag.Lookup("parts").DefValue, flag.Lookup("stores").DefValue)
			}
			names = append(names, name)
		}
	}
	for _, name := range names {
		err = errors.Join(err, run(name, ""))
	}
	return err
}

// fleetCommand is the command that repeats this run.
func fleetCommand() string {
	command := "make bench JOB=" + flag.Lookup("job").Value.String()
	var args []string
	flag.Visit(func(f *flag.Flag) {
		if f.Name != "job" && f.Name != "write" && f.Name != "profile" {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	if len(args) > 0 {
		command += " ARGS='" + strings.Join(args, " ") + "'"
	}
	return command
}

func scaled(n int) int { return max(1, int(float64(n)**fleetScale+0.5)) }

func serviceName(i int) string { return fmt.Sprintf("service-%04d", i) }

// spread starts n calls evenly over a period, at most 64 at a time, and waits for them.
func spread(n int, period time.Duration, do func(i int) error) error {
	errs, slots, begin := make([]error, n), make(chan struct{}, 64), time.Now()
	var wg sync.WaitGroup
	for i := range n {
		time.Sleep(time.Until(begin.Add(period * time.Duration(i) / time.Duration(n))))
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = do(i)
			<-slots
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// retry calls try until it succeeds, or returns its last error after the limit.
func retry(limit, pause time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit+10*time.Second)
	defer cancel()
	for deadline := time.Now().Add(limit); ; time.Sleep(pause) {
		if err := try(ctx); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// bothScales measures a tenth of a size and the full size concurrently, on separate servers.
func bothScales[T any](full int, measure func(size int) (T, error)) (small, large T, err error) {
	var results [2]T
	err = spread(2, 0, func(i int) (err error) {
		results[i], err = measure([]int{max(full/10, 1), full}[i])
		return err
	})
	return results[0], results[1], err
}
