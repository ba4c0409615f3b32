package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const (
	euRegion = "eu-west"
	usRegion = "us-east"
	boundary = "eu"

	// The tour gives up after longestTour, and a single wait after longestWait.
	longestTour = 20 * time.Minute
	longestWait = 3 * time.Minute
)

var regions = []string{euRegion, usRegion}

// A tour is a stage with a shop of several services, and a host with mTLS.
type tour struct {
	*stage
	ips       map[string]string // by region
	instances []*instance
	edges     map[string]*edgeClient // by region
	closers   []func()

	sidecars     []*spawn.Child // each dona run
	sidecarCalls int            // the calls that their applications logged

	auditFrom time.Time // the first whole second with the boundary
}

// An instance is a process that runs ServeInstance.
type instance struct {
	instanceConfig
	child   *spawn.Child
	stopped bool           // by the tour
	counts  instanceCounts // when it was last asked
}

// An edgeClient places the orders of one region's customers.
type edgeClient struct {
	front     *dona.Service
	transport http.RoundTripper
}

// isolate removes the variables that would lead a child to a proxy or to an identity, and
// moves its home into dir, because dona-host init and dona attest verify write there.
func isolate(environ []string, dir string) []string {
	kept := slices.DeleteFunc(slices.Clone(environ), func(entry string) bool {
		name, _, _ := strings.Cut(strings.ToUpper(entry), "=")
		isHome := name == "HOME" || name == "CACHE_DIRECTORY" || strings.HasPrefix(name, "XDG_")
		return isHome || strings.HasSuffix(name, "_PROXY") || strings.HasPrefix(name, "SPIFFE_")
	})
	return append(kept, "HOME="+dir)
}

func (t *tour) path(parts ...string) string {
	return filepath.Join(append([]string{t.dir}, parts...)...)
}

func (t *tour) operator() string { return t.path("host", "admin", "operator") }

// startSecuredHost creates a CA and an operator's identity, and starts a host that requires mTLS.
func (t *tour) startSecuredHost(ctx context.Context) (err error) {
	if t.ports, err = freePorts(); err != nil {
		return err
	}
	if _, err := t.run(ctx, t.options.Host, "init", t.path("host"), "--trust-domain", "shop.example"); err != nil {
		return err
	}
	source, err := svidfile.Open(t.operator(), svidfile.Options{})
	if err != nil {
		return err
	}
	t.closers = append(t.closers, func() { _ = source.Close() })
	if err := t.connect(credentials.NewTLS(identity.ClientTLS(source))); err != nil {
		return err
	}
	if err := os.Mkdir(t.path("lists"), 0o700); err != nil {
		return err
	}
	// Only the commands get these. The spawner has the environment without them.
	t.environ = append(slices.Clone(t.environ), "DONA_HOST="+t.ports.grpc, "DONA_BOOTSTRAP="+t.ports.bootstrap, "DONA_IDENTITY="+t.operator())
	return t.launchHost(ctx, []string{"--config", t.path("host", "dona.yaml"), "--pool-lists-dir", t.path("lists"), "--check-interval", "3s"})
}

// dona runs a command as the operator. The words of line are followed by args.
func (t *tour) dona(ctx context.Context, line string, args ...string) ([]byte, error) {
	return t.run(ctx, t.options.Self, slices.Concat(strings.Fields(line), args, []string{"--timeout", time.Minute.String()})...)
}

// configure runs commands whose output is not needed.
func (t *tour) configure(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		if _, err := t.dona(ctx, line); err != nil {
			return err
		}
	}
	return nil
}

// show prints a command and runs it.
func (t *tour) show(ctx context.Context, line string, args ...string) error {
	text := "$ dona " + line
	for _, arg := range args {
		text += " '" + arg + "'"
	}
	t.story.tell("%s", text)
	_, err := t.dona(ctx, line, args...)
	return err
}

