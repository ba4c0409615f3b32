package systest

import (
	"crypto/tls"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// Heartbeat is the endpoint heartbeat interval of a host from NewHost.
const Heartbeat = 500 * time.Millisecond

// Host is one dona-host process. It keeps its addresses and data across restarts.
type Host struct {
	*Process
	System *System

	// Launch reads these each time. Later flags override earlier ones.
	Config  string // the configuration file; if empty, the host runs with --dev
	DataDir string
	Flags   []string
	Env     []string

	GRPC      string
	HTTP      string
	Bootstrap string
	Fallback  string // another host, which Dial's connections use while this one is down

	// Only in a Cluster:
	Store *Relay           // from this host to Redis; nil unless the cluster is relayed
	Peers *Relay           // from other hosts to this one; likewise
	Conn  *grpc.ClientConn // with the operator's identity, through no relay
}

// NewHost prepares a development host in a system of its own. Serve starts it.
func NewHost(t testing.TB) *Host {
	t.Helper()
	return New(t, Programs(t)).NewHost("host")
}

// NewHost prepares a development host with short leases. Its data is in NAME/data.
func (s *System) NewHost(name string) *Host {
	s.t.Helper()
	h := s.newHost(name)
	h.Flags = []string{"--grpc-listen", h.GRPC, "--http-listen", h.HTTP, "--heartbeat", Heartbeat.String(), "--restart-grace", "5s"}
	s.t.Cleanup(func() {
		if s.t.Failed() {
			log := h.Output()
			s.t.Logf("the end of the log of %s:\n%s", name, log[max(0, len(log)-4096):])
		}
	})
	return h
}

func (s *System) newHost(name string) *Host {
	s.t.Helper()
	return &Host{
		Process: s.newProcess(name, s.Program("dona-host")), System: s, DataDir: s.Path(name, "data"),
		GRPC: s.Address(), HTTP: s.Address(), Bootstrap: s.Address(),
	}
}

// Configure gives a development host a configuration file.
func (h *Host) Configure(yaml string) {
	h.Env = append(h.Env, "DONA_CONFIG="+h.System.Write(h.Name+".yaml", yaml))
}

func (h *Host) arguments() []string {
	if h.Config == "" {
		return slices.Concat([]string{"--dev", "--data-dir", h.DataDir}, h.Flags)
	}
	return slices.Concat([]string{"--config", h.Config}, h.Flags)
}

// Launch starts the host without waiting for it.
func (h *Host) Launch() {
	h.System.t.Helper()
	h.args, h.env = h.arguments(), h.Env
	Must(h.System.t, h.Start())
}

// Serve starts the host, unless it is running, and waits until it serves.
func (h *Host) Serve() {
	t := h.System.t
	t.Helper()
	h.Launch()
	Until(t, h.Name+" to serve", func() bool {
		if exited, how := h.Exited(); exited {
			t.Fatalf("%s exited during startup: %s", h.Name, how)
		}
		return h.Serving()
	})
}

// Serving reports whether the running process has announced its listeners.
func (h *Host) Serving() bool {
	text, err := os.ReadFile(filepath.Join(h.DataDir, "host.json"))
	var announced struct{ PID int }
	return err == nil && json.Unmarshal(text, &announced) == nil && announced.PID == h.PID()
}

// RunToExit runs another process on the host's data, for a start that must fail.
func (h *Host) RunToExit() (output string, code int) {
	h.System.t.Helper()
	return h.System.Exec(h.Env, h.program, append(h.arguments(), "--grpc-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0")...)
}

// CrashAt makes the next Launch stop or die at a crash point such as
// "store.after-commit:3". It requires the faults tag.
func (h *Host) CrashAt(point string) { h.Env = append(h.Env, "DONA_CRASH_POINT="+point) }

// AwaitCrash waits until the host has died at its crash point, and removes the point.
func (h *Host) AwaitCrash() {
	h.System.t.Helper()
	Until(h.System.t, h.Name+" to reach its crash point", func() bool { return h.PID() == 0 })
	if _, how := h.Exited(); how != "signal: killed" {
		h.System.t.Fatalf("%s did not die at its crash point: %s", h.Name, how)
	}
	h.Env = slices.DeleteFunc(h.Env, func(e string) bool { return strings.HasPrefix(e, "DONA_CRASH_POINT=") })
}

// Get requests a page such as /readyz from a host without TLS.
func (h *Host) Get(path string) (status int, body string) { return Get("http://" + h.HTTP + path) }

// Dial opens a plaintext connection to the host and its fallback.
func (h *Host) Dial() *grpc.ClientConn {
	if h.Fallback == "" {
		return h.System.Dial(h.GRPC)
	}
	r := manual.NewBuilderWithScheme("hosts")
	r.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: h.GRPC}, {Addr: h.Fallback}}})
	return h.System.Dial("hosts:///", grpc.WithResolvers(r))
}

// DialTLS opens a connection to a host with mTLS.
func (h *Host) DialTLS(config *tls.Config) *grpc.ClientConn {
	return h.System.Dial(h.GRPC, grpc.WithTransportCredentials(credentials.NewTLS(config)))
}

// Dial opens a gRPC connection, plaintext by default, that reconnects quickly and
// is closed when the test ends.
func (s *System) Dial(target string, options ...grpc.DialOption) *grpc.ClientConn {
	s.t.Helper()
	conn, err := grpc.NewClient(target, append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, MaxDelay: time.Second},
			MinConnectTimeout: 5 * time.Second,
		}),
	}, options...)...)
	Must(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}
