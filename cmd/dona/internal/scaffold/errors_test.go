//go:build unix

package scaffold

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// requireDebian skips the test unless Debian's Python has the modules.
func (a *author) requireDebian(modules ...string) {
	for _, module := range modules {
		if exec.Command("/usr/bin/python3", "-c", "import "+module).Run() != nil {
			a.Skip("missing tool: python3-" + module)
		}
	}
}

// listen returns a loopback address. Its server closes each connection, or never accepts one.
func (a *author) listen(closes bool) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(a, err)
	a.Cleanup(func() { _ = listener.Close() })
	go func() {
		for closes {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	}()
	return listener.Addr().String()
}

func TestErrorsOfRealLibraries(t *testing.T) {
	forEachLanguage(t, []string{Python, Node}, func(a *author) {
		a.create("probe")
		script, command := "errors.py", "/usr/bin/python3 errors.py"
		if a.lang == Node {
			script, command = "errors.js", "ulimit -n 256; node errors.js"
			a.succeeds("cd mine; npm install --no-audit axios@1 got@14 ioredis@5 mysql2@3 pg@8", "")
		} else {
			a.requireDebian("aiohttp", "httpx", "psycopg", "psycopg2", "pymysql", "redis", "requests")
		}
		source, err := os.ReadFile("testdata/" + script)
		systest.Must(a, err)
		a.system.Write("mine/"+script, string(source))

		database := systest.StartPostgres(a.T, a.system.Address())
		closed, silent, closing := a.system.Address(), a.listen(false), a.listen(true)
		unavailable := systest.Serve(a, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
		const (
			pythonClients = "urllib requests httpx aiohttp redis psycopg2 psycopg pymysql"
			nodeClients   = "axios got pg pg-pool mysql2"
		)
		var input, want []string
		for _, row := range []struct{ address, want, python, node string }{
			{closed, "FAILURE.*REFUSED", pythonClients + " wrapped", nodeClients + " fetch grpc wrapped"},
			{closed, "FAILURE", "grpc", ""},
			{silent, "FAILURE.*TIMEOUT", pythonClients + " grpc", nodeClients + " fetch ioredis grpc"},
			{closing, "FAILURE.*(RESET|PROTOCOL)", pythonClients, nodeClients},
			{unavailable, "FAILURE.*TARGET_STATUS.*HTTP status 503", "urllib requests httpx aiohttp", "axios got"},
			{database.Address, "FAILURE.*TIMEOUT.*statement timeout", "slow-sql", "slow-sql"},
			{database.Address, "INCONCLUSIVE.*password authentication failed", "psycopg2 psycopg", "pg"},
			{database.Address, "INCONCLUSIVE.*invalid input syntax", "bad-sql", "bad-sql"},
			{closed, `INCONCLUSIVE.*postgres:\*\*\*@`, "bad-url bad-dsn", "bad-url"},
			{closed, "INCONCLUSIVE", "bug bug-in-library-call cycle dead-proxy", "bug cycle not-an-error"},
			{closed, "INCONCLUSIVE.*(Too many open files|EMFILE)", "local-requests local-redis local-psycopg2", "local-axios local-pg"},
		} {
			seconds := 60
			if row.address == silent {
				seconds = 1
			}
			for client := range strings.FieldsSeq(map[string]string{Python: row.python, Node: row.node}[a.lang]) {
				input = append(input, fmt.Sprint(client, " ", row.address, " ", seconds))
				want = append(want, row.want)
			}
		}

		a.system.Write("mine/input", strings.Join(input, "\n"))
		out, err := a.try("cd mine; export no_proxy= NO_PROXY= http_proxy= HTTP_PROXY= DATABASE_URL=" + database.URL() + "; " + command + " <input >output")
		replies := strings.Split(strings.TrimSpace(string(a.read("mine/output"))), "\n")
		if err != nil || len(replies) != len(input) {
			a.Fatalf("%v, with %d of %d replies:\n%s", err, len(replies), len(input), out)
		}
		unreadable := regexp.MustCompile(`hunter2|\[object|\\n`)
		for i, reply := range replies {
			a.Logf("%s: %s", input[i], reply)
			if !regexp.MustCompile(want[i]).MatchString(reply) || unreadable.MatchString(reply) {
				a.Errorf("%s: got %s, want %s on one line without the password", input[i], reply, want[i])
			}
		}
	})
}

func TestPythonReportsAnExitInACall(t *testing.T) {
	forEachLanguage(t, []string{Python}, func(a *author) {
		a.create("analysis")
		a.system.Write("mine/main.py", `import sys
from dodona.analysis import Plugin, serve

def validate(config):
    return sys.exit("no such region") if config else {}

plugin = Plugin(name="mine", version="0.1.0", config_schema={"properties": {"region": {}}}, validate=validate)
serve(plugin, lambda request, call: sys.exit("API_KEY is not set"))
`)
		a.succeeds("make -C mine", "built")
		const call = "dona plugin call mine/bin/mine --timeout 5s"
		// The missed deadline is what makes a host restart a plugin that has tried to exit.
		a.fails(call, `(?s)SystemExit: API_KEY is not set.*dona: .*DeadlineExceeded`)
		a.fails(call+` --config '{"region":"mars"}'`, "SystemExit: no such region")
	})
}
