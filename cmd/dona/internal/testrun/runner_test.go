//go:build unix

package testrun

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func serve(t *testing.T, name string, handler http.HandlerFunc) Target {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	address := server.Listener.Addr().String()
	return Target{Name: name, Address: address, Transport: fetch.NewTransport((&net.Dialer{}).DialContext), Origin: &url.URL{Scheme: "http", Host: address}}
}

// named serves its name, and sets a cookie.
func named(t *testing.T, name string) Target {
	return serve(t, name, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Set-Cookie", "sid=cookie-4f9a77c1; Path=/")
		fmt.Fprint(w, name)
	})
}

func newRunner(t *testing.T, command string, env ...string) *Runner {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("missing tool: curl")
	}
	t.Parallel()
	return &Runner{
		Command: command, Env: append(env, "PATH="+os.Getenv("PATH")), Reports: Archive{Places: []string{t.TempDir()}},
		Log: slog.New(slog.DiscardHandler), Started: func(_, _ string) {},
	}
}

func compare(t *testing.T, r *Runner) (*donav1.TestResults, releasetests.Evaluation) {
	t.Helper()
	outcome, err := r.Compare(t.Context(), named(t, "old"), named(t, "new"))
	must(t, err)
	must(t, releasetests.Validate(outcome.Results))
	return outcome.Results, releasetests.Evaluate(outcome.Results, "old", "new")
}

func TestRealReports(t *testing.T) {
	for _, c := range []struct{ runner, detail, regressions, message string }{
		{"pytest", "1 test passes on old and not on new; 1 fails on both", "tests.test_cart > test_total", "assert 41 == 42\n"},
		{"newman", "1 test passes on old and not on new; 1 fails on both", "Cart / Get cart > has the total", "expected 41 to deeply equal 42"},
		{"playwright", "1 test passes on old and not on new", "cart.spec.js > cart › has the total", "Received: 41"},
		{"junit5", "1 test passes on old and not on new", "CartTest > total()", "the total must be 42 ==> expected: <true>"},
		{"gotestsum", "2 tests in 1 suite pass on old and not on new", "example.com/shop > TestCart/total,example.com/shop > TestCart", "the total is 41, want 42"},
		{"node", "1 test passes on old and not on new", "cart > sums > has the total", "41 == 42"},
	} {
		t.Run(c.runner, func(t *testing.T) {
			command := "cp -R testdata/" + c.runner + "-$(curl -s {url}).xml {report}"
			if c.runner == "pytest" { // one name has the URL
				command = `sed 's#http://127.0.0.1:[0-9]*#{url}#' testdata/pytest-$(curl -s {url}).xml >{report}`
			}
			results, e := compare(t, newRunner(t, command))
			regressions := releasetests.Names(e.Regressions)
			want := strings.Split(c.regressions, ",")
			if !strings.HasPrefix(e.Detail, c.detail) || len(e.Flaky) > 0 || !slices.Equal(regressions, want) {
				t.Errorf("got %q with %q, want %q with %q", e.Detail, regressions, c.detail, want)
			}
			if !strings.Contains(results.Message, c.message) || e.Passed == 0 {
				t.Errorf("%d tests passed, and the message is %q", e.Passed, results.Message)
			}
		})
	}
}

const oneTest = `echo '<testsuite name="s"><testcase name="t"/></testsuite>'`

func TestRunsWithoutAResult(t *testing.T) {
	const request = "curl -s {url}; "
	for name, c := range map[string]struct{ command, detail, message string }{
		"missing":   {"no-such-runner {url} {report}", "no report for old (exit code 127)", "no-such-runner"},
		"crash":     {`test $(curl -s {url}) = old || kill -9 $$; ` + oneTest + " >{report}", "no report for new", ""},
		"truncated": {request + oneTest + " | cut -c1-40 >{report}", "not JUnit XML", "report.xml: XML syntax error on line"},
		"empty":     {request + ": >{report}", "not JUnit XML", "no XML element"},
		"html":      {request + "echo '<html/>' >{report}", "not JUnit XML", "root element"},
		"stale":     {request + oneTest + " >{report}; touch -t 202001010000 {report}", "no report for old", "from an earlier run"},
		"link":      {request + "ln -s $PWD/testdata/node-old.xml {report}", "no report for old", ""},
		"pipe":      {request + "mkfifo {report}", "no report for old", ""},
		"large":     {request + "head -c 34000000 /dev/zero >{report}", "too large", "32 MiB"},
		"many":      {request + "{ echo '<testsuite>'; yes '<testcase/>' | head -10001; } >{report}", "too large", "10000 tests"},
		"elsewhere": {": {url}; " + oneTest + " >{report}", "sent no request to old", ""},
		"host":      {"curl -s -H 'Host: example.com' {url}; " + oneTest + " >{report}", "sent no request to old", "sets the Host header itself"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRunner(t, c.command)
			results, e := compare(t, r)
			isMissing := e.Verdict == donav1.Verdict_VERDICT_MISSING
			if !isMissing || !strings.Contains(e.Detail, c.detail) || !strings.Contains(results.Message, c.message) {
				t.Errorf("got %v, %q and %q", e.Verdict, e.Detail, results.Message)
			}
			if size := sizeOf(r.Reports.Places[0]); size > maxReportBytes {
				t.Errorf("%d bytes are kept", size)
			}
		})
	}
}

