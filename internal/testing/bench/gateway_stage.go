package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	startLimit = 30 * time.Second // for a program to do what it is for
	stopLimit  = 10 * time.Second
)

// stage holds the processes of the gateway, proxy and checker jobs: a development host, the
// load generator, the upstream proxies and the proxies under test.
type stage struct {
	dir     string
	spawn   *spawn.Spawner
	far     *readers
	ups     []string // addresses of the upstream proxies
	clients *readers

	conn     *grpc.ClientConn
	pool     controlplanev1.PoolAdminClient
	host     string // its gRPC address
	hostHTTP string
	hostPID  int
	metrics  string // address of our gateway's
	proxies  []*contender
}

// contender is a proxy that is measured.
type contender struct {
	name    string
	address string
	start   func(address string) (pid int, stop func(), err error)
	pid     int
	stop    func()
}

// newStage returns an empty stage. Call end afterwards, even after an error.
func newStage() (s *stage, err error) {
	s = &stage{}
	if s.dir, err = os.MkdirTemp("", "dona-bench-*"); err != nil {
		return s, err
	}
	s.spawn = spawn.New(spawn.Environ(os.Environ(), s.dir))
	s.endOnSignal()
	return s, nil
}

// startUpstreams starts the upstream proxies, the load generator, a host and a checker.
func (s *stage) startUpstreams() (err error) {
	if err := os.Chmod(s.dir, 0o755); err != nil { // Squid is another user
		return err
	}
	if s.far, err = startReaders(farEnv, "1"); err != nil {
		return err
	}
	line, err := s.far.line()
	if err != nil {
		return err
	}
	s.ups = strings.Fields(line)
	if s.clients, err = startReaders(loadEnv, "1"); err != nil {
		return err
	}
	return s.startPlane()
}

// startGateways starts every process of the gateway job.
func (s *stage) startGateways() (err error) {
	if err := s.startUpstreams(); err != nil {
		return err
	}
	if s.metrics, err = loopback.Free(); err != nil {
		return err
	}
	s.proxies = []*contender{
		{name: "Dodona", start: func(address string) (int, func(), error) { return s.startGateway("gw", address, s.metrics) }},
		{name: "HAProxy", start: s.startHAProxy},
		{name: "Squid", start: s.startSquid},
		{name: "net/http + goproxy", start: s.startReference},
	}
	for _, p := range s.proxies {
		if p.address, err = loopback.Free(); err != nil {
			return err
		}
		if err := s.begin(p); err != nil {
			return err
		}
	}
	return nil
}

// endOnSignal ends what was started when this program is interrupted.
func (s *stage) endOnSignal() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-signals
		s.spawn.KillAll()
		_ = os.RemoveAll(s.dir)
		os.Exit(130)
	}()
}

func (s *stage) end() {
	for _, p := range s.proxies {
		s.halt(p)
	}
	if s.conn != nil {
		_ = s.conn.Close()
	}
	if s.spawn != nil {
		for _, name := range s.spawn.StopAll(stopLimit) {
			fmt.Fprintf(os.Stderr, "bench: %s did not end in time and was killed\n", name)
		}
		s.spawn.Close()
	}
	for _, r := range []*readers{s.clients, s.far} {
		if r != nil {
			r.end()
		}
	}
	_ = os.RemoveAll(s.dir)
}

// begin starts a proxy and waits until it leads a request to its target.
func (s *stage) begin(p *contender) (err error) {
	if p.pid, p.stop, err = p.start(p.address); err != nil {
		return err
	}
	return s.until(p.name+" to answer", func() error {
		c := &loadClient{proxy: p.address}
		if err := c.dial(); err != nil {
			return err
		}
		defer c.close()
		return c.get()
	})
}

func (s *stage) halt(p *contender) {
	if p.stop != nil {
		p.stop()
		p.stop = nil
	}
}

func (s *stage) until(what string, is func() error) error {
	if err := retry(startLimit, 25*time.Millisecond, func(context.Context) error { return is() }); err != nil {
		return fmt.Errorf("was waiting for %s: %w", what, err)
	}
	return nil
}

