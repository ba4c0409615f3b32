//go:build linux

package sidecar

import (
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestJobDoesNotStartWithoutARoute(t *testing.T) {
	s := newJobs(t, "", greetAndEcho("rows"))
	s.dona("share set empty --consumer backup")
	s.Write("plain.txt", "")
	identity := "dona call --identity " + s.identity("backup")
	for _, c := range []struct {
		code         int
		want, script string
	}{
		{125, "cannot call dbb: the hosts do not know this service", s.job("backup", "tcp:db tcp:dbb -- touch started")},
		{125, "it is a TCP service; use tcp:db", s.job("backup", "db -- touch started")},
		{125, "it is not a TCP service", s.job("backup", "tcp:pay -- touch started")},
		{125, "cannot open the port of db", s.job("backup", "tcp:db="+s.serveTCP(func(net.Conn) {})+" -- touch started")},
		{125, "declares no region", identity + " --timeout 1m tcp:db -- touch started"},
		{125, "no route to empty within 1s", identity + " --region eu-west --timeout 1s empty -- touch started"},
		{125, "no route to db within 1s", identity + " --timeout 1s --host " + s.Address() + " tcp:db -- touch started"},
		{125, "requires mTLS; set --identity", "DONA_IDENTITY= dona call --timeout 1m tcp:db -- touch started"},
		{127, "cannot run the command", s.job("backup", "tcp:db -- no-such-program")},
		{126, "cannot run the command", s.job("backup", "tcp:db -- ./plain.txt")},
		{2, "expected a service", "dona call -- touch started"},
		{2, "expected a command after --", "dona call tcp:db --"},
		{2, "names db twice", "dona call tcp:db db -- touch started"},
		{2, "requires a port, such as dona call tcp:db=8001", "dona call tcp:db"},
		{2, "--ready-listen must be", "dona call tcp:db=8001 --ready-listen 9901"},
	} {
		s.MustPrint(c.code, c.want, c.script)
	}
	s.Sh("test ! -e started")
	if services := s.dona("services"); strings.Contains(services, "dbb") {
		t.Errorf("a mistyped name has become a service:\n%s", services)
	}
}

// printSignals prints each signal's number. Python's handlers would merge two, but its wakeup pipe does not.
const printSignals = `
import os, signal
reader, writer = os.pipe2(0)
os.set_blocking(writer, False)
signal.set_wakeup_fd(writer)
for number in signal.SIGINT, signal.SIGTERM, signal.SIGUSR1:
    signal.signal(number, lambda *_: None)
print("waiting", flush=True)
while True:
    print("signal", os.read(reader, 1)[0], flush=True)
`

func TestJobGetsEachSignalOnce(t *testing.T) {
	s := newJobs(t, "", greetAndEcho("rows"), "python3")
	job := s.Background("job", "%s", s.job("backup", "tcp:db -- python3 "+s.Write("signals.py", printSignals)))
	want := "waiting\n"
	job.WaitForOutput(want)
	send := func(how func(syscall.Signal), signal syscall.Signal) {
		systest.Until(t, "the command and the witness", func() bool { return len(job.Descendants()) >= 2 })
		how(signal)
		want += fmt.Sprintln("signal", int(signal))
		job.WaitForOutput(want)
	}
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		send(job.SignalGroup, signal)
		send(job.Signal, syscall.SIGUSR1) // dona has then handled the previous one
		send(job.Signal, signal)
	}
	job.Signal(syscall.SIGHUP)
	job.Wait()
	s.expect(job.Output(), want)

	for signal, state := range map[string]string{"TERM": "signal: terminated", "KILL": "signal: killed", "USR1": "exit status 138"} {
		killed := s.Command("exec " + s.job("backup", "tcp:db -- sh -c 'kill -"+signal+" $$'"))
		s.expect(fmt.Sprint(killed.Run()), state)
	}
}

// onTerminal types into an interactive shell, and waits for each response.
const onTerminal = `
import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execvp("bash", ["bash", "--norc", "-i"])
def type(keys, response):
    os.write(terminal, keys.encode())
    seen = b""
    while response.encode() not in seen:
        seen += os.read(terminal, 1000)
type("source job.sh\n", "session open")
type("\x03", "cancelled")
type("\x1a", "Stopped")
type("fg\n", "client.py")
type("query\n", "reply query")
type("\x04", "session closed")
`

const interactiveClient = `
import os, signal, socket
signal.signal(signal.SIGINT, lambda *_: os.write(1, b"cancelled\n"))
db = socket.create_connection((os.environ["DB_HOST"], os.environ["DB_PORT"])).makefile("rwb", 0)
db.readline()
print("session open")
for line in open("/dev/tty", "rb", 0):
    db.write(line)
    print("reply", db.readline().decode())
print("session closed")
`

