package main

import (
	"flag"
	"fmt"
	"net"
	"os/exec"
)

const (
	nginxPeer       = "nginx, one worker"
	haproxyPeer     = "HAProxy"
	caddyPeer       = "Caddy"
	traefikPeer     = "Traefik"
	fastTraefikPeer = "Traefik's fast proxy"
)

// proxySetup starts reverse proxies that balance over two origins. Each sets
// X-Forwarded-* and keeps up to 1,024 idle connections per origin, as dona proxy does.
type proxySetup struct {
	*stage
	service   string
	origins   []string
	cert      string // path of the listener's certificate, whose key is at cert+".key"; empty = plaintext
	generated bool   // dona proxy and the rollout have the settings of dona setup
	page      bool   // the origins serve the files of writePage, and the proxies compress
	api       bool   // the origins serve JSON
	inspect   bool   // the rollout has that setting
}

var earlierDona = flag.String("dona", "", "proxy, inspect, sidecar: compare with this dona program, such as an earlier release, instead of the other proxies")

func (s proxySetup) contenders() []*contender {
	ours := &contender{name: "dona proxy", start: func(address string) (int, func(), error) { return s.dona("dona", s.dir+"/dona", address) }}
	if *earlierDona != "" {
		return []*contender{ours, {name: "the other dona proxy", start: func(address string) (int, func(), error) { return s.dona("other", *earlierDona, address) }}}
	}
	if s.page {
		return []*contender{ours, {name: caddyPeer, start: s.caddy}, {name: "nginx, gzip level 4", start: s.nginx}}
	}
	return []*contender{
		ours,
		{name: nginxPeer, start: s.nginx},
		{name: haproxyPeer, start: s.haproxy},
		{name: caddyPeer, start: s.caddy},
		{name: traefikPeer, start: func(address string) (int, func(), error) { return s.traefik("traefik", address) }},
		{name: fastTraefikPeer, start: func(address string) (int, func(), error) {
			return s.traefik("traefik-fast", address, "--experimental.fastProxy")
		}},
	}
}

func (s proxySetup) url(p *contender) string { return "http" + s.ifTLS("s") + "://" + p.address + "/" }

func (s proxySetup) ifTLS(config string) string {
	if s.cert == "" {
		return ""
	}
	return config
}

func (s proxySetup) ifPage(config string) string {
	if !s.page {
		return ""
	}
	return config
}

func (s proxySetup) dona(name, program, address string) (int, func(), error) {
	args := []string{"proxy", "--host", s.host, "--listen", address, "--service", s.service, "--metrics-listen", "127.0.0.1:0"}
	if s.cert != "" {
		args = append(args, "--tls-cert", s.cert, "--tls-key", s.cert+".key")
	}
	if s.generated {
		args = append(args, "--sticky", "--no-via", "--max-requests", "10000")
	}
	if s.page {
		args = append(args, "--compress")
	}
	return s.program(name, program, args...)
}

func (s proxySetup) nginx(address string) (int, func(), error) {
	return s.startNginx("nginx", fmt.Sprintf(`upstream origin { server %s; server %s; keepalive 2048; keepalive_requests 100000000; }
server {
	listen %s backlog=4096 %s;
	%s
	location / {
		proxy_pass http://origin;
		proxy_http_version 1.1;
		proxy_set_header Connection "";
		proxy_set_header X-Forwarded-For $remote_addr;
		proxy_set_header X-Forwarded-Host $host;
		proxy_set_header X-Forwarded-Proto $scheme;
	}
}`, s.origins[0], s.origins[1], address,
		s.ifTLS(fmt.Sprintf("ssl http2; ssl_protocols TLSv1.3; ssl_certificate %s; ssl_certificate_key %[1]s.key", s.cert)),
		s.ifPage("gzip on; gzip_comp_level 4; gzip_vary on; gzip_types text/css text/javascript application/json; proxy_buffers 64 32k;")))
}

func (s proxySetup) haproxy(address string) (int, func(), error) {
	return s.configured("haproxy.cfg", fmt.Sprintf(`global
	maxconn 4000
listen bench
	mode http
	timeout connect 5s
	timeout client 5m
	timeout server 5m
	http-reuse always
	option forwardfor
	http-request set-header X-Forwarded-Host %%[req.hdr(host)]
	http-request set-header X-Forwarded-Proto http%s
	bind %s %s
	server v1 %s
	server v2 %s
`, s.ifTLS("s"), address, s.ifTLS("ssl alpn h2,http/1.1 crt "+s.cert), s.origins[0], s.origins[1]), "haproxy", "-db", "-f", s.dir+"/haproxy.cfg")
}

func (s proxySetup) caddy(address string) (int, func(), error) {
	host, port, _ := net.SplitHostPort(address)
	return s.configured("Caddyfile", fmt.Sprintf(`{
	admin off
	auto_https off
	ocsp_stapling off
	persist_config off
	storage file_system %s/caddy
	servers {
		protocols h1 h2
	}
}
http%s://:%s {
	bind %s
	%s
	%s
	reverse_proxy %s %s {
		transport http {
			keepalive_idle_conns_per_host 1024
		}
	}
}
`, s.dir, s.ifTLS("s"), port, host, s.ifTLS("tls "+s.cert+" "+s.cert+".key"), s.ifPage("encode zstd gzip"), s.origins[0], s.origins[1]),
		"env", "XDG_DATA_HOME="+s.dir, "caddy", "run", "--config", s.dir+"/Caddyfile")
}

func (s proxySetup) traefik(name, address string, flags ...string) (int, func(), error) {
	config := fmt.Sprintf(`http:
  routers: {web: {rule: 'PathPrefix("/")', service: web%s}}
  services: {web: {loadBalancer: {servers: [{url: "http://%s"}, {url: "http://%s"}]}}}
%s
`, s.ifTLS(", tls: {}"), s.origins[0], s.origins[1],
		s.ifTLS(fmt.Sprintf("tls: {stores: {default: {defaultCertificate: {certFile: %s, keyFile: %[1]s.key}}}}", s.cert)))
	return s.configured(name+".yaml", config, "traefik", append(flags, "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false",
		"--entryPoints.web.address="+address, "--serversTransport.maxIdleConnsPerHost=1024", "--providers.file.filename="+s.dir+"/"+name+".yaml")...)
}

// startNginx runs nginx as a single process, so that its pid accounts for all its work.
func (s *stage) startNginx(name, site string) (pid int, stop func(), err error) {
	return s.configured(name+".conf", fmt.Sprintf(`daemon off; master_process off; pid %s.pid; worker_rlimit_nofile 16384;
events { worker_connections 16000; }
http {
access_log off; keepalive_requests 100000000;
client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
%s
}`, name, site), "nginx", "-p", s.dir, "-e", "stderr", "-c", s.dir+"/"+name+".conf")
}

// configured writes a configuration file into the stage's directory and starts a program from PATH.
func (s *stage) configured(file, config, program string, args ...string) (pid int, stop func(), err error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return 0, nil, err
	}
	if _, err := s.file(file, config); err != nil {
		return 0, nil, err
	}
	return s.program(file, path, args...)
}

// writeCertificate returns the path of a new certificate for proxySetup.
func (s *stage) writeCertificate() (string, error) {
	id, err := newFleetIdentity("svc/proxy")
	if err != nil {
		return "", err
	}
	cert, key, err := id.SVID.Marshal()
	if err != nil {
		return "", err
	}
	if _, err := s.file("cert.pem.key", string(key)); err != nil {
		return "", err
	}
	return s.file("cert.pem", string(cert))
}
