//go:build linux

package sidecar

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A directCase describes what a client and its server see. The text must not depend on the path between them.
type directCase struct {
	name string
	want string // a part of the text
	run  func(ctx context.Context, address string) string
}

// knownDifferences matches the header lines that the manual lists under "Differences from a direct call".
var knownDifferences = regexp.MustCompile(`(?m)^(Dona-Caller|X-Forwarded-For|X-Request-Id): .*\n|^Connection: close\r\n`)

// volatile matches what differs between two direct calls.
var volatile = regexp.MustCompile(`(?m)^(Date|Sec-Websocket-Key): .*\n|127\.0\.0\.1:\d+`)

func TestACallBehavesAsADirectOne(t *testing.T) {
	s := newSystem(t, "curl")
	_, site := s.serveHTTP(directSite().ServeHTTP)
	app := s.serveShop()
	db := systest.StartPostgres(t, s.Address())
	s.secure("site", "", site)
	s.secure("shop", "", app.address)
	s.secure("db", "--tcp", db.Address)
	s.dona("share set db --consumer web")
	localShop, localDB, front := s.Address(), s.Address(), s.edge("shop", "", "")
	_, localSite := s.caller("web", "site", "--call shop="+localShop+" --call tcp:db="+localDB)
	s.awaitResponse("http://"+localSite, "200")
	s.awaitShop(localShop)
	s.awaitShop(front)
	s.AwaitOutput(db.Client(localDB)+` -c "SELECT 'connected'"`, "connected")

	for _, service := range []struct {
		direct string
		paths  map[string]string
		cases  []directCase
	}{
		{site, map[string]string{"the sidecars": localSite}, append(s.curlCases(), webSocketCase)},
		{app.address, map[string]string{"the sidecars": localShop, "dona proxy": front}, s.grpcCases(app)},
		{db.Address, map[string]string{"the sidecars": localDB}, s.postgresCases(db)},
	} {
		for _, c := range service.cases {
			run := func(address string) string {
				ctx, cancel := context.WithTimeout(t.Context(), systest.Patience)
				defer cancel()
				return volatile.ReplaceAllString(knownDifferences.ReplaceAllString(c.run(ctx, address), ""), "")
			}
			want := run(service.direct)
			if !strings.Contains(want, c.want) {
				t.Errorf("%s: a direct call lacks %q:\n%.2000s", c.name, c.want, want)
			}
			for path, address := range service.paths {
				if got := run(address); got != want {
					t.Errorf("%s through %s:\n%.2000s\ndirectly:\n%.2000s", c.name, path, got, want)
				}
			}
		}
	}
}

func describeAll(w io.Writer, r *http.Request) {
	_, _ = fmt.Fprintln(w, r.Method, r.RequestURI, r.Host, r.ContentLength, r.TransferEncoding, checksum(r.Body))
	_ = r.Header.Write(w)
}

func directSite() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		var seen strings.Builder
		describeAll(&seen, r)
		w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
		w.(http.Flusher).Flush() // the length would reveal the added headers
		_, _ = io.WriteString(w, seen.String())
	})
	mux.HandleFunc("/hints", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Link", "</style.css>; rel=preload")
		if r.ProtoAtLeast(1, 1) {
			w.WriteHeader(http.StatusEarlyHints)
		}
		_, _ = io.WriteString(w, "page")
	})
	mux.HandleFunc("/trailer", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Trailer", "Checksum")
		_, _ = io.WriteString(w, "page")
		w.Header().Set("Checksum", "7")
	})
	mux.HandleFunc("/file", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Etag", `"1"`)
		http.ServeContent(w, r, "file.txt", time.Time{}, strings.NewReader("0123456789"))
	})
	mux.HandleFunc("/broken", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		_, _ = io.WriteString(w, "partial")
	})
	mux.HandleFunc("/error", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "sold out", http.StatusServiceUnavailable) })
	mux.Handle("/moved", http.RedirectHandler("/file", http.StatusSeeOther))
	mux.Handle("/socket", websocket.Handler(func(conn *websocket.Conn) {
		var seen strings.Builder
		describeAll(&seen, conn.Request())
		var message []byte
		if websocket.Message.Send(conn, seen.String()) == nil && websocket.Message.Receive(conn, &message) == nil {
			_ = websocket.Message.Send(conn, message) // the client notices a failure
		}
	}))
	return mux
}

