package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/loopback"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	reverseProxyEnv = "DODONA_BENCH_REVERSE_PROXY"
	proxyIdleConns  = 1024 // per endpoint, as in dona proxy
	proxyRound      = 600 * time.Millisecond
	proxyMemoryRun  = 4 * time.Second
)

// proxyJob compares reverse proxies in front of one nginx origin.
func proxyJob() ([]row, string, error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, "", err
	}
	origin, err := s.startOrigin()
	if err != nil {
		return nil, "", err
	}
	client, err := dona.Dial(context.Background(), s.host)
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = client.Close() }()
	if _, err := client.Register(context.Background(), dona.OwnEndpoint{Service: "web", ID: "origin", Variant: "v1", Address: origin}); err != nil {
		return nil, "", err
	}
	s.proxies = s.reverseProxies(origin)
	var sides []func() (float64, error)
	for _, p := range s.proxies {
		if p.address, err = loopback.Free(); err != nil {
			return nil, "", err
		}
		if err := s.begin(p); err != nil {
			return nil, "", err
		}
		sides = append(sides, func() (float64, error) { return s.cpuPerRequest(p, 64, proxyRound) })
	}
	cpu, err := turns(repeats, sides...)
	if err != nil {
		return nil, "", err
	}
	memory, busyCPU := make([]float64, len(s.proxies)), make([]float64, len(s.proxies))
	for i, p := range s.proxies {
		if busyCPU[i], err = s.cpuPerRequest(p, 1000, proxyMemoryRun); err != nil {
			return nil, "", err
		}
		peakRSS, err := procBytes(p.pid, "status", "VmHWM:")
		if err != nil {
			return nil, "", err
		}
		memory[i] = peakRSS / 1e6
		s.halt(p)
	}
	const cpuWork, memoryWork = "CPU per request, 64 connections", "peak RSS, 1,000 active connections"
	var cpuRows []row
	memoryRows := []row{{work: memoryWork, ours: memory[0], peer: 100, unit: "MB", what: "budget", limit: 1}}
	for i := 1; i < len(s.proxies); i++ {
		cpuRows = append(cpuRows, row{work: cpuWork, ours: cpu[0], peer: cpu[i], unit: "µs", what: s.proxies[i].name})
		memoryRows = append(memoryRows, row{work: memoryWork, ours: memory[0], peer: memory[i], unit: "MB", what: s.proxies[i].name})
	}
	cpuRows[0].limit = 1.1
	cpuRows = append(cpuRows, row{work: "CPU per request, 1,000 connections, one run", ours: busyCPU[0], peer: busyCPU[1], unit: "µs", what: s.proxies[1].name})
	return append(cpuRows, memoryRows...), "Every proxy sets X-Forwarded-* and keeps up to 1,024 idle upstream connections. `dona proxy` runs with\n" +
		"its default timeouts, garbage collection settings, metrics and outcome reporting. Access logs are off.\n", nil
}

// startOrigin starts the load generator, a host and the origin server.
func (s *stage) startOrigin() (origin string, err error) {
	if origin, err = loopback.Free(); err != nil {
		return "", err
	}
	site := fmt.Sprintf("server { listen %s backlog=4096; return 200 %s; }", origin, strings.Repeat("x", farBody))
	if _, _, err := s.startNginx("origin", site); err != nil {
		return "", err
	}
	if err := build(s.dir, "-ldflags=-s -w", "./cmd/dona", "./cmd/dona-host"); err != nil {
		return "", err
	}
	if s.clients, err = startReaders(loadEnv, "1"); err != nil {
		return "", err
	}
	return origin, s.startHost()
}

func (s *stage) reverseProxies(origin string) []*contender {
	standard := func(mode string) func(string) (int, func(), error) {
		return func(address string) (int, func(), error) {
			return startPeer(reverseProxyEnv, address+" "+origin+" "+mode)
		}
	}
	return []*contender{
		{name: "dona proxy", start: func(address string) (int, func(), error) {
			return s.program("dona", s.dir+"/dona", "proxy", "--host", s.host, "--listen", address, "--service", "web", "--metrics-listen", "127.0.0.1:0")
		}},
		{name: "bare httputil.ReverseProxy", start: standard("bare")},
		{name: "httputil.ReverseProxy with a BufferPool", start: standard("pooled")},
		{name: "nginx, one worker", start: func(address string) (int, func(), error) {
			return s.startNginx("nginx", fmt.Sprintf(`upstream origin { server %s; keepalive %d; keepalive_requests 100000000; }
server {
	listen %s backlog=4096;
	location / {
		proxy_pass http://origin;
		proxy_http_version 1.1;
		proxy_set_header Connection "";
		proxy_set_header X-Forwarded-For $remote_addr;
		proxy_set_header X-Forwarded-Host $host;
		proxy_set_header X-Forwarded-Proto $scheme;
	}
}`, origin, proxyIdleConns, address))
		}},
	}
}

// startNginx runs nginx as a single process, so that its pid accounts for all its work.
func (s *stage) startNginx(name, site string) (pid int, stop func(), err error) {
	path, err := exec.LookPath("nginx")
	if err != nil {
		return 0, nil, errors.New("missing tool: nginx")
	}
	config, err := s.file(name+".conf", fmt.Sprintf(`daemon off; master_process off; pid %s.pid; worker_rlimit_nofile 8192;
events { worker_connections 4096; }
http {
access_log off; keepalive_requests 100000000;
client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
%s
}`, name, site))
	if err != nil {
		return 0, nil, err
	}
	return s.program(name, path, "-p", s.dir, "-e", "stderr", "-c", config)
}

// cpuPerRequest is in microseconds. Any response but a complete 200 fails the job.
func (s *stage) cpuPerRequest(p *contender, conns int, d time.Duration) (float64, error) {
	f, err := s.turn(p, "get", conns, 0, d)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return f.cpu, nil
}

// asReverseProxy turns this process into the standard library's reverse proxy.
func asReverseProxy() { asReaders(reverseProxyEnv, serveReverseProxy) }

func serveReverseProxy(args string) error {
	words := strings.Fields(args)
	origin := &url.URL{Scheme: "http", Host: words[1]}
	proxy := &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(origin); r.SetXForwarded() },
		Transport: &http.Transport{MaxIdleConnsPerHost: proxyIdleConns, IdleConnTimeout: 90 * time.Second, DisableCompression: true},
	}
	if words[2] == "pooled" {
		proxy.BufferPool = &bufferPool{sync.Pool{New: func() any { return new([32 << 10]byte) }}}
	}
	l, err := net.Listen("tcp", words[0])
	if err != nil {
		return err
	}
	go func() { _ = http.Serve(l, proxy) }()
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte  { return p.pool.Get().(*[32 << 10]byte)[:] }
func (p *bufferPool) Put(b []byte) { p.pool.Put((*[32 << 10]byte)(b)) }
