package demo

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// stage is everything that is running, and what was seen of it.
type stage struct {
	options Options
	dir     string
	story   *story
	environ []string // of every child
	spawn   *spawn.Spawner
	seen    *observer

	ports   ports
	host    *spawn.Child
	proxy   *spawn.Child
	version *spawn.Child   // the newest dona run
	clients []*spawn.Child // the proxy and every dona run, oldest first
	conn    *grpc.ClientConn
	control donav1.ControlPlaneClient
	admin   donav1.HostAdminClient
	traffic *traffic

	stopTraffic context.CancelFunc
	background  sync.WaitGroup
	stopWatch   context.CancelFunc
	ended       bool // end has been called

	plugins         map[int]string // every plugin process seen, by pid
	facts           facts
	rollbackApplied time.Time // when the proxy had applied the rollback of brokenSave
	page            string    // path of the auditor's page, once the tour has written it
}

// ports are the listen addresses of the host, which keeps them across its restart, and of the proxy.
type ports struct{ grpc, bootstrap, http, proxy string }

func freePorts() (ports, error) {
	var addresses [4]string
	for i := range addresses {
		var err error
		if addresses[i], err = loopback.Free(); err != nil {
			return ports{}, fmt.Errorf("no free port on 127.0.0.1: %w", err)
		}
	}
	return ports{addresses[0], addresses[1], addresses[2], addresses[3]}, nil
}

// connect creates the clients of the host, which need not run yet.
func (s *stage) connect(creds credentials.TransportCredentials) (err error) {
	if s.conn, err = dialHost(s.ports.grpc, creds); err != nil {
		return err
	}
	s.control, s.admin = donav1.NewControlPlaneClient(s.conn), donav1.NewHostAdminClient(s.conn)
	return nil
}

// startHost starts a development host and waits until it responds.
func (s *stage) startHost(ctx context.Context) error {
	return s.launchHost(ctx, []string{"--dev", "--data-dir", filepath.Join(s.dir, "data")},
		"DONA_PLUGINS_BACKOFF_MIN="+pluginDowntime.String(), "DONA_PLUGINS_BACKOFF_MAX="+(pluginDowntime+time.Second).String())
}

// launchHost starts a host on the stage's ports and waits until it responds.
func (s *stage) launchHost(ctx context.Context, args []string, environ ...string) error {
	log, err := s.logFile("host")
	if err != nil {
		return err
	}
	args = append(args, "--grpc-listen", s.ports.grpc, "--bootstrap-listen", s.ports.bootstrap, "--http-listen", s.ports.http)
	s.host, err = s.spawn.Start("host", s.options.Host, args, environ, log)
	if err != nil {
		return err
	}
	for {
		ask, stop := context.WithTimeout(ctx, requestTimeout)
		_, err := s.control.ListServices(ask, &donav1.ListServicesRequest{})
		stop()
		if err == nil {
			return nil
		}
		if dead, how := s.host.Ended(); dead {
			return fmt.Errorf("the host exited (%s); %s", how, spawn.Tail(filepath.Join(s.dir, "host.log")))
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("the host is not responding: %w", err)
		}
	}
}

// serviceFile has the settings that dona run gives a new service, with other steps. Its
// evidence_wait keeps those short steps from passing without visitors on a slow machine.
const serviceFile = `service: %s
rollout: {auto: true, steps: [%s], step: %s, evidence_wait: 30s, analysis: [%s]}
`

// applySteps sets the steps and the additional checks of later rollouts with dona apply.
func (s *stage) applySteps(ctx context.Context, list string, duration time.Duration, checks ...string) error {
	path := filepath.Join(s.dir, service+".yaml")
	if err := os.WriteFile(path, fmt.Appendf(nil, serviceFile, service, list, duration, strings.Join(checks, ", ")), 0o600); err != nil {
		return err
	}
	_, err := s.run(ctx, s.options.Self, "apply", "--host", s.ports.grpc, "--timeout", requestTimeout.String(), "-f", path)
	return err
}

// run runs a command in the stage's directory, and returns its standard output. The command
// does not outlive ctx or this process.
func (s *stage) run(ctx context.Context, program string, args ...string) ([]byte, error) {
	var stdout, stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = s.dir, s.environ
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	group, err := childproc.Start(cmd, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, group.Kill)()
	group.Close()
	if !cmd.ProcessState.Success() {
		output := strings.Join(strings.Fields(stdout.String()+" "+stderr.String()), " ") // a failed check is one line
		return nil, fmt.Errorf("%s %s: %s: %s", filepath.Base(program), strings.Join(args, " "), cmd.ProcessState, output)
	}
	return stdout.Bytes(), nil
}