// output returns what a script prints, and how it ends.
func (s *system) output(script string) string {
	out, err := s.Command(script).CombinedOutput()
	return fmt.Sprint(string(out), "\nerror: ", err)
}

// sortHeaders sorts each block of header lines, whose order is a known difference.
func sortHeaders(text string) string {
	return regexp.MustCompile(`(?m)(^[\w-]+: .*\r\n)+`).ReplaceAllStringFunc(text, func(block string) string {
		return strings.Join(slices.Sorted(strings.Lines(block)), "")
	})
}

func (s *system) curlCases() []directCase {
	s.Write("upload", strings.Repeat("order\n", 1<<20))
	var many strings.Builder
	for i := range 600 {
		_, _ = fmt.Fprintf(&many, "Field-%d: 1\n", i)
	}
	s.Write("fields", many.String())
	curl := func(name, want, target, flags string) directCase {
		return directCase{name, want, func(_ context.Context, address string) string {
			return sortHeaders(s.output(fmt.Sprintf("curl -sSi %s 'http://%s%s'", flags, address, target)))
		}}
	}
	return []directCase{
		curl("escapes", "GET /a%2Fb?c;d=%zz shop.example", "/a%2Fb?c;d=%zz", "-H 'Host: shop.example'"),
		curl("repeated and empty headers", "Tag: 1\r\nTag: 2", "/", "-H 'Tag: 1' -H 'Tag: 2' -H 'Empty;' -H 'User-Agent:' -H 'X-Forwarded-Proto: https'"),
		curl("600 headers", "Field-599", "/", "-H @fields"),
		curl("a form", "POST / ", "/", "-d item=7"),
		curl("an unusual method", "PURGE / ", "/", "-X PURGE"),
		curl("an upload that expects 100", "100 Continue", "/", "--expect100-timeout 60 --data-binary @upload"),
		curl("a chunked upload", "[chunked] 6291456", "/", "-H Expect: -H 'Transfer-Encoding: chunked' --data-binary @upload"),
		curl("HEAD", "Content-Length: 10", "/file", "-I"),
		curl("a range", "206 Partial", "/file", "-r 2-4"),
		curl("a conditional request", "304 Not", "/file", `-H 'If-None-Match: "1"'`),
		curl("a redirect", "Location: /file", "/moved", ""),
		curl("an error", "sold out", "/error", ""),
		curl("trailers", "Checksum: 7", "/trailer", "-H 'TE: trailers'"),
		curl("early hints", "103 Early Hints", "/hints", ""),
		curl("early hints for HTTP/1.0", "HTTP/1.0 200", "/hints", "--http1.0"),
		curl("a response that breaks off", "exit status 18", "/broken", "--stderr /dev/null"),
	}
}

var webSocketCase = directCase{"WebSocket", "1048576 bytes, then EOF", func(_ context.Context, address string) string {
	conn, err := websocket.Dial("ws://"+address+"/socket?room=1", "chat", "http://shop.example")
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	var seen string
	var echo []byte
	err = errors.Join(websocket.Message.Receive(conn, &seen), websocket.Message.Send(conn, make([]byte, 1<<20)), websocket.Message.Receive(conn, &echo))
	return fmt.Sprint(seen, conn.Config().Protocol, err, len(echo), " bytes, then ", websocket.Message.Receive(conn, new(string)))
}}

