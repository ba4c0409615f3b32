//go:build linux

package soak

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	writeInterval = 200 * time.Millisecond
	writeTimeout  = 15 * time.Second
	// cacheRetry is how long a process may take to write its cache once the disk has space.
	cacheRetry = 11 * time.Second
)

// tcpRun is a deployment of the TCP scenario. Its databases and applications are part of the test,
// and a dona process runs beside each.
type tcpRun struct {
	*deployment
	log     *writeLog
	excused map[string]func() // by caller; ends the excuse
}

func runTCP(t *testing.T, programs string, s tcpScenario) {
	r := deployTCP(t, programs, s)
	tasks := []func(context.Context){r.watchScheduler}
	for _, caller := range tcpCallers {
		for _, pooled := range []bool{false, true} {
			tasks = append(tasks, func(ctx context.Context) { r.keepWriting(ctx, writer{caller, pooled}) })
		}
	}
	r.excuse(tcpCallers...)
	stop := r.background(tasks...)
	defer func() { // also after a step has failed
		stop()
		r.reportTCP(s)
	}()
	r.settle(databases[0])
	r.history.begin()
	for _, step := range s.steps {
		r.history.event("STEP  %s", step)
		tcpActions[step.action].run(r, step)
		r.settle(step.target)
	}
}

func deployTCP(t *testing.T, programs string, s tcpScenario) *tcpRun {
	d := newDeployment(t, programs, scenario{seed: s.seed, store: s.store, ttl: time.Hour})
	r := &tcpRun{deployment: d, log: newWriteLog(d.history), excused: map[string]func(){}}
	d.MustDona("share set db --consumer " + strings.Join(tcpCallers, ","))
	for _, name := range databases { // one at a time, because the first one becomes the primary
		r.register(name, "db", "--id", name, "--tcp", "--mtls", "--address", d.Address(), "--app-address", r.serveDatabase(name))
	}
	for _, name := range tcpCallers {
		d.addresses[name] = d.Address()
		r.register(name, name, "--address", r.serveDatabase(name), "--call", "tcp:db="+d.addresses[name])
	}
	return r
}

func (r *tcpRun) cacheDir(name string) string { return r.Path(name + ".cache") }

func (r *tcpRun) register(name, service string, flags ...string) {
	link := r.Link()
	r.links[name] = slices.Concat(link.GRPC, link.Bootstrap)
	args := []string{"register", service, "--variant", "v1", "--identity", r.Enroll(name, "svc/"+service), "--drain-timeout", "2s", "--stop-timeout", "1s"}
	r.start(name, append(link.Env(), "CACHE_DIRECTORY="+r.cacheDir(name)), r.Program("dona"), append(args, flags...)...)
	r.processes[name].WaitForOutput("endpoint registered")
}

// serveDatabase starts a server that records each number, and responds with its name. Like two
// databases that were both promoted, it accepts every write.
func (r *tcpRun) serveDatabase(name string) (address string) {
	listener, err := net.Listen("tcp", r.Address())
	systest.Must(r.t, err)
	r.t.Cleanup(func() { _ = listener.Close() })
	serve := func(conn net.Conn) {
		defer conn.Close()
		for in := bufio.NewReader(conn); ; {
			var number int
			if _, err := fmt.Fscanln(in, &number); err != nil {
				return
			}
			r.log.receive(number, name)
			_, _ = fmt.Fprintln(conn, name) // the next read fails too
		}
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go serve(conn)
		}
	}()
	return listener.Addr().String()
}

// keepWriting never repeats a write, so it hides no failure.
func (r *tcpRun) keepWriting(ctx context.Context, w writer) {
	s := session{address: r.addresses[w.caller]}
	defer s.close()
	for backoff.Sleep(ctx, writeInterval) == nil {
		number := r.log.send(w)
		database, err := s.write(number)
		r.log.finish(number, database, err)
		if err != nil || !w.pooled {
			s.close()
		}
	}
}

// A session connects when it needs to.
type session struct {
	address string
	conn    net.Conn
}

