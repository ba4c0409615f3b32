package main

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

type etcdFigures struct {
	name         string
	small, large etcdUsage
}

type etcdUsage struct {
	usage
	renewals float64 // per second
}

// measureEtcd runs once for both stores.
var measureEtcd = sync.OnceValues(func() (f etcdFigures, err error) {
	var named sync.Once
	f.small, f.large, err = bothScales(scaled(1000), func(services int) (u etcdUsage, err error) {
		err = withSite(func(s *site) error {
			version, err := s.startEtcd()
			if err == nil {
				named.Do(func() { f.name = "etcd " + version })
				u, err = s.etcdLeases(services)
			}
			return err
		})
		return u, err
	})
	return f, err
})

func (s *site) startEtcd() (version string, err error) {
	peer, err := loopback.Free()
	if err != nil {
		return "", err
	}
	url := "https://" + s.address
	if *fleetPlain {
		url = "http://" + s.address
	}
	if s.server, err = s.spawn("server", "etcd", "--data-dir", s.path("data"),
		"--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", "http://"+peer, "--initial-advertise-peer-urls", "http://"+peer, "--initial-cluster", "default=http://"+peer,
		"--client-cert-auth", "--cert-file", s.path("id/cert.pem"), "--key-file", s.path("id/key.pem"), "--trusted-ca-file", s.path("id/bundle.pem")); err != nil {
		return "", err
	}
	conn, err := s.dial("admin/bench")
	if err != nil {
		return "", err
	}
	err = retry(time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		status, err := etcdserverpb.NewMaintenanceClient(conn).Status(ctx, &etcdserverpb.StatusRequest{})
		version = status.GetVersion()
		return err
	})
	return version, err
}

// etcdLeases gives etcd the connections, streams and heartbeats that the host gets.
func (s *site) etcdLeases(services int) (u etcdUsage, err error) {
	var renewals atomic.Int64
	conns := make([]*grpc.ClientConn, services)
	if err := spread(services, 0, func(i int) (err error) {
		if conns[i], err = s.dial("svc/" + serviceName(i)); err != nil {
			return err
		}
		return cmp.Or(s.etcdWatch(conns[i], serviceName(i)), s.etcdRegister(conns[i], serviceName(i), 0, &renewals))
	}); err != nil {
		return u, err
	}
	if err := spread(services*(endpointsPerService-1), heartbeat, func(i int) error {
		return s.etcdRegister(conns[i%services], serviceName(i%services), 1+i/services, &renewals)
	}); err != nil {
		return u, err
	}
	time.Sleep(min(*fleetWarmUp, heartbeat))
	renewals.Store(0)
	u.usage, err = s.measure("", *fleetSample)
	u.renewals = float64(renewals.Load()) / fleetSample.Seconds()
	return u, err
}

func (s *site) etcdWatch(conn *grpc.ClientConn, service string) error {
	stream, err := etcdserverpb.NewWatchClient(conn).Watch(s.ctx)
	if err != nil {
		return err
	}
	go func() {
		for err := error(nil); err == nil; {
			_, err = stream.Recv()
		}
	}()
	return stream.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{
		CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte(service + "/"), RangeEnd: []byte(service + "0")},
	}})
}

func (s *site) etcdRegister(conn *grpc.ClientConn, service string, endpoint int, renewals *atomic.Int64) error {
	leases := etcdserverpb.NewLeaseClient(conn)
	lease, err := leases.LeaseGrant(s.ctx, &etcdserverpb.LeaseGrantRequest{TTL: 3600}) // a backlog during setup must not expire it
	if err != nil {
		return err
	}
	stream, err := leases.LeaseKeepAlive(s.ctx)
	if err != nil {
		return err
	}
	go func() { // a failure shows as missing renewals
		for {
			time.Sleep(time.Until(time.Now().Add(heartbeat).Round(100 * time.Millisecond))) // as the SDK does
			if stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: lease.ID}) != nil {
				return
			}
			if _, err := stream.Recv(); err != nil {
				return
			}
			renewals.Add(1)
		}
	}()
	_, err = etcdserverpb.NewKVClient(conn).Put(s.ctx, &etcdserverpb.PutRequest{
		Key: fmt.Appendf(nil, "%s/endpoint-%d", service, endpoint), Value: []byte(endpointAddress + " v1 " + fleetRegion), Lease: lease.ID,
	})
	return err
}
