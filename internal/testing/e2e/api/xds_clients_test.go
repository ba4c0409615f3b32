//go:build linux

package api

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// The gRPC status codes that the clients print.
const (
	appError = "2"
	denied   = "7"
)

// legacyPython names the Python client if it is too old to be sent a ring hash.
const legacyPython = "legacy-python"

// xdsCommands prepares the clients in testdata/xds and returns their commands by name.
func (s *sandbox) xdsCommands() map[string]string {
	var err error
	var python []byte
	for _, name := range []string{"python3", "/usr/bin/python3"} {
		if python, err = exec.Command(name, "-c", "import grpc, sys; print(sys.executable, end='')").Output(); err == nil {
			break
		}
	}
	if err != nil {
		s.Skip("missing tool: python3-grpcio")
	}
	// go build skips the link if its output is up to date.
	dir, client := s.NodePackages("internal/testing/e2e/api/testdata/xds"), s.Checkout(".cache/systest/xds-client")
	if out, err := exec.Command("go", "build", "-C", dir, "-buildvcs=false", "-ldflags=-s -w", "-o", client, ".").CombinedOutput(); err != nil {
		s.Fatalf("go build: %v\n%s", err, out)
	}
	name := "python"
	if exec.Command(string(python), "-c", "import grpc; assert int(grpc.__version__.split('.')[1]) >= 83").Run() != nil {
		name = legacyPython
	}
	return map[string]string{"go": strconv.Quote(client), "node": fmt.Sprintf("node %q", dir+"/client.js"), name: fmt.Sprintf("%q %q", python, dir+"/xds_client.py")}
}

type xdsClient struct {
	name    string
	input   io.Writer
	results *bufio.Reader
}

func (s *sandbox) startXDSClient(name, command string) *xdsClient {
	cmd := s.Command(fmt.Sprintf("GRPC_XDS_BOOTSTRAP=xds.json exec %s 2>logs/%s.log", command, name))
	input, inErr := cmd.StdinPipe()
	output, outErr := cmd.StdoutPipe()
	s.Must(errors.Join(inErr, outErr, cmd.Start()))
	s.Cleanup(func() { _ = cmd.Wait() })
	return &xdsClient{name, input, bufio.NewReader(output)}
}

// callAll has each client make ten calls, and returns the results of all. A result is
// the ID of the endpoint that served, or a status code, and must be among allowed.
func (s *sandbox) callAll(clients []*xdsClient, metadata string, allowed ...string) (all []string) {
	s.Helper()
	for _, c := range clients {
		_, err := fmt.Fprintf(c.input, "{%s}\n", metadata)
		s.Must(err)
	}
	for _, c := range clients {
		line, err := c.results.ReadString('\n')
		results := strings.Fields(line)
		if err != nil || slices.ContainsFunc(results, func(r string) bool { return !slices.Contains(allowed, r) }) {
			s.Fatalf("%s with metadata {%s}: got %v, %v; want only %v", c.name, metadata, results, err, allowed)
		}
		all = append(all, results...)
	}
	return all
}

// converge calls until 30 results in a row are want for every client.
func (s *sandbox) converge(clients []*xdsClient, metadata, want string, meanwhile ...string) {
	s.Helper()
	systest.Until(s, "all calls to result in "+want, func() bool {
		s.Helper()
		for range 3 {
			if slices.ContainsFunc(s.callAll(clients, metadata, append(meanwhile, want)...), func(r string) bool { return r != want }) {
				return false
			}
		}
		return true
	})
}

// callDuring keeps the clients busy while a script runs, and returns its output.
func (s *sandbox) callDuring(clients []*xdsClient, script string, allowed ...string) string {
	s.Helper()
	var out []byte
	var done atomic.Bool
	var running sync.WaitGroup
	cmd := s.Command(script)
	running.Go(func() {
		out, _ = cmd.CombinedOutput() // callers check the output
		done.Store(true)
	})
	s.Cleanup(running.Wait)
	systest.Until(s, script+" to exit", func() bool {
		s.Helper()
		s.callAll(clients, "", allowed...)
		return done.Load()
	})
	return string(out)
}

// serveName registers an endpoint of web that responds with its ID, or with failure.
// Its variant is the ID up to the first dot.
func (s *sandbox) serveName(registry *dona.Client, id, region string, failure error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.Must(err)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := errors.Join(stream.RecvMsg(&wrapperspb.StringValue{}), failure); err != nil {
			return err
		}
		return stream.SendMsg(wrapperspb.String(id))
	}))
	go func() { _ = server.Serve(listener) }()
	s.Cleanup(server.Stop)
	s.registerName(registry, id, region, listener.Addr().String())
}

func (s *sandbox) registerName(registry *dona.Client, id, region, address string) {
	variant, _, _ := strings.Cut(id, ".")
	registration, err := registry.Register(s.Context(), dona.OwnEndpoint{Service: "web", ID: id, Variant: variant, Region: region, Address: address})
	s.Must(err)
	s.Must(registration.Wait(s.Context()))
}
