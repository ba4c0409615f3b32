//go:build linux

package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/internal/process/logqueue"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// programs are what the test binary runs if its first argument names one.
var programs = map[string]func(args []string) error{"app": serveApp, "sdk": serveSDKClient}

// serveApp responds with its name. The bad variant fails every request but passes
// its health checks. A file named NAME.CHECK makes the path /CHECK fail or hang, and
// NAME.broken makes the variant bad. In a scenario with a boundary, it logs the callers' requests.
func serveApp(args []string) error {
	name, variant, address, dir := args[0], args[1], args[2], args[3]
	return http.ListenAndServe(address, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" {
			status := http.StatusOK
			if _, err := os.Stat(filepath.Join(dir, name+".broken")); err == nil || variant == "bad" {
				status = http.StatusInternalServerError
			}
			if r.URL.RawQuery != observer {
				logAccess(dir, access{name, status})
			}
			w.WriteHeader(status)
		} else if mode, err := os.ReadFile(filepath.Join(dir, name+"."+filepath.Base(r.URL.Path))); err == nil {
			if string(mode) == "hang" {
				<-r.Context().Done()
			}
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, name)
	}))
}

// serveSDKClient calls the service in each request's Host header through the SDK.
func serveSDKClient(args []string) error {
	address, identityDir, cacheDir := args[0], args[1], args[2]
	encoding.RegisterCodecV2(skewedCodec{encoding.GetCodecV2(protocodec.Name), args[3]})
	stderr := logqueue.Stderr(os.Stderr)                                            // the SDK uses whatever logger its application has
	source, err := svidfile.Open(identityDir, svidfile.Options{AllowExpired: true}) // as in the SDK guide
	if err != nil {
		return err
	}
	client, err := dona.Dial(context.Background(), os.Getenv("DONA_HOST"), dona.WithIdentity(source),
		dona.WithCaller("", args[4]), dona.WithCacheDir(cacheDir), dona.WithLogger(slog.New(slog.NewTextHandler(stderr, nil))))
	if err != nil {
		return err
	}
	services := &http.Client{Transport: client.Transport(dona.TransportConfig{Timeout: upstreamTimeout})}
	defer client.Close()
	return serveUntilTerminated(address, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host == "stock.test" { // of the rules scenario
			if flag, err := client.Service("stock").Flag(r.Context(), featureFlag, dona.Request{Unit: "user"}); err == nil && flag.Value.Bool(false) {
				r.URL.RawQuery += "&" + featureFlag
			}
		}
		status, body, err := forward(r, services)
		switch {
		case errors.Is(err, dona.ErrUpstreamTimeout):
			status, body = http.StatusGatewayTimeout, err.Error()
		case errors.As(err, new(*dona.UnavailableError)), errors.As(err, new(*dona.DeniedError)), errors.Is(err, dona.ErrNoData):
			status, body = http.StatusServiceUnavailable, err.Error()
		case err != nil:
			status, body = http.StatusBadGateway, err.Error()
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
}

// serveUntilTerminated finishes the requests in flight after SIGTERM.
func serveUntilTerminated(address string, handler http.Handler) error {
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	server := &http.Server{Addr: address, Handler: handler}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-terminated.Done():
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*upstreamTimeout)
	defer cancel()
	return errors.Join(context.Cause(terminated), server.Shutdown(ctx))
}

func forward(r *http.Request, services *http.Client) (status int, body string, err error) {
	content, err := io.ReadAll(r.Body)
	if err != nil {
		return 0, "", err
	}
	url := "http://" + strings.TrimSuffix(r.Host, ".test") + r.URL.RequestURI()
	return call(r.Context(), services, r.Method, url, "", bytes.NewReader(content))
}

// sdkClock is the file with the offset of the SDK client's clock, such as 30s.
const sdkClock = "sdk.clock"

// skewedCodec makes reports look as if they came from a machine with a wrong clock.
type skewedCodec struct {
	encoding.CodecV2
	offsetFile string
}

func (c skewedCodec) Marshal(message any) (mem.BufferSlice, error) {
	batch, isReport := message.(*donav1.StatsBatch)
	if !isReport {
		return c.CodecV2.Marshal(message)
	}
	text, err := os.ReadFile(c.offsetFile)
	if err != nil || len(text) == 0 { // the clock is right
		return c.CodecV2.Marshal(message)
	}
	offset, err := time.ParseDuration(string(text))
	if err != nil {
		return nil, err
	}
	batch = proto.CloneOf(batch)
	shiftTimes(batch.ProtoReflect(), offset)
	return c.CodecV2.Marshal(batch)
}

// shiftTimes adds offset to every timestamp of a message and of the messages in it.
func shiftTimes(message protoreflect.Message, offset time.Duration) {
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case strings.HasSuffix(string(field.Name()), "unix_ms"):
			message.Set(field, protoreflect.ValueOfInt64(value.Int()+offset.Milliseconds()))
		case field.IsList() && field.Message() != nil:
			for i := range value.List().Len() {
				shiftTimes(value.List().Get(i).Message(), offset)
			}
		case field.Message() != nil && !field.IsMap():
			shiftTimes(value.Message(), offset)
		}
		return true
	})
}

// get returns the status and body of a GET. host overrides the Host header.
func get(ctx context.Context, client *http.Client, url, host string) (status int, body string, err error) {
	return call(ctx, client, http.MethodGet, url, host, nil)
}

func call(ctx context.Context, client *http.Client, method, url, host string, content io.Reader) (status int, body string, err error) {
	request, err := http.NewRequestWithContext(ctx, method, url, content)
	if err != nil {
		return 0, "", err
	}
	if host != "" {
		request.Host = host
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, "", fmt.Errorf("read the response: %w", err)
	}
	return response.StatusCode, strings.TrimSpace(string(text)), nil
}