// defineRegions gives each region a loopback network. Where only 127.0.0.1 is usable, as on
// macOS, the regions are only declared, and the auditor's page reports that.
func (t *tour) defineRegions(ctx context.Context) error {
	eu, us := "region set "+euRegion+" --boundary "+boundary, "region set "+usRegion
	t.ips = map[string]string{euRegion: "127.0.0.1", usRegion: "127.0.0.1"}
	if listener, err := net.Listen("tcp", "127.1.0.1:0"); err == nil {
		_ = listener.Close()
		t.ips = map[string]string{euRegion: "127.1.0.1", usRegion: "127.2.0.1"}
		eu += " --network 127.1.0.0/16"
		us += " --network 127.2.0.0/16"
	}
	if err := t.show(ctx, eu); err != nil {
		return err
	}
	err := t.configure(ctx, us)
	t.auditFrom = time.Now().Truncate(time.Second).Add(time.Second)
	return err
}

// enroll writes an identity to the directory id-NAME. subject is the flag that selects it.
func (t *tour) enroll(ctx context.Context, name, subject string) error {
	token, err := t.dona(ctx, "svid token create "+subject)
	if err != nil {
		return err
	}
	if err := os.WriteFile(t.path(name+".token"), token, 0o600); err != nil {
		return err
	}
	_, err = t.dona(ctx, "svid issue "+subject+" --token-file "+name+".token --out id-"+name, "--ca-file", filepath.Join(t.operator(), "bundle.pem"))
	return err
}

// deploy starts a variant of a service in both regions.
func (t *tour) deploy(name, variant string) error {
	hops := slices.Concat([]string{edge}, chain, []string{""})
	hop := slices.Index(hops, name)
	for _, region := range regions {
		free, err := loopback.Free()
		if err != nil {
			return err
		}
		_, port, _ := strings.Cut(free, ":")
		i := &instance{instanceConfig: instanceConfig{
			Service: name, Variant: variant, Region: region, Address: net.JoinHostPort(t.ips[region], port),
			Host: t.ports.grpc, Identity: t.path("id-" + name), Caller: hops[hop-1], Next: hops[hop+1],
			LoseOrders: variant == losesOrders,
		}}
		i.FaultFile = t.path(i.id() + ".fault")
		description, err := json.Marshal(i.instanceConfig)
		if err != nil {
			return err
		}
		if i.child, err = t.startDona(i.id(), "demo-service", "--tour-instance", string(description)); err != nil {
			return err
		}
		t.instances = append(t.instances, i)
	}
	return nil
}

func (t *tour) dialEdges(ctx context.Context) error {
	t.edges = map[string]*edgeClient{}
	for _, region := range regions {
		c := instanceConfig{Service: edge, Region: region, Address: t.ips[region] + ":0", Host: t.ports.grpc, Identity: t.path("id-" + edge)}
		client, closeClient, err := dialAs(ctx, c)
		if err != nil {
			return err
		}
		t.closers = append(t.closers, closeClient)
		t.edges[region] = &edgeClient{client.Service(front), client.Transport(dona.TransportConfig{})}
	}
	return nil
}

func (t *tour) closeClients() {
	for _, closeClient := range slices.Backward(t.closers) {
		closeClient()
	}
	t.closers = nil
}

// running returns the instances that the tour has not stopped, and that match.
func (t *tour) running(match where) (found []*instance) {
	for _, i := range t.instances {
		if !i.stopped && match.includes(i.instanceConfig) {
			found = append(found, i)
		}
	}
	return found
}

// retire stops instances gracefully, so that they send their last reports.
func (t *tour) retire(ctx context.Context, match where) error {
	if _, err := t.measure(ctx); err != nil {
		return err
	}
	for _, i := range t.running(match) {
		i.stopped = true
		if i.child.Stop(stopIn) {
			return fmt.Errorf("%s did not exit within %s and was killed", i.id(), stopIn)
		}
	}
	return nil
}

