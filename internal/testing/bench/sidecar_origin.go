package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// originEnv makes this program an application, with a list of PROTOCOL=ADDRESS.
const originEnv = "DONA_BENCH_ORIGIN"

// The protocols of the sidecar job, which are also the names of its services.
const (
	overHTTP = "http"
	overGRPC = "grpc"
	overTCP  = "tcp"
)

var sidecarProtocols = []string{overHTTP, overGRPC, overTCP}

const echoMethod = "/bench.Echo/Echo"

// asOrigin serves until the process is stopped. Every server returns what it gets.
func asOrigin() {
	servers := strings.Fields(os.Getenv(originEnv))
	if len(servers) == 0 {
		return
	}
	failed := make(chan error)
	for _, server := range servers {
		protocol, address, _ := strings.Cut(server, "=")
		go func() { failed <- serveOrigin(protocol, address) }()
	}
	fmt.Fprintln(os.Stderr, "origin:", <-failed)
	os.Exit(1)
}

func serveOrigin(protocol, address string) error {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	switch protocol {
	case overHTTP:
		return http.Serve(l, http.HandlerFunc(echoHTTP))
	case overGRPC:
		server := grpc.NewServer()
		server.RegisterService(&grpc.ServiceDesc{ServiceName: "bench.Echo", Methods: []grpc.MethodDesc{{MethodName: "Echo", Handler: echoGRPC}}}, nil)
		return server.Serve(l)
	}
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			_, _ = io.Copy(conn, conn) // the caller notices a failure
			_ = conn.Close()
		}()
	}
}

// echoHTTP responds to GET /N with N bytes of the pattern.
func echoHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if r.Method == http.MethodGet {
		var size int
		size, err = strconv.Atoi(r.URL.Path[1:])
		body = pattern()[:size]
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = w.Write(body)
}

func echoGRPC(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	message := new(wrapperspb.BytesValue)
	return message, decode(message)
}