// program starts a program whose output goes to a file of its own.
func (s *stage) program(name, path string, args ...string) (pid int, stop func(), err error) {
	log, err := os.Create(filepath.Join(s.dir, name+".log"))
	if err != nil {
		return 0, nil, err
	}
	c, err := s.spawn.Start(name, path, args, nil, log)
	if err != nil {
		return 0, nil, err
	}
	return c.PID(), func() { c.Stop(stopLimit) }, nil
}

// file writes a file of the stage's and returns its path.
func (s *stage) file(name, text string) (string, error) {
	path := filepath.Join(s.dir, name)
	return path, os.WriteFile(path, []byte(text), 0o644)
}

// startPlane builds our programs and starts a host, with a configuration that has the
// upstream proxies, and a checker, without which none of them is used.
func (s *stage) startPlane() error {
	if err := build(s.dir, "./cmd/dona-host", "./cmd/proxy-gateway", "./cmd/proxy-checker"); err != nil {
		return err
	}
	if err := s.startHost(); err != nil {
		return err
	}
	_, err := s.startChecker(s.document(1, 0))
	return err
}

// startHost starts the dona-host in the stage's directory, with additional flags.
func (s *stage) startHost(flags ...string) (err error) {
	for _, address := range []*string{&s.host, &s.hostHTTP} {
		if *address, err = loopback.Free(); err != nil {
			return err
		}
	}
	s.hostPID, _, err = s.program("dona-host", s.dir+"/dona-host",
		append([]string{"--dev", "--data-dir", s.dir + "/data", "--grpc-listen", s.host, "--http-listen", s.hostHTTP}, flags...)...)
	return err
}

// startChecker publishes a pool configuration and starts a checker, with additional flags.
func (s *stage) startChecker(document string, flags ...string) (pid int, err error) {
	if s.conn, err = grpc.NewClient(s.host, grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		return 0, err
	}
	s.pool = controlplanev1.NewPoolAdminClient(s.conn)
	if err := s.until("the host to accept a configuration", func() error { return s.publish(document) }); err != nil {
		return 0, err
	}
	config, err := s.file("checker.yaml", "controlPlane: {tls: {mode: disabled}}\nplugins: {probe: {proxy: {env: {PROBE_ALLOW: loopback}}}}\n")
	if err != nil {
		return 0, err
	}
	pid, _, err = s.program("proxy-checker", s.dir+"/proxy-checker",
		append([]string{"-control-plane", s.host, "-checker-id", "c", "-instance-id", "c-1", "-config", config}, flags...)...)
	return pid, err
}

// document is a configuration of the first upstream proxies, and of the others by a
// weight beside them; 0 leaves them out.
func (s *stage) document(first, others int) string {
	upstream := func(name string, at []string) string {
		return fmt.Sprintf("  - {name: %s, protocol: http, allowAddresses: [loopback], capacityPerProxy: 60000, source: {type: static, proxies: [%q]}}\n", name, strings.Join(at, `", "`))
	}
	text := "cluster: {id: bench}\nupstreams:\n" + upstream("far", s.ups[:farProxies])
	refs := fmt.Sprintf("{name: far, weight: %d}", first)
	if others > 0 {
		text += upstream("others", s.ups[farProxies:])
		refs += fmt.Sprintf(", {name: others, weight: %d}", others)
	}
	return strings.ReplaceAll(text, `\"`, `"`) + "routings:\n  - {name: all, upstreams: [" + refs + "]}\n"
}

func (s *stage) publish(document string) error {
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	_, err := s.pool.PublishConfig(ctx, &controlplanev1.PublishConfigRequest{Yaml: document})
	return err
}

// metric returns one of the gateway's metrics.
func (s *stage) metric(name string) (float64, error) {
	text, err := scrape(s.metrics)
	if err != nil {
		return 0, err
	}
	return numberAfter(text, name+" ")
}

// tell has the clients' process do something.
func (s *stage) tell(o order) (outcome, error) {
	if err := json.NewEncoder(s.clients.stdin).Encode(o); err != nil {
		return outcome{}, err
	}
	line, err := s.clients.line()
	if err != nil {
		return outcome{}, err
	}
	var result outcome
	if err := json.Unmarshal([]byte(line), &result); err != nil {
		return outcome{}, err
	}
	if result.Error != "" {
		return result, errors.New(result.Error)
	}
	return result, nil
}