// exited returns an error if a process has exited that the tour did not stop.
func (t *tour) exited() error {
	children := append([]*spawn.Child{t.host}, t.sidecars...)
	if t.proxy != nil {
		children = append(children, t.proxy)
	}
	for _, i := range t.running(where{}) {
		children = append(children, i.child)
	}
	for _, child := range children {
		if ended, how := child.Ended(); ended {
			return fmt.Errorf("%s exited unexpectedly (%s); %s", child.Name(), how, spawn.Tail(t.path(child.Name()+".log")))
		}
	}
	return nil
}

// A fatalError ends a wait immediately.
type fatalError struct{ error }

// await calls check until it returns nil. Any other error than a fatalError describes what is
// still missing, and is reported if the wait times out.
func (t *tour) await(ctx context.Context, what string, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, longestWait)
	defer cancel()
	var missing error
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if crash := t.exited(); crash != nil {
			return crash
		}
		if missing == nil || ctx.Err() == nil {
			missing = err
		}
		if errors.As(missing, new(fatalError)) {
			return fmt.Errorf("while waiting for %s: %w", what, missing)
		}
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return fmt.Errorf("timed out waiting for %s: %w", what, missing)
		}
	}
}

// awaitStatus waits until check accepts a service's status, and every caller has that
// configuration or a later one.
func (t *tour) awaitStatus(ctx context.Context, name, what string, check func(*donav1.StatusReply) error) (reply *donav1.StatusReply, err error) {
	err = t.await(ctx, what, func(ctx context.Context) (err error) {
		reply, err = t.control.GetStatus(ctx, &donav1.GetStatusRequest{Service: name})
		if err != nil {
			return err
		}
		return check(reply)
	})
	if err != nil {
		return nil, err
	}
	version := reply.GetConfig().GetVersion()
	return reply, t.await(ctx, "the callers of "+name+" to get its configuration", func(ctx context.Context) error {
		if _, err := t.measure(ctx); err != nil {
			return err
		}
		for _, i := range t.running(where{}) {
			if i.watches() == name && i.counts.Snapshot < version {
				return fmt.Errorf("%s has version %d, not %d", i.id(), i.counts.Snapshot, version)
			}
		}
		for region, e := range t.edges {
			if name == front && e.front.Status().Version < version {
				return fmt.Errorf("the edge in %s does not have version %d", region, version)
			}
		}
		return nil
	})
}

// awaitEndpoints waits until the callers of a service have n endpoints of a variant. Every instance
// then admits calls, because the SDK fails countsPath until it has the list of its callers.
func (t *tour) awaitEndpoints(ctx context.Context, name, variant string, n int) error {
	_, err := t.awaitStatus(ctx, name, fmt.Sprintf("%d endpoints of %s %s", n, name, variant), func(r *donav1.StatusReply) error {
		if got := endpointsOf(r, variant); got != n {
			return fmt.Errorf("it has %d", got)
		}
		return nil
	})
	return err
}

// measure asks every running instance for its counts. Stopped instances keep their last ones.
func (t *tour) measure(ctx context.Context) (m measurement, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, i := range t.instances {
		if !i.stopped {
			var counts instanceCounts
			if err := fetchJSON(ctx, i.Address, countsPath, &counts); err != nil {
				return nil, fmt.Errorf("read the counts of %s: %w", i.id(), err)
			}
			i.counts = counts
		}
		m = append(m, reading{i.instanceConfig, i.counts})
	}
	return m, nil
}

// order places one user's order at the edge of a region.
func (t *tour) order(ctx context.Context, region string, user int) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return sendOrder(dona.NewContext(ctx, dona.Request{Unit: fmt.Sprint("user-", user)}), t.edges[region].transport, front, region)
}

// orderBatch lets the same users order once in each of the regions, and returns what the
// servers counted meanwhile.
func (t *tour) orderBatch(ctx context.Context, from ...string) (b batch, err error) {
	before, err := t.measure(ctx)
	if err != nil {
		return b, err
	}
	for _, region := range from {
		for user := range users {
			b.note(t.order(ctx, region, user))
		}
	}
	if err := t.exited(); err != nil {
		return b, err
	}
	after, err := t.measure(ctx)
	b.measurement = after.since(before)
	return b, err
}
