package uncaught

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func scanInParts(output string, size int) (found []*donav1.UncaughtError) {
	s := scanner{found: func(e *donav1.UncaughtError) { found = append(found, e) }}
	for part := range slices.Chunk([]byte(output+"\n"), size) {
		s.write(part)
	}
	s.idle()
	return found
}

func scan(output string) []*donav1.UncaughtError { return scanInParts(output, 4096) }

func describeAll(found []*donav1.UncaughtError) string {
	var lines []string
	for _, e := range found {
		lines = append(lines, Describe(e))
	}
	return strings.Join(lines, "\n")
}

func eachLine(format string) func(string) string {
	return func(output string) (wrapped string) {
		for line := range strings.SplitSeq(output, "\n") {
			wrapped += fmt.Sprintf(format, line)
		}
		return wrapped
	}
}

// wrappers are the ways in which other programs pass on an application's output.
var wrappers = map[string]func(string) string{
	"Compose":    eachLine("web-1  | %s\n"),
	"a time":     eachLine("2026-03-01T10:00:00.123Z %s\n"),
	"a terminal": eachLine("\x1b[31m%s\x1b[0m\r\n"),
	"a JSON log": func(output string) string {
		line, _ := json.Marshal(map[string]string{"level": "error", "message": "PlantedError: planted", "stack": output})
		return string(line)
	},
}

const pythonReset = `Traceback (most recent call last):
  File "/srv/a.py", line 1, in rates
  File "/usr/lib/python3.12/socket.py", line 720, in readinto
ConnectionResetError: [Errno 104] Connection reset by peer`

