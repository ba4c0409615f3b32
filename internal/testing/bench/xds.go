package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	cachev3 "github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	serverv3 "github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/snapshot"
)

const (
	xdsCluster = "checkout/_all"
	// ackTime lets the server process the last acknowledgements within the measurement.
	ackTime = 200 * time.Millisecond
)

// xdsJob gives both servers the same clients and one EDS resource of the same size.
// Dodona's side includes the store write, the translation and the API's checks.
func xdsJob() (rows []row, err error) {
	const unit = "µs CPU per client"
	peer := side{peerFull.name, func(w, _, endpoints int) (*pusher, error) { return newPeerADS(w, endpoints) }}
	tuned := side{peerTuned.name, func(w, _, endpoints int) (*pusher, error) {
		return newPeerADS(w, endpoints, snapshot.ServerOptions()[1:]...)
	}}
	for _, endpoints := range []int{20, 200} {
		m, err := measurePushes(1, endpoints, pushAndAcknowledge, side{"Dodona", newADS}, peer, tuned)
		if err != nil {
			return nil, err
		}
		work := fmt.Sprintf("one of %d endpoints changes", endpoints)
		rows = append(rows,
			row{work, m[0].cpu, m[1].cpu, unit, peer.name, nil},
			row{work, m[0].cpu, m[2].cpu, unit, tuned.name, nil})
	}
	return rows, nil
}

func pushAndAcknowledge(p *pusher, n int) (each, ms float64, err error) {
	before := cpu()
	_, ms, err = p.push(n)
	time.Sleep(ackTime)
	return float64(cpu()-before) / float64(time.Microsecond) / watchers, ms, err
}

func newADS(watchers, _, endpoints int) (*pusher, error) {
	d, err := newDeployment(endpoints)
	if err != nil {
		return nil, err
	}
	server, err := api.New(api.Options{
		Dev: true, Logger: hclog.NewNullLogger(), Health: health.NewServer(), HostAdmin: &api.HostAdmin{},
		ControlPlane: &api.ControlPlane{Store: d.store, Plane: d.plane, Feeds: d.feeds},
		Checkers:     &api.CheckerControlPlane{}, Workers: &api.WorkerControlPlane{}, PoolAdmin: &api.PoolAdmin{},
		Bounds: api.Bounds{KeepaliveTime: time.Hour}, // pings would be charged to whichever side is being measured
	})
	if err != nil {
		return nil, err
	}
	return d.pusher(server, watchers, endpoints, "ads")
}

func newPeerADS(watchers, endpoints int, options ...grpc.ServerOption) (*pusher, error) {
	cache := cachev3.NewSnapshotCache(true, cachev3.IDHash{}, nil)
	var version uint64
	set := func(n int) (uint64, error) {
		version++
		a := assignment(0, endpoints, 1+n)
		a.ClusterName = xdsCluster
		s, err := cachev3.NewSnapshot(strconv.FormatUint(version, 10), map[resource.Type][]types.Resource{typeURL: {a}})
		if err != nil {
			return 0, err
		}
		return version, cache.SetSnapshot(context.Background(), "watcher", s)
	}
	server := grpc.NewServer(append(options, grpc.MaxConcurrentStreams(250))...)
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(server, serverv3.NewServer(context.Background(), cache, nil))
	p, err := startPusher(server, watchers, "ads", func() (uint64, error) { return set(8079) })
	if err != nil {
		return nil, err
	}
	p.change = set
	return p, nil
}

// watchADS subscribes to the endpoints in the background and acknowledges each response.
func watchADS(conn *grpc.ClientConn, got func(version uint64)) error {
	stream, err := discoveryv3.NewAggregatedDiscoveryServiceClient(conn).StreamAggregatedResources(context.Background())
	if err != nil {
		return err
	}
	names := []string{xdsCluster}
	if err := stream.Send(&discoveryv3.DiscoveryRequest{Node: &corev3.Node{Id: "watcher"}, TypeUrl: typeURL, ResourceNames: names}); err != nil {
		return err
	}
	go func() {
		for frame := []byte(nil); stream.RecvMsg(&frame) == nil; {
			_, text := field(frame, 1)
			_, nonce := field(frame, 5)
			_ = stream.Send(&discoveryv3.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: names, VersionInfo: text, ResponseNonce: nonce})
			version, _ := strconv.ParseUint(strings.TrimPrefix(text, "checkout@"), 10, 64)
			got(version)
		}
	}()
	return nil
}
