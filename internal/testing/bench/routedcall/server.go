package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/dodona-project/dodona/internal/testing/bench/routedcall/turn"
)

var (
	payload     = make([]byte, 1024)
	errExcluded = errors.New("the residency policy excludes this endpoint")
)

// endpoint responds with 1 KiB, over HTTP and gRPC.
type endpoint struct {
	grpc_testing.UnimplementedTestServiceServer
	excluded bool
}

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if e.excluded {
		http.Error(w, errExcluded.Error(), http.StatusForbidden)
		return
	}
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/octet-stream")
	_, _ = w.Write(payload)
}

func (e endpoint) UnaryCall(context.Context, *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
	if e.excluded {
		return nil, errExcluded
	}
	return &grpc_testing.SimpleResponse{Payload: &grpc_testing.Payload{Body: payload}}, nil
}

// serve prints one line for each region, with an HTTP and a gRPC address.
func serve() error {
	for i := range turn.Regions {
		e := endpoint{excluded: i == len(turn.Regions)-1}
		forHTTP, httpErr := net.Listen("tcp", "127.0.0.1:0")
		forGRPC, grpcErr := net.Listen("tcp", "127.0.0.1:0")
		if err := errors.Join(httpErr, grpcErr); err != nil {
			return err
		}
		server := grpc.NewServer()
		grpc_testing.RegisterTestServiceServer(server, e)
		go func() { _ = server.Serve(forGRPC) }()
		go func() { _ = http.Serve(forHTTP, e) }()
		fmt.Println(forHTTP.Addr(), forGRPC.Addr())
	}
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}
