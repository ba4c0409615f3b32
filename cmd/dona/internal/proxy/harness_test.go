//go:build unix

package proxy_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/cmd/dona/internal/cli"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	asDona  = "PROXY_TEST_AS_DONA"
	patient = "PROXY_TEST_PATIENT=1" // with --client-timeout, lifts the header timeout
)

// The tests run this binary as dona, against a host in the test process, so that the
// race detector sees the proxy and the quick tests build nothing.
func TestMain(m *testing.M) {
	builtin.Dispatch()
	if os.Getenv(asDona) != "" {
		if slices.Contains(os.Environ(), patient) {
			proxy.ExtendHeaderTimeout()
		}
		os.Exit(cli.Main(context.Background(), os.Args[1:]))
	}
	os.Exit(m.Run())
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func long(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
}

func readFile(name string) string {
	text, _ := os.ReadFile(name)
	return string(text)
}

type cluster struct {
	t               *testing.T
	GRPC, Bootstrap string
	operator        string // identity directory; empty without mTLS
	cache           string // replaces the user's cache directory
	env             []string
	stop            func()
}

func startCluster(t *testing.T, flags map[string]string) *cluster {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	all := map[string]string{"dev": "true", "data-dir": dir, "grpc-listen": "127.0.0.1:0", "http-listen": "127.0.0.1:0"}
	maps.Copy(all, flags)
	settings, err := config.Load("", nil, all)
	systest.Must(t, err)
	c := &cluster{t: t, cache: t.TempDir()}
	if all["dev"] == "false" {
		o, err := host.IssueOperator(t.Context(), settings, host.OperatorRequest{Name: "ann"}, hclog.NewNullLogger())
		systest.Must(t, err)
		c.operator = t.TempDir()
		systest.Must(t, os.Chmod(c.operator, 0o700))
		for name, pem := range map[string][]byte{"cert.pem": o.Cert, "key.pem": o.Key, "bundle.pem": o.Bundle} {
			systest.Must(t, os.WriteFile(filepath.Join(c.operator, name), pem, 0o600))
		}
	}
	h, err := host.New(settings, hclog.NewNullLogger())
	systest.Must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx) }()
	c.stop = sync.OnceFunc(func() { cancel(); systest.Must(t, <-done) })
	t.Cleanup(c.stop)
	systest.Until(t, "the host", func() bool { return json.Unmarshal([]byte(readFile(filepath.Join(dir, "host.json"))), c) == nil })
	return c
}

func (c *cluster) command(args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), asDona+"=1", "DONA_HOST="+c.GRPC, "DONA_BOOTSTRAP="+c.Bootstrap, "DONA_IDENTITY="+c.operator)
	cmd.Env = append(cmd.Env, "CACHE_DIRECTORY="+c.cache)
	cmd.Env = append(cmd.Env, c.env...)
	return cmd
}

func (c *cluster) dona(args ...string) []byte {
	c.t.Helper()
	cmd := c.command(args...)
	cmd.Stderr = c.t.Output()
	out, err := cmd.Output()
	systest.Must(c.t, err)
	return out
}

func (c *cluster) register(service, variant, address string, options ...dona.Option) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), systest.Patience)
	defer cancel()
	client, err := dona.Dial(ctx, c.GRPC, append(options, dona.WithoutCache())...)
	systest.Must(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	_, err = client.Register(context.Background(), dona.OwnEndpoint{Service: service, ID: variant, Variant: variant, Address: address})
	systest.Must(c.t, err)
	systest.Until(c.t, "the endpoint", func() bool {
		endpoints, _ := client.Service(service).Endpoints()
		return slices.ContainsFunc(endpoints, func(e dona.Endpoint) bool { return e.ID == variant })
	})
}

// awaitStats waits until the host has counted exactly these calls to the service web.
func (c *cluster) awaitStats(requests, errors int) {
	c.t.Helper()
	var got struct {
		Stats [1]struct {
			Requests, Errors int `json:",string"`
		}
	}
	systest.Until(c.t, "the reports", func() bool {
		time.Sleep(300 * time.Millisecond)
		systest.Must(c.t, json.Unmarshal(c.dona("status", "web", "--json"), &got))
		return got.Stats[0].Requests >= requests
	})
	equal(c.t, "reported requests", got.Stats[0].Requests, requests)
	equal(c.t, "reported errors", got.Stats[0].Errors, errors)
}

