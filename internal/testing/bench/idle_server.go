package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
)

var idleSites = [...]string{"shop", "blog", "wiki"}

const idleReleaseLimit = 5 * time.Minute

// idleService has the settings that dona run gives a new service, with shorter waits.
const idleService = `service: %s
rollout: {auto: true, standby: 1s, steps: [50, 100], step: 10s}
`

// An idleServer runs the commands of the units that dona setup generates. Its certificate
// comes from a file instead of ACME.
type idleServer struct {
	*stage
	name     string
	programs string // the directory with dona and dona-host

	bootstrap, https string
	proxyPID         int
	runs             [len(idleSites)]*spawn.Child
}

func (s *idleServer) groups() []idleGroup {
	var runs []int
	for _, run := range s.runs {
		runs = append(runs, run.PID())
	}
	plugins := childPIDs(s.hostPID)
	return []idleGroup{
		{s.name, slices.Concat([]int{s.hostPID, s.proxyPID}, plugins, runs)},
		{"- host", []int{s.hostPID}},
		{"- plugins and watchdog", plugins},
		{"- proxy", []int{s.proxyPID}},
		{"- `dona run`", runs},
	}
}

// copyProgram gives the stage its own copy, because PSS divides a file's pages among all its users.
func (s *stage) copyProgram(path string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(s.dir, filepath.Base(path)), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return err
	}
	// After one large write, Linux caches and maps the file in large folios, so that PSS
	// includes code that never ran.
	for block := range slices.Chunk(program, 32<<10) {
		if _, err := file.Write(block); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	return file.Close()
}

// command runs one of the stage's programs as the operator, and returns its output.
func (s *idleServer) command(env []string, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), idleReleaseLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(s.dir, program), args...)
	cmd.Env = append([]string{"DONA_HOST=" + s.host, "DONA_IDENTITY=" + s.dir + "/host/admin/operator"}, env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s%s", program, strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), nil
}

func (s *idleServer) dona(args ...string) error {
	_, err := s.command(nil, "dona", args...)
	return err
}

func (s *idleServer) daemon(name string, env []string, program string, args ...string) (*spawn.Child, error) {
	log, err := os.Create(filepath.Join(s.dir, name+".log"))
	if err != nil {
		return nil, err
	}
	return s.spawn.Start(name, filepath.Join(s.dir, program), args, env, log)
}

func (s *idleServer) clientEnv(service string) []string {
	return []string{"DONA_HOST=" + s.host, "DONA_BOOTSTRAP=" + s.bootstrap, "DONA_IDENTITY=" + s.dir + "/identity-" + service}
}

func (s *idleServer) start() (err error) {
	for _, address := range []*string{&s.host, &s.hostHTTP, &s.bootstrap, &s.https} {
		if *address, err = loopback.Free(); err != nil {
			return err
		}
	}
	if err := cmp.Or(s.copyProgram(s.programs+"/dona"), s.copyProgram(s.programs+"/dona-host")); err != nil {
		return err
	}
	_, err = s.command(nil, "dona-host", "init", s.dir+"/host", "--identity-renew-grace", "720h",
		"--grpc-listen", s.host, "--http-listen", s.hostHTTP, "--bootstrap-listen", s.bootstrap)
	if err != nil {
		return err
	}
	host, err := s.daemon("host", []string{"DONA_PLUGINS_IDLE_TIMEOUT=1m"}, "dona-host", "--config", s.dir+"/host/dona.yaml", "--debug-socket", s.dir+"/debug")
	if err != nil {
		return err
	}
	s.hostPID = host.PID()
	if err := s.until("the host", func() error { return s.dona("services") }); err != nil {
		return err
	}
	for _, service := range append(idleSites[:], "dona-proxy") {
		if err := s.enroll(service); err != nil {
			return err
		}
	}
	return s.startProxy()
}

func (s *idleServer) enroll(service string) error {
	out, err := s.command(nil, "dona", "svid", "token", "create", "--service", service)
	if err != nil {
		return err
	}
	var token string
	if _, err := fmt.Sscan(strings.TrimPrefix(out, "token"), &token); err != nil {
		return err
	}
	_, err = s.command([]string{"DONA_IDENTITY=", "DONA_TOKEN=" + token}, "dona", "svid", "issue", "--service", service,
		"--bootstrap", s.bootstrap, "--ca-file", s.dir+"/host/admin/operator/bundle.pem", "--out", s.dir+"/identity-"+service)
	return err
}