func TestJobKeepsItsTerminal(t *testing.T) {
	s := newJobs(t, "", greetAndEcho("rows"), "python3")
	s.Write("job.sh", s.job("backup", "tcp:db -- python3 "+s.Write("client.py", interactiveClient)))
	s.Sh("python3 %s", s.Write("terminal.py", onTerminal))
}

func TestJobsLastDataArrives(t *testing.T) {
	received, read := make(chan int64, 100), make(chan struct{})
	s := newJobs(t, "", func(conn net.Conn) {
		first := make([]byte, 1)
		if _, err := conn.Read(first); err != nil {
			return // a health check
		}
		if first[0] == 's' {
			<-read
		}
		n, _ := io.Copy(io.Discard, conn)
		received <- n
	}, "python3")
	expectBytes := func(want int64) {
		t.Helper()
		select {
		case got := <-received:
			s.expect(fmt.Sprint(got), fmt.Sprint(want))
		case <-time.After(systest.Patience):
			t.Fatal("a connection has not reached the server")
		}
	}

	// dona is stopped, so the connections are still in the kernel's backlog when the command has exited.
	const connections = 50
	burst := fmt.Sprintf(`kill -STOP $PPID; for i in {1..%d}; do echo -n fast >/dev/tcp/$DB_HOST/$DB_PORT; done; echo written`, connections)
	job := s.Background("burst", "%s", s.job("backup", "tcp:db -- bash "+s.Write("burst.sh", burst)))
	job.WaitForOutput("written")
	job.Signal(syscall.SIGCONT)
	job.ExpectExit(0)
	for range connections {
		expectBytes(3)
	}

	// The command fills every buffer on the way to a server that reads only after the ports have closed.
	const fill = `
import os, socket
db = socket.create_connection((os.environ["DB_HOST"], os.environ["DB_PORT"]), 1)
sent = db.send(b"s") - 1
try:
    while True:
        sent += db.send(bytes(65536))
except TimeoutError:
    print(sent, "bytes")
`
	job = s.Background("fill", "%s", s.job("backup", "tcp:db -- python3 "+s.Write("fill.py", fill)))
	job.WaitForOutput("bytes")
	time.Sleep(4 * time.Second) // longer than dona waits for a connection without pending data
	close(read)
	job.ExpectExit(0)
	var sent int64
	_, err := fmt.Sscan(job.Output(), &sent)
	s.Must(err)
	expectBytes(sent)
}

func TestJobStartsWithoutAHost(t *testing.T) {
	s := newJobs(t, "", greetAndEcho("rows"))
	s.cluster.Hosts[0].Kill()
	s.expect(s.Sh("%s 2>/dev/null", s.job("backup", greet)), "rows\n")
}

func (s *system) awaitExpiry(service string) {
	own, err := s.OpenIdentity(strings.TrimPrefix(s.identity(service), s.Path())).GetX509SVID()
	s.Must(err)
	time.Sleep(time.Until(own.Certificates[0].NotAfter) + time.Second)
}

func TestJobRenewsAnExpiredIdentity(t *testing.T) {
	s := newJobs(t, shortLifetime, greetAndEcho("rows"))
	s.awaitExpiry("backup")
	s.expect(s.Sh("%s & %[1]s; wait $!", s.job("backup", greet)), "rows\nrows\n")
}

func TestJobNeedsATokenAfterTheGracePeriod(t *testing.T) {
	s := newJobs(t, shortLifetime+"identity.renew_grace: 0s\n", greetAndEcho("rows"))
	s.awaitExpiry("backup")
	s.MustPrint(125, "--token-file", s.job("backup", "tcp:db -- touch started"))
	s.Sh("test ! -e started; dona svid token create --service backup >backup.token")
	s.expect(s.Sh("%s 2>/dev/null", s.job("backup", "--token-file backup.token "+greet)), "rows\n")
}

func TestCallWithoutACommandIsReadyOnceItCanRoute(t *testing.T) {
	s := newJobs(t, "", greetAndEcho("rows"))
	s.dona("share set queue --consumer backup")
	db, queue, ready := s.Address(), s.Address(), s.Address()
	ports := s.Background("ports", "%s", s.job("backup", fmt.Sprintf("tcp:db=%s tcp:queue=%s --ready-listen %s", db, queue, ready)))
	s.Must(s.session(db, "rows").Close())
	if got := get("http://" + ready); strings.HasPrefix(got, "200") {
		t.Errorf("the probe returns %q while queue has no endpoint", got)
	}
	s.secure("queue", "--tcp --region eu-west", s.serveTCP(greetAndEcho("messages")))
	s.awaitResponse("http://"+ready, "200 ready")
	greeting, conn, err := s.greeting(queue)
	s.Must(err)
	s.expect(greeting, "messages")
	s.Must(conn.Close())
	ports.Signal(syscall.SIGTERM)
	ports.ExpectExit(0)
}