// backend serves HTTP/1.1 and HTTP/2, with TLS if config is set.
func backend(t *testing.T, config *tls.Config, handler http.HandlerFunc) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	s := &http.Server{Handler: handler, TLSConfig: config, Protocols: &http.Protocols{}, ErrorLog: log.New(io.Discard, "", 0)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(func() { _ = s.Close() })
	go func() {
		if config != nil {
			_ = s.ServeTLS(l, "", "")
		} else {
			_ = s.Serve(l)
		}
	}()
	return l.Addr().String()
}

func respond(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
}

// process is a running dona proxy.
type process struct {
	t                 *testing.T
	Listen            string
	Admin             string `json:"metrics_listen"`
	Redirect          string `json:"redirect_listen"`
	stderr, accessLog string // files
	terminate, wait   func()
	pid               int
}

func (c *cluster) launch(flags ...string) *process {
	t, dir := c.t, c.t.TempDir()
	t.Helper()
	p := &process{t: t, stderr: filepath.Join(dir, "stderr"), accessLog: filepath.Join(dir, "access")}
	if !slices.Contains(flags, "--listen") {
		flags = append([]string{"--listen", "127.0.0.1:0"}, flags...)
	}
	if !slices.Contains(flags, "--access-log=") {
		flags = append([]string{"--access-log", p.accessLog}, flags...)
	}
	cmd := c.command(append([]string{"proxy", "--json", "--metrics-listen", "127.0.0.1:0"}, flags...)...)
	stderr, err := os.Create(p.stderr)
	systest.Must(t, err)
	defer stderr.Close()
	cmd.Stderr = stderr
	stdout, err := cmd.StdoutPipe()
	systest.Must(t, err)
	systest.Must(t, cmd.Start())
	p.pid = cmd.Process.Pid
	p.terminate = sync.OnceFunc(func() { _ = cmd.Process.Signal(syscall.SIGTERM) })
	p.wait = sync.OnceFunc(func() {
		kill := time.AfterFunc(systest.Patience, func() { _ = cmd.Process.Kill() })
		defer kill.Stop()
		if err := cmd.Wait(); err != nil || t.Failed() || strings.Contains(readFile(p.stderr), "panic") {
			t.Errorf("dona proxy: %v\n%s%.1000s", err, readFile(p.stderr), readFile(p.accessLog))
		}
	})
	t.Cleanup(func() { p.terminate(); p.wait() })
	systest.Must(t, json.NewDecoder(stdout).Decode(p))
	if p.Listen == "" {
		t.FailNow()
	}
	return p
}

func (c *cluster) proxy(flags ...string) *process {
	c.t.Helper()
	p := c.launch(flags...)
	systest.Until(c.t, "readiness", func() bool { return p.admin("/readyz") == "200 ok\n" })
	return p
}

// proxyTo starts a host, a backend for the service web, and a proxy for it.
func proxyTo(t *testing.T, handler http.HandlerFunc, flags ...string) (*cluster, *process) {
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, handler))
	return c, c.proxy(append(flags, "--service", "web")...)
}

var client = &http.Client{Timeout: systest.Patience, Transport: &http.Transport{DisableKeepAlives: true}}

// summary returns "STATUS BODY", or the error.
func summary(resp *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, body)
}

func (p *process) fetch(url string, headers ...string) string {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	systest.Must(p.t, err)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Add(name, value)
	}
	req.Host = req.Header.Get("Host")
	return summary(client.Do(req)) //nolint:bodyclose // summary closes it
}

func (p *process) get(path string, headers ...string) string {
	return p.fetch("http://"+p.Listen+path, headers...)
}

func (p *process) admin(path string) string { return p.fetch("http://" + p.Admin + path) }

func (p *process) awaitMetric(line string) {
	p.t.Helper()
	systest.Until(p.t, line, func() bool { return strings.Contains(p.admin("/metrics"), "\ndona_proxy_"+line+"\n") })
}

// send opens a connection and writes text to it.
func (p *process) send(text string) *net.TCPConn {
	conn, err := net.Dial("tcp", p.Listen)
	systest.Must(p.t, err)
	p.t.Cleanup(func() { _ = conn.Close() })
	systest.Must(p.t, conn.SetDeadline(time.Now().Add(systest.Patience)))
	_, err = io.WriteString(conn, text)
	systest.Must(p.t, err)
	return conn.(*net.TCPConn)
}

func receive(conn net.Conn) string {
	return summary(http.ReadResponse(bufio.NewReader(conn), nil)) //nolint:bodyclose // summary closes it
}