// startDona starts a dona command that uses the demo's host.
func (s *stage) startDona(name string, args ...string) (*spawn.Child, error) {
	return s.startClient(name, s.options.Self, args...)
}

// startClient starts a program that end stops before the host.
func (s *stage) startClient(name, program string, args ...string) (*spawn.Child, error) {
	log, err := s.logFile(name)
	if err != nil {
		return nil, err
	}
	child, err := s.spawn.Start(name, program, args, []string{"DONA_HOST=" + s.ports.grpc}, log)
	if err != nil {
		return nil, err
	}
	s.clients = append(s.clients, child)
	return child, nil
}

// startVersion releases a version of the website that lacks one path, or none.
func (s *stage) startVersion(variant, without string, siteFlags ...string) (err error) {
	args := []string{"run", service, "--variant", variant, "--rehearse", "--",
		s.options.Self, "demo-service", "--website", "127.0.0.1:{port}", "--variant", variant, "--without=" + without}
	s.version, err = s.startDona("service-"+variant, append(args, siteFlags...)...)
	return err
}

// until waits for a status that satisfies is. It fails early if a required process exits.
func (s *stage) until(ctx context.Context, what string, is func(*donav1.StatusReply) bool) (*donav1.StatusReply, error) {
	return s.seen.until(ctx, what, is, s.crashed)
}

func endpointsOf(r *donav1.StatusReply, variant string) (n int) {
	for _, e := range r.GetConfig().GetEndpoints() {
		if e.GetVariant() == variant && e.GetLbWeight() > 0 {
			n++
		}
	}
	return n
}

// crashed returns an error if the host, the proxy or the newest version has exited unexpectedly.
func (s *stage) crashed() error {
	for _, child := range []*spawn.Child{s.host, s.proxy, s.version} {
		exited, how := child.Ended()
		// dona run exits with 0 when its version is retired, and with 6 when it is rolled back.
		expected := child == s.version && (how == "exit status 0" || how == "exit status 6")
		if exited && !expected {
			return fmt.Errorf("%s exited unexpectedly (%s); %s", child.Name(), how, spawn.Tail(filepath.Join(s.dir, child.Name()+".log")))
		}
	}
	return nil
}

// plugin looks up a plugin, and remembers the processes of all.
func (s *stage) plugin(ctx context.Context, kind, name string) (*donav1.PluginStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	reply, err := s.admin.ListPlugins(ctx, &donav1.ListPluginsRequest{})
	if err != nil {
		return nil, fmt.Errorf("list plugins: %w", err)
	}
	var found *donav1.PluginStatus
	for _, p := range reply.GetPlugins() {
		if p.GetPid() > 0 {
			s.plugins[int(p.GetPid())] = p.GetKind() + " " + p.GetName()
		}
		if p.GetKind() == kind && p.GetName() == name {
			found = p
		}
	}
	if found == nil {
		return nil, fmt.Errorf("the host has no %s plugin %s", kind, name)
	}
	return found, nil
}

// end brings everything home and says what did not go. With gently, children are
// asked to end and what they leave undone counts.
func (s *stage) end(gently bool) (problems []string) {
	if s.ended {
		return nil
	}
	s.ended = true
	if s.stopTraffic != nil {
		s.stopTraffic()
	}
	if !gently {
		s.spawn.KillAll()
	}
	if s.stopWatch != nil {
		s.stopWatch()
	}
	s.background.Wait()
	if gently {
		_, err := s.plugin(context.Background(), "analysis", comparegate.Provider)
		if err != nil {
			problems = append(problems, err.Error())
		}
	}
	// The host stops last, although it was restarted, because the versions drain through it.
	for _, child := range slices.Backward(append([]*spawn.Child{s.host}, s.clients...)) {
		if child != nil && child.Stop(stopIn) {
			problems = append(problems, fmt.Sprintf("%s did not exit within %s and was killed", child.Name(), stopIn))
		}
	}
	s.spawn.Close()
	if s.conn != nil {
		_ = s.conn.Close()
	}
	return append(problems, s.orphans()...)
}

// orphans waits for the plugins' processes to follow their host, and kills and
// names those that do not.
func (s *stage) orphans() (left []string) {
	limit := time.Now().Add(stopIn)
	for pid, name := range s.plugins {
		for spawn.Alive(pid) && time.Now().Before(limit) {
			time.Sleep(20 * time.Millisecond)
		}
		if spawn.Alive(pid) {
			left = append(left, fmt.Sprintf("the plugin %s (pid %d) outlived its host and was killed", name, pid))
			_ = spawn.Kill(pid)
		}
	}
	return left
}
