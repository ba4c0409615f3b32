//go:build linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/cmd/internal/logqueue"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// programs are what the test binary runs if its first argument names one.
var programs = map[string]func(args []string) error{"app": serveApp, "sdk": serveSDKClient}

// serveApp responds with its name. The bad variant fails every request but passes
// its health checks. A file named NAME.CHECK makes the path /CHECK fail or hang, and
// NAME.broken makes the variant bad.
func serveApp(args []string) error {
	name, variant, address, dir := args[0], args[1], args[2], args[3]
	return http.ListenAndServe(address, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" {
			if _, err := os.Stat(filepath.Join(dir, name+".broken")); err == nil || variant == "bad" {
				w.WriteHeader(http.StatusInternalServerError)
			}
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
	stderr := logqueue.Stderr(os.Stderr) // the SDK uses whatever logger its application has
	source, err := svidfile.Open(identityDir, svidfile.Options{})
	if err != nil {
		return err
	}
	client, err := dona.Dial(context.Background(), os.Getenv("DONA_HOST"), dona.WithIdentity(source),
		dona.WithCacheDir(cacheDir), dona.WithLogger(slog.New(slog.NewTextHandler(stderr, nil))))
	if err != nil {
		return err
	}
	services := &http.Client{Transport: client.Transport(dona.TransportConfig{Timeout: upstreamTimeout})}
	return http.ListenAndServe(address, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, body, err := get(r.Context(), services, "http://"+strings.TrimSuffix(r.Host, ".test")+"/", "")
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
