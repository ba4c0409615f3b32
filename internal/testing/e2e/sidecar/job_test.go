//go:build linux

package sidecar

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

// newJobs starts a TCP service db and an HTTP service pay, which the service backup may call.
func newJobs(t *testing.T, settings string, db func(net.Conn), tools ...string) *system {
	s := &system{Sandbox: shell.New(t, tools...), identities: map[string]string{}}
	s.cluster = s.StartClusterOn(nil, settings, "host")
	s.Export("DONA_HOST="+s.cluster.Hosts[0].GRPC, "DONA_IDENTITY="+s.cluster.Admin, "DONA_BOOTSTRAP=")
	s.dona("region set eu-west --boundary eu")
	s.secure("db", "--tcp --region eu-west", s.serveTCP(db))
	_, pay := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintln(w, "paid by", r.Header.Get("Dona-Caller"))
	})
	s.secure("pay", "--region eu-west", pay)
	s.dona("share set db --consumer backup")
	s.dona("share set pay --consumer backup")
	s.Settle(s.job("backup", "tcp:db pay -- true"))
	return s
}

// job returns a dona call with the service's identity.
func (s *system) job(service, arguments string) string {
	return fmt.Sprintf("dona call --region eu-west --timeout 1m --identity %s %s", s.identity(service), arguments)
}

// greet prints the first line from db.
const greet = `tcp:db -- bash -c 'head -1 </dev/tcp/$DB_HOST/$DB_PORT'`

func TestJobCallsServicesAndLeavesNoGap(t *testing.T) {
	s := newJobs(t, "", greetAndEcho("rows"), "curl")
	s.expect(s.Sh("%s", s.job("backup", greet)), "rows\n")
	s.expect(s.Sh("%s", s.job("backup", `pay -- sh -c 'curl -sS $PAY_URL'`)), "paid by backup\n")
	s.expect(s.Sh("echo input | %s 2>/dev/null", s.job("backup", "tcp:db -- cat")), "input\n")
	s.MustPrint(42, "", s.job("backup", "tcp:db -- sh -c 'exit 42'"))
	s.expect(s.Sh("%s & %[1]s; wait $!", s.job("backup", greet)), "rows\nrows\n")

	s.MustPrint(125, "db is not shared with ads", s.job("ads", "tcp:db -- touch started"))
	s.Sh("test ! -e started")
	if services := s.dona("services"); strings.Contains(services, "backup") {
		t.Errorf("the job has become a service:\n%s", services)
	}

	s.Sh("dona attest fetch --all --out report")
	page := s.Sh("dona attest verify report --no-memory --key report/signer.pem --boundary eu --json")
	for _, want := range []string{`"recorded":4,`, `"caller":"backup"`, `"complete":true`, `"gaps":[]`} {
		if !strings.Contains(page, want) {
			t.Errorf("the auditor's page lacks %s:\n%s", want, page)
		}
	}
}