// frameworkOutput has traces as servers print them.
var frameworkOutput = map[string]struct{ output, want string }{
	"Django": {`Internal Server Error: /planted
Traceback (most recent call last):
  File "/usr/lib/python3/dist-packages/django/core/handlers/base.py", line 181, in _get_response
    response = wrapped_callback(request)
  File "/srv/shop/views.py", line 12, in show
INFO:     127.0.0.1:5000 - "GET /planted HTTP/1.1" 200 OK
    return Note.objects.get(pk=pk)
  File "/usr/lib/python3/dist-packages/django/db/models/query.py", line 435, in get
    raise self.model.DoesNotExist(
shop.models.Note.DoesNotExist: planted`, "shop.models.Note.DoesNotExist at views.py:12 in show"},
	"Express": {`TypeError [ERR_INVALID_ARG_TYPE]: planted
    at Function.from (node:buffer:320:9)
    at Array.map (<anonymous>)
    at /srv/shop/routes/(public)/orders.js:8:21
    at Layer.handle [as handle_request] (/srv/shop/node_modules/express/lib/router/layer.js:95:5)`,
		"TypeError at orders.js:8"},
	"PHP-FPM": {`NOTICE: PHP message: PHP Fatal error:  Uncaught PDOException: planted in /srv/vendor/db/Query.php:40
Stack trace:
#0 /srv/vendor/db/Query.php(40): PDO->query('planted')
#1 /srv/app/Task.php(7): Db\Query->run('planted')
#2 [internal function]: App\Task->save()
#3 {main}

Next RuntimeException: planted in /srv/index.php:9
Stack trace:
#0 {main}
  thrown in /srv/index.php on line 9`, "PDOException at Task.php:7 in Task->save"},
	"Apache": {`[php:error] [pid 7] PHP Fatal error:  Uncaught Error: planted in /srv/a.php:3\nStack trace:\n#0 /srv/b.php(5): show()\n#1 {main}`,
		"Error at a.php:3 in show"},
	"PHP's memory limit": {"PHP Fatal error:  Allowed memory size of 8 bytes exhausted in /srv/a.php on line 3\nPHP Notice:  planted in /srv/b.php on line 4",
		"Fatal error at a.php:3"},
	"Monolog": {`production.ERROR: planted {"exception":"[object] (App\\Denied(code: 0): planted at /srv/app/Cart.php:12)"}`, `App\Denied at Cart.php:12`},
	"Rails": {"ActiveRecord::RecordInvalid (planted):\n  \napp/models/cart.rb:5:in 'Cart#save'\napp/controllers/carts_controller.rb:9:in 'block in create'",
		"ActiveRecord::RecordInvalid at cart.rb:5 in save"},
	"Spring": {`ERROR 1 --- [exec-1] o.a.c.c.C.[dispatcherServlet] : threw exception [java.lang.IllegalStateException: planted] with root cause

org.postgresql.util.PSQLException: ERROR: planted
  Detail: planted
	at org.postgresql.jdbc.PgStatement.execute(PgStatement.java:490) ~[postgresql-42.7.1.jar:42.7.1]
	at java.base/java.lang.reflect.Method.invoke(Method.java:568) ~[na:na]
	at com.example.Cart.lambda$save$0(Cart.java:31) ~[shop-1.2.jar:na]`, "org.postgresql.util.PSQLException at Cart.java:31 in Cart.lambda$save$0"},
	"a Java library": {"org.h2.jdbc.JdbcSQLSyntaxErrorException: planted\n\tat org.h2.message.DbException.get(DbException.java:502)\n\tat App.query(App.java:3)",
		"org.h2.jdbc.JdbcSQLSyntaxErrorException at App.java:3 in App.query"},
	"Loguru": {"Traceback (most recent call last):\n\n> File \"/app/a.py\", line 4, in f\n    g(key)\n      └ 'planted'\n\nKeyError: planted", "KeyError at a.py:4 in f"},
	"Ruby's Logger": {"E, [2026-03-01T10:00:00 #9] ERROR -- : planted (IndexError)\na.rb:2:in `fetch'\na.rb:2:in `ship'\na.rb:3:in `<main>'",
		"IndexError at a.rb:2 in ship"},
	"a cause in Node.js": {"TypeError: fetch failed\n    at async load (/a.js:3:1) {\n  [cause]: Error: planted\n      at TCP.connect (node:net:1611:16)\n}",
		"TypeError at a.js:3 in load"},
	"net/http": {`2026/03/01 10:00:00 http: panic serving 127.0.0.1:5000: PlantedError: planted
goroutine 6 [running]:
net/http.(*conn).serve.func1()
	/usr/local/go/src/net/http/server.go:1947 +0xbe
panic({0x6a1, 0x8f0})
	/usr/local/go/src/runtime/panic.go:792 +0x132
example.com/shop/cart.(*Cart).Total(...)
	/src/cart/cart.go:14
net/http.HandlerFunc.ServeHTTP(0x0, {0x7, 0xc}, 0x0)
	/usr/local/go/src/net/http/server.go:2294 +0x29`, "panic at cart.go:14 in cart.(*Cart).Total"},
	"Gin": {"[Recovery] panic recovered:\nplanted\n/usr/local/go/src/runtime/panic.go:262 (0x47)\n\tpanicmem: panic(memoryError)\n/src/main.go:9 (0x71)\n\tshow: c.Next()",
		"panic at main.go:9"},
	"node-postgres": {"error: column \"planted\" does not exist\n    at /srv/node_modules/pg/lib/client.js:694:17\n    at async listPrices (/srv/pg.js:7:30) {\n  severity: 'ERROR'\n}",
		"Error at pg.js:7 in listPrices"},
	"pino": {`{"level":50,"err":{"type":"DatabaseError","stack":"error: planted\n    at async listPrices (/srv/pg.js:7:30)","name":"error"}}`,
		"Error at pg.js:7 in listPrices"},
	"Bun": {"1 | class A extends Error\n    ^\nerror: planted\n   severity: \"ERROR\",\n\n      at reserve (/srv/plain.js:1:31)\n      at loadAndEvaluateModule (2:1)",
		"Error at plain.js:1 in reserve"},
	"a name in a message": {"Sold: planted\nJohnSmith: planted\n    at Array.map (<anonymous>)\n    at sell (/srv/a.js:2:27)", "Error at a.js:2 in sell"},
	"a property with a trace": {"Error\n    at Query.run (/srv/node_modules/sequelize/query.js:50:25)\n    at save (/srv/a.js:1:1) {\n  parent: error: planted\n      at Parser.parse (/srv/node_modules/pg-protocol/parser.js:287:98)\n}",
		"Error at a.js:1 in save"},
	"any Java class": {"Exception in thread \"main\" com.shop.Shop$OutOfStock\n\tat com.shop.Shop.reserve(Shop.java:3)",
		"com.shop.Shop$OutOfStock at Shop.java:3 in Shop.reserve"},
	"any class in Rails": {"[7840] OutOfStock (planted):\n[7840]   \n[7840] app/app.rb:4:in `buy'", "OutOfStock at app.rb:4 in buy"},
	"a view in Rails": {"[86d2] ActionView::Template::Error (planted):\n[86d2]     2: <%= Post::KINDS\n[86d2]   \n[86d2] app/views/posts/index.html.erb:1",
		"ActionView::Template::Error at index.html.erb:1"},
	"Monolog's JSON": {`{"message":"planted","context":{"exception":{"class":"App\\Denied","message":"planted","code":0,"file":"/srv/vendor/a.php:4","trace":["/srv/Cart.php:6"]}},"level":500}`,
		`App\Denied at Cart.php:6`},
	"structlog's JSON": {`{"event": "planted", "exception": [{"exc_type": "KeyError", "is_cause": false, "frames": [{"filename": "/srv/a.py", "lineno": 10, "name": "show", "locals": {}}]}, {"exc_type": "ValueError", "frames": []}]}`,
		"KeyError at a.py:10 in show"},
	"Rich": {`╭─ Traceback (most recent call last) ─╮
│ /srv/a_long_directory_name/shop/vie │
│ ws.py:8 in show                     │
│                                     │
│ ❱  8 │   int("planted.py:1 in a")   │
│ /srv/site-packages/flask/a.py:9 in  │
│ dispatch                            │
╰─────────────────────────────────────╯
ValueError: planted`, "ValueError at views.py:8 in show"},
	"a fault after a reset": {pythonReset + "\n\nDuring handling of the above exception, another exception occurred:\n\n" +
		"Traceback (most recent call last):\n  File \"/srv/a.py\", line 3, in rates\nAttributeError: planted", "AttributeError at a.py:3 in rates"},
	"a server that resets": {strings.Replace(pythonReset, "socket.py", "urllib/request.py", 1), "ConnectionResetError at a.py:1 in rates"},

	"wsgiref after a reset": {pythonReset + "\n\nDuring handling of the above exception, another exception occurred:\n\n" +
		"Traceback (most recent call last):\n  File \"/usr/lib/python3.9/wsgiref/simple_server.py\", line 35, in close\nAttributeError: planted", ""},
	"a cancelled upload":       {"BadRequestError: request aborted\n    at IncomingMessage.onAborted (/srv/bundle.js:245:10)", ""},
	"a cancelled stream":       {"Error: aborted\n    at abortIncoming (node:_http_server:796:17)", ""},
	"a deprecation in Symfony": {`{"context":{"exception":{"class":"ErrorException","message":"a","code":0,"file":"/srv/a.php:5"}},"level":200}`, ""},
	"a warning of two lines":   {"error: handled\nWarning: no key\nSee: the manual\n    at List (/srv/a.js:1:1)\n    at App (/srv/a.js:2:1)", ""},
	"console.trace in Bun":     {"here\n      at load (/srv/a.js:1:26)", ""},
	"a client that leaves":     {"Traceback (most recent call last):\n  File \"/srv/a.py\", line 1, in f\nBrokenPipeError: [Errno 32]", ""},
	"a cut trace":              {"Traceback (most recent call last):\n  File \"/srv/a.py\", line 1, in f", ""},
	"a handled error":          {"ERROR Error: wrong password\nPHP Warning:  Undefined variable in /srv/a.php on line 3\npanic: only a word", ""},
	"a deprecation":            {"Error: handled\n(node:7) [DEP0005] DeprecationWarning: Buffer()\n    at load (/srv/a.js:1:1)", ""},
	"a query's caller":         {"Redis::TimeoutError (retrying)\n  User Load (0.3ms)\n  ↳ app/models/user.rb:5:in 'find'", ""},
	"a thread dump":            {"\"main\" #1 prio=5\n\tat com.example.Cart.save(Cart.java:31)\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:3 +0x1", ""},
}

