package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	proxyRounds = 5
	// originHeader tells the two origins of a site apart.
	originHeader = "X-Origin"
)

// proxyJob compares reverse proxies in front of two nginx origins, which are the stable
// variant and the canary of a rollout.
func proxyJob() ([]row, string, error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, "", err
	}
	client, err := s.startProxyHost()
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = client.Close() }()
	cert, err := s.writeCertificate()
	if err != nil {
		return nil, "", err
	}
	site := proxySetup{stage: s, service: "site", cert: cert, generated: true}
	plain := proxySetup{stage: s, service: "web"}
	if err := cmp.Or(site.startRollout(client), plain.startRollout(client)); err != nil {
		return nil, "", err
	}
	secure := plain
	secure.cert = cert

	siteRows, err := site.rows([]proxyLoad{siteLoad})
	if err != nil {
		return nil, "", err
	}
	plainRows, err := plain.rows(plainLoads)
	if err != nil {
		return nil, "", err
	}
	tlsRows, err := secure.rows(tlsLoads)
	return slices.Concat(siteRows, plainRows, tlsRows), "", err
}

// startProxyHost builds the programs, starts a host and connects to it.
func (s *stage) startProxyHost() (client *dona.Client, err error) {
	if err := build(s.dir, "-ldflags=-s -w", "./cmd/dona", "./cmd/dona-host"); err != nil {
		return nil, err
	}
	if err := s.startHost(); err != nil {
		return nil, err
	}
	s.conn, err = grpc.NewClient(s.host, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	return dona.Dial(context.Background(), s.host)
}

// startOrigins registers two variants, which one nginx serves with additional directives.
func (s *stage) startOrigins(client *dona.Client, service, directives string) (origins []string, err error) {
	for _, variant := range []string{"v1", "v2"} {
		address, err := loopback.Free()
		if err != nil {
			return nil, err
		}
		origins = append(origins, address)
		if _, err := client.Register(context.Background(), dona.OwnEndpoint{Service: service, ID: variant, Variant: variant, Address: address}); err != nil {
			return nil, err
		}
	}
	_, _, err = s.startNginx(service+"-origin", fmt.Sprintf("server { listen %s backlog=4096; listen %s backlog=4096; %s return 200 %s; }",
		origins[0], origins[1], directives, strings.Repeat("x", farBody)))
	return origins, err
}

// startRollout starts the origins, and a rollout that stays at 50%.
func (s *proxySetup) startRollout(client *dona.Client) (err error) {
	directives := ""
	if s.generated {
		directives = "default_type text/html; add_header " + originHeader + " $server_port;"
	}
	if s.api {
		directives = apiDirectives()
	}
	// break skips the fixed response.
	directives += s.ifPage("root page; types { text/css css; text/javascript js; application/json json; } break;")
	s.origins, err = s.startOrigins(client, s.service, directives)
	if err != nil {
		return err
	}
	return s.until("the rollout to start", func() error {
		_, err := donav1.NewControlPlaneClient(s.conn).StartRollout(context.Background(), &donav1.StartRolloutRequest{
			Service: s.service, StableVariant: "v1", CanaryVariant: "v2", Steps: []uint32{50, 100}, StepSeconds: 3600,
			MaxErrorPercent: comparegate.NoErrorLimit, Analysis: []*donav1.AnalysisQuery{comparegate.Query()}, Rehearse: &s.generated,
			Inspect: &s.inspect,
		})
		return err
	})
}

// checkRollout fails unless the rollout is still running and has seen traffic.
func (s proxySetup) checkRollout() error {
	status, err := donav1.NewControlPlaneClient(s.conn).GetStatus(context.Background(), &donav1.GetStatusRequest{Service: s.service})
	if rollout := status.GetRollout(); rollout.GetState() != donav1.RolloutStatus_STATE_PROGRESSING || rollout.CanaryRequests == 0 {
		return errors.Join(err, fmt.Errorf("the rollout did not measure the traffic: %v", rollout))
	}
	if s.generated && status.GetConfig().GetRehearsal() == nil {
		return errors.New("the proxy was not told to rehearse")
	}
	return nil
}

// startProxies starts every proxy, and waits until probe succeeds for it.
func (s proxySetup) startProxies(probe func(*contender) error) (err error) {
	s.proxies = s.contenders()
	for _, p := range s.proxies {
		if p.address, err = loopback.Free(); err != nil {
			return err
		}
		if p.pid, p.stop, err = p.start(p.address); err != nil {
			return err
		}
		if err := s.until(p.name+" to respond", func() error { return probe(p) }); err != nil {
			return err
		}
	}
	return nil
}

// awaitRehearsal waits until both variants get visitors, and returns one of each.
func (s proxySetup) awaitRehearsal() (visitors [][]string, err error) {
	err = s.until("the rehearsal to pass", func() (err error) {
		time.Sleep(time.Second) // each attempt opens 100 connections
		visitors, err = returningVisitors(s.url(s.proxies[0]))
		return err
	})
	return visitors, err
}

// rows starts every proxy, measures each load, and stops the proxies again.
func (s proxySetup) rows(loads []proxyLoad) (rows []row, err error) {
	err = s.startProxies(func(p *contender) error {
		_, err := loads[0].cpuPerRequest(p.pid, s.url(p))
		return err
	})
	for _, p := range s.proxies {
		defer s.halt(p)
	}
	if err != nil {
		return nil, err
	}
	for _, load := range loads {
		measured, err := s.cpuRows(load)
		if err != nil {
			return nil, err
		}
		rows = append(rows, measured...)
	}
	if s.cert == "" {
		memory, err := s.memoryRows("peak RSS, 1,000 connections")
		if err != nil {
			return nil, err
		}
		rows = append(rows, memory...)
	}
	return rows, s.checkRollout()
}

// cpuRows compares the CPU time with that of each peer, and its two parts with those of the first.
func (s proxySetup) cpuRows(load proxyLoad) ([]row, error) {
	if s.generated {
		var err error
		if load.visitors, err = s.awaitRehearsal(); err != nil {
			return nil, err
		}
	}
	var sides []func() (float64, error)
	var before []cpuTicks
	for _, p := range s.proxies {
		sides = append(sides, func() (float64, error) { return load.cpuPerRequest(p.pid, s.url(p)) })
		before = append(before, ticksOf(p.pid))
	}
	cpu, err := turns(proxyRounds, sides...)
	if err != nil {
		return nil, err
	}
	// The kernel tells the parts apart only by clock ticks, so their shares come from all rounds.
	var user, kernel [2]float64
	for i := range user {
		user[i] = cpu[i] * ticksOf(s.proxies[i].pid).userShareSince(before[i])
		kernel[i] = cpu[i] - user[i]
	}
	return slices.Concat(
		s.compare(load.name, "µs CPU", cpu),
		s.compare("of that, user time", "µs CPU", user[:]),
		s.compare("of that, kernel time", "µs CPU", kernel[:]),
	), nil
}

func (s proxySetup) memoryRows(name string) ([]row, error) {
	var memory []float64
	for _, p := range s.proxies {
		peak, err := procBytes(p.pid, "status", "VmHWM:")
		if err != nil {
			return nil, err
		}
		memory = append(memory, peak/1e6)
	}
	return s.compare(name, "MB", memory), nil
}

// compare has a row for each figure but the first, which is Dodona's.
func (s proxySetup) compare(work, unit string, figures []float64) (rows []row) {
	for i, peer := range figures[1:] {
		rows = append(rows, row{work: work, ours: figures[0], peer: peer, unit: unit, what: s.proxies[i+1].name})
	}
	return rows
}
