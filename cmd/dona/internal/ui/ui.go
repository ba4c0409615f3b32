// Package ui serves the web console on loopback for "dona ui". It translates the
// console's JSON requests to gRPC calls with the operator's credential, which never
// reaches the browser.
package ui

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/dodona-project/dodona/host/ui"
	_ "github.com/dodona-project/dodona/proto/controlplane/v1" // registers the descriptors
	_ "github.com/dodona-project/dodona/proto/dona/v1"
)

const maxRequestBytes = 4 << 20

// Handler serves the console and only the RPCs that it uses. Every call must carry key
// as a bearer token, which keeps out other local users and other web pages.
func Handler(conn grpc.ClientConnInterface, key string) (http.Handler, error) {
	mux := http.NewServeMux()
	ui.Mount(mux)
	for _, name := range ui.Methods() {
		desc, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name[1:], "/", ".")))
		if err != nil {
			return nil, fmt.Errorf("console method %s: %w", name, err)
		}
		mux.Handle("POST "+name, &method{conn, key, name, desc.(protoreflect.MethodDescriptor)})
	}
	return http.NewCrossOriginProtection().Handler(mux), nil
}

type method struct {
	conn      grpc.ClientConnInterface
	key, name string
	desc      protoreflect.MethodDescriptor
}

// ServeHTTP responds in the format of the host's HTTP API.
func (m *method) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	out, started := json.NewEncoder(w), false
	request, err := m.read(w, r)
	if err == nil {
		err = m.call(ctx, request, func(reply json.RawMessage) error {
			started = true
			if !m.desc.IsStreamingServer() {
				return out.Encode(reply)
			}
			return errors.Join(out.Encode(map[string]any{"result": reply}), http.NewResponseController(w).Flush())
		})
	}
	if err == nil {
		return
	}
	code, message := connect.Code(status.Code(err)), status.Convert(err).Message()
	if started {
		_ = out.Encode(map[string]any{"error": map[string]string{"code": code.String(), "message": message}})
		return
	}
	_ = connecthttp.NewErrorWriter().Write(w, r, connect.NewError(code, message))
}

func (m *method) read(w http.ResponseWriter, r *http.Request) (*dynamicpb.Message, error) {
	if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+m.key)) != 1 {
		return nil, status.Error(codes.Unauthenticated, "open the link that dona ui printed; it changes on every start")
	}
	request := dynamicpb.NewMessage(m.desc.Input())
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err == nil {
		err = protojson.Unmarshal(body, request)
	}
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "invalid request: %v", err)
	}
	return request, nil
}

// call passes each response to send. A unary call is a stream of one response.
func (m *method) call(ctx context.Context, request any, send func(json.RawMessage) error) error {
	stream, err := m.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, m.name)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(request); err != nil {
		return err
	}
	for {
		reply := dynamicpb.NewMessage(m.desc.Output())
		if err := stream.RecvMsg(reply); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		data, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(reply)
		if err != nil {
			return err
		}
		if err := send(data); err != nil {
			return err
		}
	}
}