func TestFrameworks(t *testing.T) {
	for name, c := range frameworkOutput {
		want := c.want
		if got := describeAll(scan(c.output)); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
		// No output changes how that of another program is read.
		for otherName, other := range frameworkOutput {
			if found := scan(other.output + "\nGET / 200\n" + c.output); want != "" && !strings.HasSuffix(describeAll(found), want) {
				t.Errorf("%s after %s: got %v", name, otherName, found)
			}
		}
		if found := scan(c.output + "\n" + c.output); want != "" && len(found) != 2 {
			t.Errorf("%s twice: got %v", name, found)
		}
	}
}

func TestOldHeadingStartsNoTrace(t *testing.T) {
	const heading, frames = "OldError: a\n", "a.rb:2:in `ship'\n"
	if found := scan(heading + frameworkOutput["Django"].output + "\n" + frames); len(found) != 1 {
		t.Errorf("after another trace: got %v", found)
	}
	s := scanner{found: func(e *donav1.UncaughtError) { t.Errorf("after a pause: got %v", e) }}
	for _, part := range []string{heading, frames} {
		s.write([]byte(part))
		s.idle()
	}
}

func TestIdentity(t *testing.T) {
	node := func(frame string) string { return "TypeError: a\n    at " + frame }
	for _, c := range []struct {
		old, new string
		same     bool
	}{
		{node("total (/v1/dist/main.3f9a.js:1:5000)"), node("n.total2 (/v2/build/shop-Bx_kQ.mjs:70:3)"), true},
		{node("t (/v1/chunks/4711.js:1:5000)"), node("Ke (/v2/chunks/fede.js:1:6000)"), true},
		{node("/v1/server.js:10:3"), node("/v2/app-BxTkQ.js:12:3"), true},
		{node("/v1/orders-BxTkQ.js:10:3"), node("file:///v2/orders-Hij_k.js?t=7:12:3"), true},
		{node("/v1/orders.js:10:3"), node("/v1/users.js:10:3"), false},
		{node("total (/a.js:1:1)"), "RangeError: a\n    at total (/a.js:1:1)", false},
		{"a.BException\n\tat a.C.lambda$d$0(C.java:1)", "a.BException\n\tat a.C.lambda$d$3(C.java:9)", true},
		{"a.rb:1:in `block in save': a (IOError)", "a.rb:2:in 'block (2 levels) in Cart#save': b (IOError)", true},
		{"Fatal error: Uncaught Error: a in /c/5f2a.php:1\n#0 /a.php(1): __T_5f2a->show()", "Fatal error: Uncaught Error: b in /c/77b1.php:2\n#0 /a.php(2): __T_77b1->show()", true},
	} {
		before, after := scan(c.old), scan(c.new)
		if len(before) != 1 || len(after) != 1 || (before[0].Id == after[0].Id) != c.same {
			t.Errorf("%q and %q: got %v and %v", c.old, c.new, before, after)
		}
	}
}

// FuzzScanner requires valid errors, whichever way the output is divided.
func FuzzScanner(f *testing.F) {
	for _, c := range frameworkOutput {
		f.Add(c.output, uint8(7))
		f.Add(wrappers["a JSON log"](c.output), uint8(0))
	}
	f.Fuzz(func(t *testing.T, output string, size uint8) {
		whole, parts := scan(output), scanInParts(output, int(size)+1)
		isSame := func(a, b *donav1.UncaughtError) bool { return proto.Equal(a, b) && IsValid(a) }
		if !slices.EqualFunc(whole, parts, isSame) {
			t.Errorf("got %v, and %v in parts", whole, parts)
		}
	})
}

func BenchmarkScanner(b *testing.B) {
	for name, output := range map[string]string{
		"access log": `127.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET /orders/7 HTTP/1.1" 200 512 "-" "Mozilla/5.0 (X11; Linux x86_64)"`,
		"traces":     frameworkOutput["Spring"].output,
	} {
		b.Run(name, func(b *testing.B) {
			s, data := scanner{found: func(*donav1.UncaughtError) {}}, []byte(output+"\n")
			b.SetBytes(int64(len(data)))
			for b.Loop() {
				s.write(data)
			}
		})
	}
}