func (s *session) write(number int) (database string, err error) {
	if s.conn == nil {
		s.conn, err = net.DialTimeout("tcp", s.address, writeTimeout)
		if err != nil {
			return "", err
		}
	}
	if err := s.conn.SetDeadline(time.Now().Add(writeTimeout)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintln(s.conn, number); err != nil {
		return "", err
	}
	_, err = fmt.Fscanln(s.conn, &database)
	return database, err
}

func (s *session) close() {
	if s.conn != nil {
		_ = s.conn.Close()
	}
	s.conn = nil
}

// excuse lets the callers' writes fail, until awaitWrites has seen them succeed.
func (r *tcpRun) excuse(callers ...string) {
	for _, caller := range callers {
		if r.excused[caller] == nil {
			r.excused[caller] = r.history.outage(caller)
		}
	}
}

func (r *tcpRun) awaitWrites(database string, callers ...string) {
	since := r.history.now()
	reached := func() error { return r.log.reached(database, callers, since) }
	if !r.awaitWithin(reconnectDeadline+halfOpenTimeout, fmt.Sprint(callers, " write to ", database), reached) {
		r.t.FailNow()
	}
	for _, caller := range callers {
		if end := r.excused[caller]; end != nil {
			end()
		}
		delete(r.excused, caller)
	}
}

// switchPrimary runs the command, and waits for every caller but the cut-off ones to follow.
func (r *tcpRun) switchPrimary(s tcpStep, cutOff ...string) (fenced bool) {
	r.excuse(tcpCallers...)
	end := r.log.beginSwitch(s.target)
	r.until("the switch is acknowledged", func() error {
		output, code := r.Exec(nil, r.Program("dona"), "--host", r.Operator.Hosts(), "--identity", r.Admin, "policy", "set", "db", "--primary", s.target)
		fenced = code == 0 && !strings.Contains(output, "not fenced")
		r.history.event("operator: --primary %s exits %d: %s", s.target, code, strings.Join(strings.Fields(output), " "))
		if code == systest.ExitFailed { // a starved store times out
			return errors.New(output)
		}
		return nil
	})
	end(fenced)
	connected := slices.DeleteFunc(slices.Clone(tcpCallers), func(name string) bool { return slices.Contains(cutOff, name) })
	r.awaitWrites(s.target, connected...)
	return fenced
}

// switchFenced is switchPrimary while both databases reach the hosts. Never fencing does not pass.
func (r *tcpRun) switchFenced(s tcpStep, cutOff ...string) {
	if !r.switchPrimary(s, cutOff...) && !r.history.starvedRecently() {
		r.history.violate(recovery, "the switch to "+s.target+" was not fenced, although "+s.former+" could confirm it")
	}
}

// settle waits until the faults have no effect left.
func (r *tcpRun) settle(primary string) {
	r.until("the hosts and the databases are connected", r.hostsReady, r.databasesConnected, r.callersConnected)
	r.awaitWrites(primary, tcpCallers...)
	time.Sleep(time.Second)
}

func (r *tcpRun) databasesConnected() error {
	status, err := r.anyStatus("db")
	for _, name := range databases {
		listed := func(e *donav1.Endpoint) bool { return e.GetId() == name && e.GetLbWeight() > 0 }
		if !slices.ContainsFunc(status.GetConfig().GetEndpoints(), listed) {
			return errors.Join(errors.New(name+" is not listed"), err)
		}
	}
	return nil
}

func (r *tcpRun) callersConnected() error {
	var watchers uint32
	for _, h := range r.Hosts {
		status, err := r.status(h, "db")
		if err != nil {
			return err
		}
		watchers += status.GetWatchers().GetConnected()
	}
	if int(watchers) < len(tcpCallers) {
		return fmt.Errorf("%d callers watch db", watchers)
	}
	return nil
}

func (r *tcpRun) reportTCP(s tcpScenario) {
	v := r.log.judge()
	fenced := slices.DeleteFunc(slices.Clone(r.log.switches), func(s primarySwitch) bool { return !s.fenced })
	fmt.Printf("tcp of seed %d: %d writes, of which %d had to succeed; %d of %d switches were fenced\n",
		s.seed, v.requests, v.judged, len(fenced), len(r.log.switches))
	if len(v.violations) > 0 {
		r.Write("writes.txt", r.log.String())
	}
	r.reportViolations(s, v, "tcp")
}
