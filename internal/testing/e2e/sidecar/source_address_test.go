//go:build linux

package sidecar

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/net/websocket"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// asRemoteClient returns a local port whose connections reach a server from the machine's own
// address without Dodona, which is how the server sees a client on the network.
func (s *system) asRemoteClient(server string) string {
	own, err := net.InterfaceAddrs()
	s.Must(err)
	for _, a := range own {
		if ip := a.(*net.IPNet).IP; ip.To4() != nil && ip.IsGlobalUnicast() {
			return s.serveTCP(func(client net.Conn) { relayFrom(ip, client, server) })
		}
	}
	s.Skip("this machine has no IPv4 address except on loopback")
	return ""
}

func relayFrom(source net.IP, client net.Conn, server string) {
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: source}}).Dial("tcp", server)
	if err != nil {
		return
	}
	defer conn.Close()
	go func() { _, _ = io.Copy(conn, client) }()
	_, _ = io.Copy(client, conn)
}

// throughMTLS returns the local port of a caller that the TCP server's sharing rule admits.
func (s *system) throughMTLS(server string) string {
	s.Helper()
	s.secure("db", "--tcp", server)
	s.dona("share set db --consumer blog")
	_, local := s.caller("blog", "tcp:db", "")
	return local
}

func TestPostgresTreatsACallerAsARemoteClient(t *testing.T) {
	s := newSystem(t)
	db := systest.StartTrustingPostgres(t, s.Address())
	db.SQL("CREATE TABLE posts (author text)")
	remote, local := s.asRemoteClient(db.Address), s.throughMTLS(db.Address)
	insert := func(address string) string {
		return db.Client(address) + ` -c "INSERT INTO posts VALUES ('blog') RETURNING 'inserted'" 2>&1`
	}
	for _, address := range []string{remote, local} {
		systest.Until(t, "PostgreSQL's decision", func() bool {
			out := s.Sh("%s || true", insert(address))
			return strings.Contains(out, "no pg_hba.conf entry") || strings.Contains(out, "inserted")
		})
		s.expect(db.SQL("SELECT count(*) FROM posts"), "0")
	}

	// The changelog's step for the upgrade.
	db.SQL("ALTER USER postgres PASSWORD '" + systest.PostgresPassword + "'")
	s.Sh("echo 'host all all samehost scram-sha-256' >>%s", db.SQL("SHOW hba_file"))
	db.SQL("SELECT pg_reload_conf()")
	s.AwaitOutput(insert(local), "inserted")
	s.MustPrint(2, "password authentication failed", strings.Replace(insert(local), systest.PostgresPassword, "wrong", 1))
	s.expect(db.SQL("SELECT count(*) FROM posts"), "1")
}

func TestRedisTreatsACallerAsARemoteClient(t *testing.T) {
	for _, program := range []string{"redis-server", "valkey-server"} {
		t.Run(program, func(t *testing.T) {
			s := newSystem(t, program, "redis-cli")
			_, db := s.startRedis(program, "")
			remote, local := s.asRemoteClient(db), s.throughMTLS(db)
			for _, address := range []string{remote, local} {
				systest.Until(t, "the server's decision", func() bool {
					reply := s.redis(address, "set author blog")
					return strings.Contains(reply, "protected mode") || reply == "OK"
				})
				s.expect(s.redis(db, "dbsize"), "0")
			}
			s.expect(s.redis(db, "config set requirepass secret"), "OK")
			s.expect(s.redis(local, "--no-auth-warning -a secret set author blog"), "OK")
		})
	}
}

func TestNginxTreatsACallerAsARemoteClient(t *testing.T) {
	s := newSystem(t, "nginx")
	app := s.Address()
	s.Write("nginx.conf", `daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {
    listen `+app+`;
    location / { return 200 public; }
    location /internal { allow 127.0.0.1; deny all; stub_status; }
  }
}`)
	s.Background("nginx", "nginx -p . -e stderr -c nginx.conf")
	s.awaitResponse("http://"+app+"/internal", "200")
	s.secure("shop", "--health /internal", app) // dona's own check is local
	_, local := s.caller("edge", "shop", "")
	for _, address := range []string{s.asRemoteClient(app), local} {
		s.awaitResponse("http://"+address, "200 public")
		for range 10 {
			s.expect(get("http://" + address + "/internal")[:3], "403")
		}
	}
}

func TestNoProtocolReachesTheApplicationAsALocalClient(t *testing.T) {
	s := newSystem(t)
	describe := func(r *http.Request) string {
		from := netip.MustParseAddrPort(r.RemoteAddr).Addr().String()
		return fmt.Sprint(r.Proto, " local=", from == "127.0.0.1")
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, describe(r)) })
	mux.Handle("/socket", websocket.Handler(func(conn *websocket.Conn) { _, _ = fmt.Fprintln(conn, describe(conn.Request())) }))
	_, app := s.serveHTTP(mux.ServeHTTP)
	s.secure("pay", "", strings.Replace(app, "127.0.0.1", "localhost", 1))
	_, local := s.caller("web", "pay", "")
	url := "http://" + local
	s.awaitResponse(url, "200")

	s.expect(get(url), "200 HTTP/1.1 local=false")
	s.expect(send(direct, http.MethodPost, url, "order"), "200 HTTP/1.1 local=false")
	http2 := &http.Transport{Protocols: &http.Protocols{}}
	http2.Protocols.SetUnencryptedHTTP2(true)
	defer http2.CloseIdleConnections()
	s.expect(send(http2, http.MethodPost, url, "order", "Content-Type", "application/grpc"), "200 HTTP/2.0 local=false")
	socket, err := websocket.Dial("ws://"+local+"/socket", "", url)
	s.Must(err)
	defer socket.Close()
	line, err := bufio.NewReader(socket).ReadString('\n')
	s.Must(err)
	s.expect(line, "HTTP/1.1 local=false\n")
}

func TestTheSourceAddressFollowsTheMachine(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		local := s.throughMTLS(s.serveTCP(func(conn net.Conn) {
			_, _ = fmt.Fprintln(conn, conn.RemoteAddr().(*net.TCPAddr).IP)
		}))
		expectAfter := func(change, want string) {
			s.Helper()
			s.Sh("%s", change)
			got, _, _ := s.greeting(local)
			s.expect(got, want)
		}
		s.session(local, "127.0.0.6")
		expectAfter("ip address add 10.0.0.5/32 dev lo", "10.0.0.5")
		expectAfter("ip address add 10.0.0.6/32 dev lo; ip address del 10.0.0.5/32 dev lo", "10.0.0.6")
		s.Sh("echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind") // as beside keepalived
		expectAfter("ip address add 10.0.0.7/32 dev lo; ip address del 10.0.0.6/32 dev lo", "10.0.0.7")
		expectAfter("ip address del 10.0.0.7/32 dev lo", "127.0.0.6")

		ipv6 := s.launch("register", "pay", "--variant v1 --mtls --address %s --app-address [::1]:8080", s.Address())
		ipv6.ExpectExit(systest.ExitFailed)
		ipv6.WaitForOutput("make the application listen on 127.0.0.1")
	})
}
