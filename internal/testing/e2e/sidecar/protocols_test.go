//go:build linux

package sidecar

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	uploadSize = 1 << 30
	maxMemory  = 128 << 20 // including the program's own pages
)

func describeRequest(w http.ResponseWriter, r *http.Request) {
	h := r.Header
	_, _ = fmt.Fprint(w, r.Proto, " ", r.RequestURI, " caller=", h["Dona-Caller"], h["Dona_caller"], " unit=", h["Dona-Forwarded-Unit"], " for=", h["X-Forwarded-For"])
}

func echoAfterHalfClose(w http.ResponseWriter, _ *http.Request) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
	received, _ := io.ReadAll(buffered)
	_, _ = conn.Write(received)
}

func checksum(r io.Reader) string {
	sum := crc32.NewIEEE()
	n, err := io.Copy(sum, r)
	return fmt.Sprint(n, " ", sum.Sum32(), " ", err)
}

func largeUpload() io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), uploadSize) }

func (s *system) expectBoundedMemory(processes ...*shell.Process) {
	s.Helper()
	for _, p := range processes {
		if peak := systest.PeakMemory(s, p.PID()); peak > maxMemory {
			s.Errorf("%s has used %d MiB", p.Name, peak>>20)
		}
	}
}

func TestHTTPPassesBothSides(t *testing.T) {
	s := newSystem(t)
	mux := http.NewServeMux()
	mux.HandleFunc("/", describeRequest)
	mux.HandleFunc("/upload", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, checksum(r.Body)) })
	mux.Handle("/socket", websocket.Handler(func(conn *websocket.Conn) { _, _ = io.Copy(conn, conn) }))
	mux.HandleFunc("/echo", echoAfterHalfClose)
	_, app := s.serveHTTP(mux.ServeHTTP)
	server, _ := s.secure("pay", "", app)
	caller, local := s.caller("web", "pay", "")
	url := "http://" + local
	s.awaitResponse(url, "200")

	s.expect(get(url+"/a%2Fb?c;d", "Dona-Caller", "admin", "Dona_Caller", "admin"), "200 HTTP/1.1 /a%2Fb?c;d caller=[web] [] unit=[] for=[127.0.0.1]")
	s.expect(get(url, "Connection", "Dona-Caller", "X-Forwarded-For", "192.0.2.7", "Dona-Forwarded-Unit", "ann"), "200 HTTP/1.1 / caller=[web] [] unit=[ann] for=[192.0.2.7]")
	http2 := &http.Transport{Protocols: &http.Protocols{}}
	http2.Protocols.SetUnencryptedHTTP2(true)
	defer http2.CloseIdleConnections()
	s.expect(send(http2, http.MethodPost, url, "order"), "200 HTTP/2.0 / caller=[web] [] unit=[] for=[127.0.0.1]")

	socket, err := websocket.Dial("ws://"+local+"/socket", "", url)
	s.Must(err)
	defer socket.Close()
	for _, message := range []string{"one", "two"} {
		var echo string
		s.Must(errors.Join(websocket.Message.Send(socket, message), websocket.Message.Receive(socket, &echo)))
		s.expect(echo, message)
	}

	// A WebSocket client waits for the response before it sends, but other protocols need not.
	upgraded := s.dial(local)
	_, err = io.WriteString(upgraded, "GET /echo HTTP/1.1\r\nHost: pay\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nearly")
	s.Must(err)
	replies := bufio.NewReader(upgraded)
	switched, err := http.ReadResponse(replies, nil)
	s.Must(err)
	s.Must(errors.Join(switched.Body.Close(), upgraded.CloseWrite()))
	echo, err := io.ReadAll(replies)
	s.Must(err)
	s.expect(string(echo), "early")

	// A pause between the request and its end makes the caller seem to have left, so one success suffices.
	systest.Until(t, "a response on a half-closed connection", func() bool {
		conn := s.dial(local)
		_, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: pay\r\n\r\n")
		s.Must(errors.Join(err, conn.CloseWrite()))
		response, _ := io.ReadAll(conn)
		return strings.Contains(string(response), "caller=[web]")
	})

	resp, err := (&http.Client{Transport: direct}).Post(url+"/upload", "", largeUpload())
	s.Must(err)
	defer resp.Body.Close()
	received, err := io.ReadAll(resp.Body)
	s.Must(err)
	s.expect(string(received), checksum(largeUpload()))
	s.expectBoundedMemory(server, caller)
}