func (s *idleServer) startProxy() error {
	var names strings.Builder
	for _, site := range idleSites {
		fmt.Fprintf(&names, "%s.test %[1]s\n", site)
	}
	sites, sitesErr := s.file("sites", names.String())
	cert, certErr := s.writeCertificate()
	if err := cmp.Or(sitesErr, certErr); err != nil {
		return err
	}
	proxy, err := s.daemon("proxy", s.clientEnv("dona-proxy"), "dona", "proxy", "--cache-dir", s.dir+"/cache", "--sites", sites,
		"--service", idleSites[0], "--sticky", "--no-via", "--max-requests", "10000", "--shutdown-timeout", "5s",
		"--listen", s.https, "--tls-cert", cert, "--tls-key", cert+".key")
	if err == nil {
		s.proxyPID = proxy.PID()
	}
	return err
}

func (s *idleServer) releaseAll() error {
	return spread(len(idleSites), time.Second, func(i int) error {
		file, err := s.file(idleSites[i]+".yaml", fmt.Sprintf(idleService, idleSites[i]))
		if err != nil {
			return err
		}
		if err := s.dona("apply", "-f", file); err != nil {
			return err
		}
		if err := s.release(i, "v1"); err != nil {
			return err
		}
		return s.release(i, "v2")
	})
}

// release starts a version of a site, and visits the site until the previous version has exited.
func (s *idleServer) release(i int, variant string) error {
	site, previous := idleSites[i], s.runs[i]
	name := site + "-" + variant
	if err := os.Mkdir(filepath.Join(s.dir, name), 0o700); err != nil {
		return err
	}
	if _, err := s.file(name+"/index.html", "<!doctype html><title>Home</title><p>"+name); err != nil {
		return err
	}
	run, err := s.daemon(name, s.clientEnv(site), "dona", "run", site, "--variant", variant, "--done-file", s.dir+"/"+name+".done",
		"--explore", "sitemap", "--health", "/", "--health-host", site+".test", "--rehearse", "--rehearse-url", "https://"+site+".test",
		"--", "python3", "-m", "http.server", "--bind", "127.0.0.1", "--directory", filepath.Join(s.dir, name), "{port}")
	if err != nil {
		return err
	}
	s.runs[i] = run
	err = retry(idleReleaseLimit, 200*time.Millisecond, func(ctx context.Context) error {
		if err := idleVisit(ctx, s.https, site, name); err != nil || previous == nil {
			return err
		}
		if exited, _ := previous.Ended(); !exited {
			return errors.New("the previous version is still running")
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%s: release of %s: %w\n%s", s.name, name, err, spawn.Tail(s.dir+"/"+name+".log"))
	}
	return nil
}

// idleVisit loads a site's home page as a new visitor.
func idleVisit(ctx context.Context, address, site, want string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address, nil)
	if err != nil {
		return err
	}
	req.Host = site + ".test"
	req.Header.Set("Accept", "text/html")
	transport := &http.Transport{DisableKeepAlives: true, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	page, err := io.ReadAll(resp.Body)
	if err == nil && !strings.Contains(string(page), want) {
		return fmt.Errorf("the page lacks %q: %s: %.200s", want, resp.Status, page)
	}
	return err
}

// startIdleCaddy serves the same names, and checks each origin once a second, as dona run does.
func (s *stage) startIdleCaddy() (pid int, err error) {
	address, addressErr := loopback.Free()
	origin, originErr := loopback.Free()
	cert, certErr := s.writeCertificate()
	caddy, caddyErr := exec.LookPath("caddy")
	if err := cmp.Or(addressErr, originErr, certErr, caddyErr, s.copyProgram(caddy), os.Mkdir(s.dir+"/site", 0o700)); err != nil {
		return 0, err
	}
	ip, port, _ := net.SplitHostPort(address)
	originIP, originPort, _ := net.SplitHostPort(origin)
	if _, _, err := s.configured("site/index.html", "Home", "python3", "-m", "http.server", "--bind", originIP, "--directory", s.dir+"/site", originPort); err != nil {
		return 0, err
	}
	config := fmt.Sprintf("{\nadmin off\nauto_https off\nocsp_stapling off\npersist_config off\n}\nhttps://:%s {\nbind %s\ntls %s %[3]s.key\n", port, ip, cert)
	for _, site := range idleSites {
		config += fmt.Sprintf("@%s host %[1]s.test\nreverse_proxy @%[1]s %s {\nhealth_uri /\nhealth_interval 1s\n}\n", site, origin)
	}
	pid, _, err = s.configured("Caddyfile", config+"}\n", "env", "XDG_DATA_HOME="+s.dir, s.dir+"/caddy", "run", "--config", s.dir+"/Caddyfile")
	if err != nil {
		return 0, err
	}
	return pid, spread(len(idleSites), 0, func(i int) error {
		return retry(startLimit, 200*time.Millisecond, func(ctx context.Context) error { return idleVisit(ctx, address, idleSites[i], "Home") })
	})
}
