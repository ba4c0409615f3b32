package poolserve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/spawn"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const (
	pollInterval     = 250 * time.Millisecond
	idlePollInterval = 2 * time.Second  // once the pool is ready and has nothing to report
	stopTimeout      = 10 * time.Second // for open connections
)

// Output receives what a run reports. Calls are never concurrent.
type Output struct {
	Progress  func(line string)
	Ready     func(Endpoints) error // called once, when the gateway has a healthy proxy
	AccessLog io.Writer
}

// Endpoints specifies how to use and manage a running pool.
type Endpoints struct {
	Listen      string `json:"listen"`
	SOCKSListen string `json:"socks_listen,omitempty"`
	Host        string `json:"host"`
	Identity    string `json:"identity"`
	TLS         bool   `json:"tls,omitempty"` // of Listen
}

// Lines is the human-readable form.
func (e Endpoints) Lines() []string {
	ready := "ready: http://" + e.Listen
	if e.TLS {
		ready = "ready: https://" + e.Listen
	}
	if e.SOCKSListen != "" {
		ready += " and socks5h://" + e.SOCKSListen
	}
	return []string{"inspect with: dona pool proxies" + shellWords("--host", e.Host, "--identity", e.Identity), ready}
}

// runner supervises the processes of one run.
type runner struct {
	*Setup
	dir      string
	spawner  *spawn.Spawner
	children []*spawn.Child
	console  *console
	interval time.Duration // between polls
}

// Run serves until ctx ends or a process exits. It leaves no process or file behind.
func (s *Setup) Run(ctx context.Context, out Output) error {
	dir, err := os.MkdirTemp("", "dona-pool-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := errors.Join(writeIdentities(dir),
		os.WriteFile(filepath.Join(dir, "gateway.yaml"), []byte(s.gateway), 0o600),
		os.WriteFile(filepath.Join(dir, passwordFile), []byte(s.clientPassword), 0o600)); err != nil {
		return err
	}
	r := &runner{Setup: s, dir: dir, spawner: spawn.New(spawn.Environ(os.Environ(), dir)), console: &console{out: out}, interval: pollInterval}
	r.console.endpoints.Identity, r.console.endpoints.TLS = filepath.Join(dir, "admin"), s.tls
	defer r.spawner.Close()
	defer r.spawner.StopAll(stopTimeout)
	if err = r.serve(ctx); ctx.Err() == nil {
		return err
	}
	r.console.print("stopping; open connections have " + stopTimeout.String() + " to finish")
	return nil
}

func (r *runner) serve(ctx context.Context) error {
	if err := r.startHost(ctx); err != nil {
		return err
	}
	at := r.console.addresses()
	admin, err := svidfile.Open(at.Identity, svidfile.Options{})
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close() }()
	conn, err := grpc.NewClient("passthrough:///"+at.Host, grpc.WithNoProxy(), grpc.WithTransportCredentials(credentials.NewTLS(identity.ClientTLS(admin))))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	pool := controlplanev1.NewPoolAdminClient(conn)
	if err := r.publish(ctx, pool); err != nil {
		return err
	}
	args := append([]string{"-config", filepath.Join(r.dir, "gateway.yaml"), "-control-plane", at.Host}, r.gatewayArgs...)
	if err := r.start("proxy-gateway", args, nil, r.console.gatewayLine); err != nil {
		return err
	}
	p := progress{setup: r.Setup, pool: pool, console: r.console}
	return r.poll(ctx, func() (bool, error) {
		p.changed = false
		err := p.update(ctx)
		if p.ready && !p.changed {
			r.interval = min(2*r.interval, idlePollInterval)
		} else {
			r.interval = pollInterval
		}
		return false, err
	})
}

func (r *runner) startHost(ctx context.Context) error {
	var environ []string
	for _, entry := range os.Environ() { // --source may refer to these
		if strings.HasPrefix(entry, secret.EnvPrefix) {
			environ = append(environ, entry)
		}
	}
	for _, s := range r.secrets {
		environ = append(environ, s.variable+"="+s.value)
	}
	args := append([]string{
		"--data-dir", filepath.Join(r.dir, "data"), "--identity-dir", filepath.Join(r.dir, "host"), "--log-json",
		"--grpc-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", "--bootstrap-listen", "127.0.0.1:0",
	}, r.hostArgs...)
	if err := r.start("dona-host", args, environ, r.console.hostLine); err != nil {
		return err
	}
	return r.poll(ctx, func() (bool, error) { return r.console.addresses().Host != "", nil })
}

// publish retries while the host's plugins start.
func (r *runner) publish(ctx context.Context, pool controlplanev1.PoolAdminClient) error {
	deadline := time.Now().Add(2 * time.Minute)
	return r.poll(ctx, func() (bool, error) {
		_, err := pool.PublishConfig(ctx, &controlplanev1.PublishConfigRequest{Yaml: r.pool})
		switch st := status.Convert(err); {
		case st.Code() == codes.OK:
			return true, nil
		case st.Code() == codes.InvalidArgument || time.Now().After(deadline):
			return false, fmt.Errorf("cannot configure the host: %s", st.Message())
		}
		return false, nil
	})
}

// FindProgram returns the path of another Dodona program. It prefers the one beside this
// executable, which is of the same version.
func FindProgram(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	for _, candidate := range []string{filepath.Join(filepath.Dir(self), name), name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf(`%s is not next to dona or on PATH; run "make build" or "go install ./cmd/..."`, name)
}

func (r *runner) start(program string, args, environ []string, onLine func(string)) error {
	path, err := FindProgram(program)
	if err != nil {
		return err
	}
	child, err := r.spawner.Start(program, path, args, environ, &lineWriter{onLine: onLine})
	if err == nil {
		r.children = append(r.children, child)
	}
	return err
}

// poll calls step until it is done or fails, a process exits, or ctx ends.
func (r *runner) poll(ctx context.Context, step func() (done bool, err error)) error {
	for {
		for _, child := range r.children {
			if exited, how := child.Ended(); exited {
				return fmt.Errorf("%s exited (%s)", child.Name(), how)
			}
		}
		if done, err := step(); done || err != nil {
			return err
		}
		if err := backoff.Sleep(ctx, r.interval); err != nil {
			return err
		}
	}
}