func TestGRPCStreamPassesBothSides(t *testing.T) {
	s := newSystem(t)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		caller := metadata.ValueFromIncomingContext(stream.Context(), "dona-caller")
		for message := new(wrapperspb.StringValue); stream.RecvMsg(message) == nil; {
			if err := stream.SendMsg(wrapperspb.String(fmt.Sprint(caller, message.Value))); err != nil {
				return err
			}
		}
		return status.Error(codes.OutOfRange, "the end")
	}))
	defer server.Stop()
	l := s.listen()
	go func() { _ = server.Serve(l) }()
	s.secure("pay", "", l.Addr().String())
	_, local := s.caller("web", "pay", "")

	conn, err := grpc.NewClient(local, grpc.WithTransportCredentials(insecure.NewCredentials()))
	s.Must(err)
	defer conn.Close()
	stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/shop.Pay/Talk")
	s.Must(err)
	reply := new(wrapperspb.StringValue)
	for _, text := range []string{"one", strings.Repeat("two", 1<<20)} {
		s.Must(errors.Join(stream.SendMsg(wrapperspb.String(text)), stream.RecvMsg(reply)))
		if reply.Value != "[web]"+text {
			t.Fatalf("the reply is %.40q", reply.Value)
		}
	}
	s.Must(stream.CloseSend())
	s.expect(fmt.Sprint(stream.RecvMsg(reply)), "rpc error: code = OutOfRange desc = the end")
}

func TestTCPPassesBothSides(t *testing.T) {
	s := newSystem(t)
	broken := make(chan string, 10)
	app := s.serveTCP(func(conn net.Conn) {
		_, _ = fmt.Fprintln(conn, "db")
		result := checksum(conn)
		if strings.HasPrefix(result, "7 ") {
			broken <- result
		}
		_, _ = io.WriteString(conn, result) // only after the caller has closed its direction
	})
	server, _ := s.secure("db", "--tcp", app)
	s.dona("share set db --consumer pay")
	caller, local := s.caller("pay", "tcp:db", "")

	conn := s.session(local, "db")
	_, err := io.Copy(conn, largeUpload())
	s.Must(errors.Join(err, conn.CloseWrite()))
	received, err := io.ReadAll(conn)
	s.Must(err)
	s.expect(string(received), checksum(largeUpload()))
	s.expectBoundedMemory(server, caller)

	// A transfer that breaks must not look complete.
	conn = s.session(local, "db")
	_, err = io.WriteString(conn, "partial")
	s.Must(errors.Join(err, conn.SetLinger(0), conn.Close()))
	if result := <-broken; !strings.Contains(result, "connection reset") {
		t.Errorf("the server has received %s", result)
	}
	conn = s.session(local, "db")
	server.Kill()
	if _, err := io.ReadAll(conn); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("after the endpoint was killed, the caller got %v", err)
	}
}

func TestCallsWithoutMTLSAndThroughAUnixSocket(t *testing.T) {
	s := newSystem(t, "curl")
	_, app := s.serveHTTP(describeRequest)
	s.start("register", "pay", "--variant v1 --address %s", app)
	s.start("register", "db", "--variant v1 --tcp --address %s", s.serveTCP(greetAndEcho("db")))
	s.dona("share set db --consumer web")
	_, local := s.caller("web", "tcp:db", "--call pay=./pay.sock")
	s.session(local, "db")
	s.UntilPrinted("HTTP/1.1 /x caller=[] [] unit=[] for=[]", "curl -s --unix-socket pay.sock http://pay/x")
}

func TestTheWrongKindOfCallNamesTheFix(t *testing.T) {
	s := newSystem(t)
	_, app := s.serveHTTP(describeRequest)
	s.secure("pay", "", app)
	s.secure("db", "--tcp", s.serveTCP(greetAndEcho("db")))
	s.dona("share set db --consumer web")
	db := s.Address()
	caller, pay := s.caller("web", "tcp:pay", "--call db="+db)
	if _, _, err := s.greeting(pay); err == nil {
		t.Error("a TCP connection has reached an HTTP service")
	}
	caller.WaitForOutput("pay is not a TCP service")
	caller.WaitForOutput("use --call tcp:db")
	s.awaitResponse("http://"+db, "50")
}
