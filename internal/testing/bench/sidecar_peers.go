package main

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"slices"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// sidecarPair is a caller's proxy and the proxies of the origins, with mTLS between them.
// Its maps are by protocol.
type sidecarPair struct {
	name          string
	local, secure map[string]string // the addresses of the caller's ports, and of the origins' proxies
	caller        int               // process IDs
	servers       map[string]int
	controlPlane  int // 0 = none
}

func newSidecarPair(name string, protocols ...string) (p *sidecarPair, err error) {
	p = &sidecarPair{name: name, servers: map[string]int{}}
	if p.local, err = freeAddresses(protocols...); err != nil {
		return nil, err
	}
	p.secure, err = freeAddresses(protocols...)
	return p, err
}

func freeAddresses(names ...string) (addresses map[string]string, err error) {
	addresses = map[string]string{}
	for _, name := range names {
		if addresses[name], err = loopback.Free(); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}

func (s *sidecarStage) saveIdentity(name, path string) (dir string, err error) {
	id, err := newFleetIdentity(path)
	if err != nil {
		return "", err
	}
	dir = s.dir + "/" + name + ".id"
	return dir, identity.Save(dir, &identity.SVID{X509: id.SVID, Bundle: id.Bundle})
}

// startSecureHost starts a host with mTLS and default settings.
func (s *sidecarStage) startSecureHost() (err error) {
	id, err := s.saveIdentity("host", "host/bench")
	if err != nil {
		return err
	}
	if s.host, err = loopback.Free(); err != nil {
		return err
	}
	s.hostPID, _, err = s.program("dona-host", s.dir+"/dona-host", "--data-dir", s.dir+"/data", "--identity-dir", id,
		"--grpc-listen", s.host, "--http-listen", "127.0.0.1:0", "--bootstrap-listen", "127.0.0.1:0")
	return err
}

// donaRun starts dona run with --mtls, and an HTTP application of its own.
func (s *sidecarStage) donaRun(program, service string, calls ...string) (pid int, err error) {
	app, err := loopback.Free()
	if err != nil {
		return 0, err
	}
	secure, err := loopback.Free()
	if err != nil {
		return 0, err
	}
	args := []string{"--address", secure, "--app-address", app}
	for _, call := range calls {
		args = append(args, "--call", call)
	}
	return s.startInstance(program, "run", service, append(args, "--", "env", originEnv+"="+overHTTP+"="+app, s.self)...)
}

func (s *sidecarStage) startInstance(program, command, service string, args ...string) (pid int, err error) {
	id, err := s.saveIdentity(service, "svc/"+service)
	if err != nil {
		return 0, err
	}
	common := []string{"XDG_CACHE_HOME=" + s.dir, program, command, service, "--host", s.host, "--identity", id, "--variant", "v1", "--mtls"}
	pid, _, err = s.program(service, s.env, append(common, args...)...)
	return pid, err
}

// share admits a caller to a service, once the host is up.
func (s *sidecarStage) share(service, caller string) error {
	id, err := s.saveIdentity("admin", "admin/bench")
	if err != nil {
		return err
	}
	return s.until("the host to share "+service, func() error {
		out, err := exec.Command(s.dir+"/dona", "share", "add", service, "--consumer", caller, "--host", s.host, "--identity", id).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// startDona gives the names of its services a prefix. The origins are shared, so their side is dona register.
func (s *sidecarStage) startDona(name, program, prefix string) (*sidecarPair, error) {
	p, err := newSidecarPair(name, sidecarProtocols...)
	if err != nil {
		return nil, err
	}
	if err := s.share(prefix+overTCP, prefix+"caller"); err != nil {
		return nil, err
	}
	var calls []string
	for protocol, origin := range s.origins {
		args, call := []string{"--address", p.secure[protocol], "--app-address", origin}, prefix+protocol+"="+p.local[protocol]
		if protocol == overTCP {
			args, call = append(args, "--tcp"), "tcp:"+call
		}
		calls = append(calls, call)
		if p.servers[protocol], err = s.startInstance(program, "register", prefix+protocol, args...); err != nil {
			return nil, err
		}
	}
	p.controlPlane = s.hostPID
	p.caller, err = s.donaRun(program, prefix+"caller", calls...)
	return p, err
}

// writeNginxIdentity writes a key of the type that Dodona uses. nginx verifies only DNS names.
func (s *sidecarStage) writeNginxIdentity() error {
	ca, err := fleetCA()
	if err != nil {
		return err
	}
	svid, err := signCertificate(spiffeid.RequireFromPath(fleetDomain, "/nginx"), &x509.Certificate{DNSNames: []string{"origin"}}, ca)
	if err != nil {
		return err
	}
	cert, key, err := svid.Marshal()
	if err != nil {
		return err
	}
	_, certErr := s.file("cert.pem", string(cert))
	_, keyErr := s.file("key.pem", string(key))
	_, caErr := s.file("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Certificates[0].Raw})))
	return cmp.Or(certErr, keyErr, caErr)
}

// nginxSidecar has buffers that keep every body of the loads in memory.
const nginxSidecar = `client_body_buffer_size 64k; proxy_buffers 8 16k; proxy_http_version 1.1;
proxy_set_header Connection ""; proxy_set_header X-Forwarded-For $remote_addr;
upstream http { server %s; keepalive 128; keepalive_requests 100000000; }
upstream grpc { server %s; keepalive 128; keepalive_requests 100000000; }
`

func (s *sidecarStage) startNginxPair() (*sidecarPair, error) {
	p, err := newSidecarPair("nginx", overHTTP, overGRPC)
	if err := cmp.Or(err, s.writeNginxIdentity()); err != nil {
		return nil, err
	}
	pid, _, err := s.startNginx("nginx-server", fmt.Sprintf(nginxSidecar+`ssl_protocols TLSv1.3; ssl_certificate cert.pem; ssl_certificate_key key.pem;
ssl_client_certificate ca.pem; ssl_verify_client on;
server { listen %s ssl; location / { proxy_pass http://http; } }
server { listen %s ssl http2; location / { grpc_pass grpc://grpc; } }`,
		s.origins[overHTTP], s.origins[overGRPC], p.secure[overHTTP], p.secure[overGRPC]))
	if err != nil {
		return nil, err
	}
	p.servers[overHTTP], p.servers[overGRPC] = pid, pid
	const client = `%[1]s_ssl_protocols TLSv1.3; %[1]s_ssl_certificate cert.pem; %[1]s_ssl_certificate_key key.pem;
%[1]s_ssl_trusted_certificate ca.pem; %[1]s_ssl_verify on; %[1]s_ssl_name origin;`
	p.caller, _, err = s.startNginx("nginx-caller", fmt.Sprintf(nginxSidecar+`%s %s
server { listen %s; location / { proxy_pass https://http; } }
server { listen %s http2; location / { grpc_pass grpcs://grpc; } }`,
		p.secure[overHTTP], p.secure[overGRPC], fmt.Sprintf(client, "proxy"), fmt.Sprintf(client, "grpc"), p.local[overHTTP], p.local[overGRPC]))
	return p, err
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address) // it is from package loopback
	return port
}

// startConsul starts a development agent, which contacts nothing, and its built-in Connect proxies.
func (s *sidecarStage) startConsul() (*sidecarPair, error) {
	p, err := newSidecarPair("Consul", sidecarProtocols...)
	if err != nil {
		return nil, err
	}
	agent, err := freeAddresses("http", "serf", "server")
	if err != nil {
		return nil, err
	}
	p.controlPlane, _, err = s.configured("consul.hcl", fmt.Sprintf(`disable_update_check = true
log_level = "warn"
bind_addr = "127.0.0.1"
client_addr = "127.0.0.1"
ports { http = %s, serf_lan = %s, server = %s, serf_wan = -1, dns = -1, grpc = -1 }`,
		portOf(agent["http"]), portOf(agent["serf"]), portOf(agent["server"])), "consul", "agent", "-dev", "-config-file", s.dir+"/consul.hcl")
	if err != nil {
		return nil, err
	}
	err = s.until("Consul's CA", func() error {
		return exec.Command("consul", "connect", "ca", "get-config", "-http-addr", agent["http"]).Run()
	})
	if err != nil {
		return nil, err
	}
	start := func(service string, args ...string) (pid int, err error) {
		common := []string{"consul", "connect", "proxy", "-http-addr", agent["http"], "-log-level", "warn", "-service", service}
		pid, _, err = s.program("consul-"+service, s.env, append(common, args...)...)
		return pid, err
	}
	var upstreams []string
	for _, protocol := range slices.Sorted(maps.Keys(s.origins)) {
		upstreams = append(upstreams, "-upstream", protocol+":"+p.local[protocol])
		if p.servers[protocol], err = start(protocol, "-service-addr", s.origins[protocol], "-listen", p.secure[protocol], "-register"); err != nil {
			return nil, err
		}
	}
	p.caller, err = start("caller", upstreams...)
	return p, err
}
