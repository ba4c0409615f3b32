//go:build linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	requestInterval = 250 * time.Millisecond // per caller and service
	probeInterval   = 250 * time.Millisecond
	probeTimeout    = time.Second // a slower instance counts as hung
	statusTimeout   = 5 * time.Second

	// The machine is starved in a second in which the observer is this late, or this
	// many threads are runnable per CPU.
	starvedDelay = 500 * time.Millisecond
	starvedLoad  = 10
)

// clients holds an *http.Client for each address.
var clients sync.Map

// fetch sends a GET for a service to an address, which is a forward proxy for egress.
func fetch(address, service, path string, timeout time.Duration) (status int, body string, err error) {
	transport := &http.Transport{IdleConnTimeout: 5 * time.Second}
	target := "http://" + address + path
	if service == "egress" || service == "new" {
		transport.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: address})
		target = "http://" + service + ".test" + path
	}
	client, _ := clients.LoadOrStore([2]string{address, service}, &http.Client{Transport: transport})
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return get(ctx, client.(*http.Client), target, service+".test")
}

func timedOut(err error) bool {
	var network net.Error
	return errors.As(err, &network) && network.Timeout()
}

// send sends one request through a caller and records the result.
func (d *deployment) send(caller, service string) {
	d.record(caller, service, func() (int, string, error) { return fetch(d.addresses[caller], service, "/", 4*upstreamTimeout) })
}

func (d *deployment) record(caller, service string, send func() (status int, body string, err error)) {
	r := request{caller: caller, service: service}
	r.start = d.history.now()
	var err error
	r.status, r.body, err = send()
	if err != nil {
		r.body = err.Error()
	}
	r.refused, r.timedOut = errors.Is(err, syscall.ECONNREFUSED), timedOut(err) || r.status == http.StatusGatewayTimeout
	d.history.record(r)
}

// traffic sends requests at a fixed rate, however long they take.
func (d *deployment) traffic() (tasks []func(context.Context)) {
	for _, caller := range callers {
		for _, service := range d.scenario.targets(caller) {
			tasks = append(tasks, func(ctx context.Context) {
				var all sync.WaitGroup
				defer all.Wait()
				for backoff.Sleep(ctx, requestInterval) == nil {
					all.Go(func() { d.send(caller, service) })
				}
			})
		}
	}
	return append(tasks, d.site.visitors()...)
}

// probes watch the instances, the rollouts and the observer's own scheduling.
func (d *deployment) probes() []func(context.Context) {
	tasks := []func(context.Context){d.watchRollouts, d.watchScheduler}
	if d.sentinels != nil {
		tasks = append(tasks, d.watchAlarms)
	}
	for _, i := range d.history.instances {
		if d.addresses[i.name] == "" {
			continue
		}
		tasks = append(tasks, func(ctx context.Context) {
			for last := false; !last; {
				last = backoff.Sleep(ctx, probeInterval) != nil // one probe follows the last request
				start := d.history.now()
				_, body, err := fetch(d.addresses[i.name], i.service, "/?"+observer, probeTimeout)
				d.history.probed(i.name, probe{span: span{start: start}, ok: body == i.name, hung: timedOut(err)})
			}
		})
	}
	return tasks
}

// watchScheduler records when the machine was too busy for timeouts to mean anything.
func (d *deployment) watchScheduler(ctx context.Context) {
	const samples, interval = 10, 100 * time.Millisecond
	for {
		start, runnable := d.history.now(), 0
		for range samples {
			if backoff.Sleep(ctx, interval) != nil {
				return
			}
			runnable += runnableThreads()
		}
		if now := d.history.now(); now-start > samples*interval+starvedDelay || runnable/samples > starvedLoad*runtime.NumCPU() {
			d.history.starved(span{start, now})
		}
	}
}

func runnableThreads() (n int) {
	var average float64
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscanf(string(text), "%f %f %f %d/", &average, &average, &average, &n)
	return n
}

// watchRollouts polls one host at a time, so that it sees states in their true order.
func (d *deployment) watchRollouts(ctx context.Context) {
	watched := append(slices.Clone(services), siteService)
	for host := 0; backoff.Sleep(ctx, 500*time.Millisecond) == nil; {
		for _, service := range watched {
			start := d.history.now()
			if status, err := d.status(d.Hosts[host], service); err == nil {
				d.history.sawRollout(service, status.GetRollout(), start)
			} else {
				host = (host + 1) % len(d.Hosts)
			}
		}
	}
}

func (d *deployment) status(h *systest.Host, service string) (*donav1.StatusReply, error) {
	ctx, cancel := context.WithTimeout(d.t.Context(), statusTimeout)
	defer cancel()
	return donav1.NewControlPlaneClient(h.Conn).GetStatus(ctx, &donav1.GetStatusRequest{Service: service})
}

// anyStatus returns the status from the first host that has it.
func (d *deployment) anyStatus(service string) (status *donav1.StatusReply, err error) {
	for _, h := range d.Hosts {
		status, err = d.status(h, service)
		if err == nil {
			break
		}
	}
	return status, err
}

func (d *deployment) hostStatus(h *systest.Host) (*donav1.HostStatus, error) {
	ctx, cancel := context.WithTimeout(d.t.Context(), statusTimeout)
	defer cancel()
	return donav1.NewHostAdminClient(h.Conn).GetHost(ctx, &donav1.GetHostRequest{})
}

func (d *deployment) storeState(h *systest.Host) (string, error) {
	status, err := d.hostStatus(h)
	return status.GetStoreState(), err
}
