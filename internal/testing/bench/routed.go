package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/testing/bench/routedcall/turn"
	"github.com/dodona-project/dodona/sdk/dona"
)

var (
	routedProfiles = flag.String("profiles", "", "call: write each caller's CPU profile to this directory")
	routedMethods  = flag.String("methods", "gRPC,GET,POST", "call: the kinds of call to measure")
)

// routedStage is a host, and the endpoints of an HTTP and a gRPC service.
type routedStage struct {
	*stage
	servers   *readers
	addresses map[string][]string // by service, in the order of turn.Regions
}

// routedJob measures a whole call through the Go SDK.
func routedJob() (rows []row, err error) {
	base, err := newStage()
	defer base.end()
	if err != nil {
		return nil, err
	}
	s := &routedStage{stage: base, addresses: map[string][]string{}}
	client, err := s.startProxyHost()
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	if out, err := exec.Command("go", "build", "-o", s.dir+"/", "./routedcall").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("go build: %w\n%s", err, out)
	}
	if s.servers, err = s.startProcess("-serve"); err != nil {
		return nil, err
	}
	defer s.servers.end()
	if err := errors.Join(s.register(client), s.configure(turn.HTTPService), s.configure(turn.GRPCService)); err != nil {
		return nil, err
	}
	for method := range strings.SplitSeq(*routedMethods, ",") {
		measured, err := s.measure(method)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", method, err)
		}
		rows = append(rows, measured...)
	}
	return rows, nil
}

func (s *routedStage) startProcess(args ...string) (*readers, error) {
	return startPiped(exec.Command(s.dir+"/routedcall", args...))
}

func (s *routedStage) register(client *dona.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	for _, region := range turn.Regions {
		line, err := s.servers.line()
		if err != nil {
			return err
		}
		for i, service := range []string{turn.HTTPService, turn.GRPCService} {
			address := strings.Fields(line)[i]
			s.addresses[service] = append(s.addresses[service], address)
			r, err := client.Register(context.Background(), dona.OwnEndpoint{Service: service, ID: region, Variant: "v1", Region: region, Address: address})
			if err == nil {
				err = r.Wait(ctx)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// configure gives a service its residency policy and its flag.
func (s *routedStage) configure(service string) error {
	for _, args := range [][]string{
		{"policy", "set", service, "--region", strings.Join(turn.Regions[:2], ","), "--rule-id", "eu-only"},
		{"flag", "set", service, turn.Flag, "--type", "bool", "--default", "false", "--match", "country in CH,DE -> true", "--value", "true", "--percent", "50"},
	} {
		if out, err := exec.Command(s.dir+"/dona", append(args, "--host", s.host)...).CombinedOutput(); err != nil {
			return fmt.Errorf("dona %s: %w\n%s", strings.Join(args, " "), err, out)
		}
	}
	return nil
}

// startSidecar starts an nginx that balances over two endpoints, and waits until it listens.
func (s *routedStage) startSidecar(method string, endpoints []string) (*contender, error) {
	address, err := loopback.Free()
	if err != nil {
		return nil, err
	}
	protocol, pass := "", `proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection "";`
	if method == "gRPC" {
		protocol, pass = "http2", "grpc_pass grpc://origin;"
	}
	sidecar := &contender{address: address}
	sidecar.pid, sidecar.stop, err = s.startNginx("sidecar", fmt.Sprintf(`upstream origin { server %s; server %s; keepalive 128; keepalive_requests 100000000; }
server { listen %s %s; location / { %s } }`, endpoints[0], endpoints[1], address, protocol, pass))
	if err != nil {
		return nil, err
	}
	return sidecar, s.until("nginx to listen", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// measure starts a caller for each way to make a call, with the SDK first, and compares them.
func (s *routedStage) measure(method string) ([]row, error) {
	endpoints := s.addresses[turn.HTTPService][:2]
	if method == "gRPC" {
		endpoints = s.addresses[turn.GRPCService][:2]
	}
	sidecar, err := s.startSidecar(method, endpoints)
	if err != nil {
		return nil, err
	}
	defer s.halt(sidecar)
	sides := []*routedSide{
		{name: "SDK", route: "sdk", addresses: []string{s.host}, host: s.hostPID},
		{name: "direct", route: "direct", addresses: endpoints},
		{name: "nginx sidecar", route: "direct", addresses: []string{sidecar.address}, sidecar: sidecar.pid},
	}
	if method == "gRPC" {
		sides = append(sides, &routedSide{name: "grpc-go xDS", route: "xds", addresses: []string{s.host}})
	}
	for _, side := range sides {
		args := []string{"-method", method, "-route", side.route}
		if *routedProfiles != "" {
			args = append(args, "-profile", filepath.Join(*routedProfiles, method+"-"+strings.Fields(side.name)[0]+".pprof"))
		}
		if side.caller, err = s.startProcess(append(args, side.addresses...)...); err != nil {
			return nil, err
		}
		defer side.caller.end()
		side.servers = s.servers.cmd.Process.Pid
	}
	return compareRouted(method, sides)
}