func (s *system) grpcCases(app *shop) []directCase {
	withChannel := func(name, want string, run func(context.Context, *grpc.ClientConn) string) directCase {
		return directCase{name, want, func(ctx context.Context, address string) string {
			systest.Until(s, "the end of earlier calls", func() bool { return app.open.Load() == 0 })
			return run(ctx, s.channel(address))
		}}
	}
	return []directCase{
		withChannel("metadata and a deadline", `["\x00\xff"] true [7] [1 2]`, func(ctx context.Context, conn *grpc.ClientConn) string {
			var header, trailer metadata.MD
			var seen wrapperspb.StringValue
			ctx = metadata.AppendToOutgoingContext(ctx, "order-bin", "\x00\xff")
			err := conn.Invoke(ctx, "/shop.Shop/Describe", &seen, &seen, grpc.Header(&header), grpc.Trailer(&trailer))
			return fmt.Sprintln(seen.Value, header["shelf"], trailer["cost"], err)
		}),
		withChannel("a status", "100% ausverkauft: größer", func(ctx context.Context, conn *grpc.ClientConn) string {
			return fmt.Sprint(conn.Invoke(ctx, "/shop.Shop/Fail", bulk, new(wrapperspb.StringValue)))
		}),
		withChannel("a cancellation", "1 started, 1 canceled", func(ctx context.Context, conn *grpc.ClientConn) string {
			before := app.canceled.Load()
			ctx, cancel := context.WithCancel(ctx)
			started := watch(ctx, conn, 1)
			cancel()
			systest.Until(s, "the cancellation", func() bool { return app.open.Load() == 0 })
			return fmt.Sprint(started, " started, ", app.canceled.Load()-before, " canceled")
		}),
		withChannel("stalled uploads", "10 calls, 10 calls, 0 failed", func(ctx context.Context, conn *grpc.ClientConn) string {
			failed := s.stallUploads(ctx, conn, 20)
			return fmt.Sprint(echoTen(ctx, conn), ", ", echoTen(ctx, s.channel(conn.Target())), ", ", failed.Load(), " failed")
		}),
		withChannel("stalled downloads", "10 calls", func(ctx context.Context, conn *grpc.ClientConn) string {
			app.flooded.Store(0)
			for range 20 {
				_, err := openStream(ctx, conn, "Flood")
				s.Must(err)
			}
			awaitStandstill(ctx, &app.flooded)
			return echoTen(ctx, conn)
		}),
		withChannel("thousands of streams", "3000 started, 3000 open, 10 calls", func(ctx context.Context, conn *grpc.ClientConn) string {
			return fmt.Sprint(watch(ctx, conn, 3000), " started, ", app.open.Load(), " open, ", echoTen(ctx, conn))
		}),
	}
}

func (s *system) postgresCases(db *systest.Postgres) []directCase {
	s.Write("rows", strings.Repeat("7\n", 200_000))
	psql := func(name, want, flags string) directCase {
		return directCase{name, want, func(_ context.Context, address string) string { return s.output(db.Client(address) + " " + flags) }}
	}
	return []directCase{
		psql("a session", "postgres|psql", `-c "SELECT usename, application_name FROM pg_stat_activity WHERE pid = pg_backend_pid()"`),
		psql("an SQL error", "division by zero", `-c "SELECT 1/0"`),
		psql("a notification", `"orders" with payload "7"`, `-c "LISTEN orders" -c "NOTIFY orders, '7'" | sed 's/PID.*//'`),
		psql("COPY from the client", "1400000", `-c "CREATE TEMP TABLE t (n int)" -c "COPY t FROM STDIN" -c "SELECT sum(n) FROM t" <rows`),
		psql("COPY to the client", "200000", `-c "COPY (SELECT generate_series(1, 200000)) TO STDOUT" | tail -1`),
		psql("the server's last words", "due to administrator command", `-c "SELECT pg_terminate_backend(pg_backend_pid())"`),
		{"a cancel request, on its own connection", "due to user request", func(_ context.Context, address string) string {
			p := s.Background("psql", `%s -c "SELECT pg_sleep(600)"`, db.Client(address))
			systest.Until(s, "the query", func() bool {
				return db.SQL("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "1"
			})
			return fmt.Sprint(p.StopWith(syscall.SIGINT), p.Output())
		}},
	}
}