func TestDirectoryOfReportsAndAFailingExitCode(t *testing.T) {
	_, e := compare(t, newRunner(t, `curl -s {url}; mkdir -p "{report}/a"; echo '<summary/>' >'{report}/summary.xml'; echo text >{report}/a.txt
		`+oneTest+` >{report}/TEST-a.xml; echo '<testsuite name="{url}"><testcase name="user t{run}"/></testsuite>' >{report}/a/TEST-b.XML; exit 3`))
	if e.Passed != 2 || len(e.Flaky) > 0 {
		t.Errorf("got %q", e.Detail)
	}
}

func TestOneNameInTwoFiles(t *testing.T) {
	const command = `if test $(curl -s {url}) = old; then b='<failure/>'; else a='<failure/>'; fi
		echo "<testsuites><testcase name='t' file='/{run}/a-$API_TOKEN.js'>$a</testcase><testcase name='t' file='/{run}/b.js'>$b</testcase></testsuites>" >{report}`
	_, e := compare(t, newRunner(t, command, "API_TOKEN=tok_1234"))
	if got := releasetests.Names(e.Regressions); !slices.Equal(got, []string{"t (a-[API_TOKEN].js)"}) {
		t.Errorf("the regressions are %q: %s", got, e.Detail)
	}
}

func TestAFailureThatMovesIsNoRegression(t *testing.T) {
	const command = `f='<failure>no user t{run} at {url}</failure>'; if test $(curl -s {url}) = old; then b=$f; else a=$f; fi
		echo "<testsuites><testcase name='t'>$a</testcase><testcase name='t'>$b</testcase></testsuites>" >{report}`
	if _, e := compare(t, newRunner(t, command)); len(e.Regressions) > 0 || len(e.Ambiguous) != 1 {
		t.Errorf("got %q", e.Detail)
	}
}

func TestUnreachableOldVersionGivesNoResult(t *testing.T) {
	r := newRunner(t, "curl -s {url}; "+oneTest+" >{report}")
	old := named(t, "old")
	old.Transport = fetch.NewTransport(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route") })
	outcome, err := r.Compare(t.Context(), old, named(t, "new"))
	must(t, err)
	if got := outcome.Results; got.Runs[0].Problem != donav1.TestRun_PROBLEM_UNREACHABLE || !strings.Contains(got.Message, "no route") {
		t.Errorf("got %v", got)
	}
}

func TestNoProcessOutlivesARun(t *testing.T) {
	for _, end := range []string{"exit", "timeout", "cancel"} {
		t.Run(end, func(t *testing.T) {
			// The child ignores SIGTERM, and holds the pipe open for as long as it lives.
			fifo := filepath.Join(t.TempDir(), "alive")
			must(t, exec.Command("mkfifo", fifo).Run())
			r := newRunner(t, "trap '' TERM; exec 3>"+fifo+"; sleep 600 & : {url} {report}; test "+end+" = exit || wait")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if end == "timeout" {
				r.Timeout = 5 * time.Second
			}
			gone := make(chan error)
			go func() {
				pipe, err := os.Open(fifo)
				if end == "cancel" {
					cancel()
				}
				if err == nil {
					_, _ = pipe.Read(make([]byte, 1))
					err = pipe.Close()
				}
				gone <- err
			}()
			outcome, err := r.Compare(ctx, named(t, "old"), named(t, "new"))
			must(t, <-gone)
			if (err != nil) != (end == "cancel") {
				t.Fatalf("got the error %v", err)
			}
			if end == "timeout" && outcome.Results.Runs[0].Problem != donav1.TestRun_PROBLEM_TIMEOUT {
				t.Errorf("got %v", outcome.Results)
			}
		})
	}
}

func TestSecretsAreMaskedInNamesAndMessages(t *testing.T) {
	const command = `v=$(curl -s -H 'Authorization: Token login-88213377' {url}); test $v = old || f="<failure>$STRIPE_KEY, db hunter2x, login-88213377, cookie-4f9a77c1</failure>"
		echo "<testsuite name='pay $STRIPE_KEY'><testcase name='production login-88213377'>$f</testcase></testsuite>" >{report}`
	results, _ := compare(t, newRunner(t, command, "STRIPE_KEY=sk_live_51abc", "DATABASE_URL=postgres://app:hunter2x@db/app", "NODE_ENV=production"))
	if got, want := results.MessageTest, "pay [STRIPE_KEY] > production [hidden]"; got != want {
		t.Errorf("got the name %q, want %q", got, want)
	}
	if got, want := results.Message, "[STRIPE_KEY], db [DATABASE_URL], [hidden], [hidden]"; got != want {
		t.Errorf("got the message %q, want %q", got, want)
	}
}

func TestOnlyTheLatestRunsAreKept(t *testing.T) {
	r := newRunner(t, "curl -s {url}; "+oneTest+" >{report}")
	r.Reports.Places = []string{filepath.Join(t.TempDir(), "a b"), r.Reports.Places[0]}
	var last string
	r.Started = func(_, dir string) { last = dir }
	for range keptRuns/2 + 1 {
		compare(t, r)
	}
	entries, err := os.ReadDir(r.Reports.Places[1])
	must(t, err)
	output, err := os.ReadFile(filepath.Join(last, outputFile))
	if len(entries) != keptRuns || string(output) != "new" {
		t.Errorf("%d runs are kept, and the last output is %q: %v", len(entries), output, err)
	}
}
