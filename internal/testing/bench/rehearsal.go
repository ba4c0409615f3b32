package main

import (
	"context"
	"errors"

	"github.com/dodona-project/dodona/internal/process/loopback"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// rehearsalRounds is high, because the difference is small.
const rehearsalRounds = 21

// rehearsalJob measures what remembering pages costs. Two proxies serve the same origin, as a
// service that rehearses and as one that does not.
func rehearsalJob() ([]row, error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, err
	}
	client, err := s.startProxyHost()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	origins, err := s.startOrigins(client, "web", "")
	if err != nil {
		return nil, err
	}
	var sides []func() (float64, error)
	for _, e := range []dona.OwnEndpoint{{Service: "rehearsed", Rehearse: true}, {Service: "plain"}} {
		e.ID, e.Variant, e.Address, e.AutoRollout = "v1", "v1", origins[0], true
		measure, err := s.startSite(client, e)
		if err != nil {
			return nil, err
		}
		sides = append(sides, measure)
	}
	cpu, err := turns(rehearsalRounds, sides...)
	if err != nil {
		return nil, err
	}
	return []row{{work: plainLoads[0].name, ours: cpu[0], peer: cpu[1], unit: "µs CPU", what: "without rehearse"}}, nil
}

// startSite registers an endpoint and starts its proxy. measure returns the CPU time per request.
func (s *stage) startSite(client *dona.Client, e dona.OwnEndpoint) (measure func() (float64, error), err error) {
	if _, err := client.Register(context.Background(), e); err != nil {
		return nil, err
	}
	address, err := loopback.Free()
	if err != nil {
		return nil, err
	}
	pid, _, err := s.program(e.Service, s.dir+"/dona", "proxy", "--host", s.host, "--listen", address, "--service", e.Service)
	if err != nil {
		return nil, err
	}
	measure = func() (float64, error) { return plainLoads[0].cpuPerRequest(pid, "http://"+address+"/") }
	return measure, s.until(e.Service+" to respond", func() error {
		status, err := donav1.NewControlPlaneClient(s.conn).GetStatus(context.Background(), &donav1.GetStatusRequest{Service: e.Service})
		if err != nil {
			return err
		}
		if rehearses := status.GetConfig().GetRehearsal() != nil; rehearses != e.Rehearse {
			return errors.New("the snapshot does not have the service's rehearse setting")
		}
		_, err = measure()
		return err
	})
}
