//go:build compat

// Package compat tests that the current programs open the saved data of every release, run the
// guides of the previous release, and upgrade from it. Run it with make compat, which builds that release.
package compat

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// patience limits a request, a shutdown or a script. Only a hang exhausts it.
const patience = systest.Patience

const allowLoopbackProbes = "plugins: {probe: {proxy: {env: {PROBE_ALLOW: loopback}}}}"

// deployment is a host and its clients in a temporary directory.
type deployment struct {
	restored bool     // the store is from a backup
	paused   []string // the services whose rollouts the restore has paused

	*systest.System
	t           *testing.T
	address     string // the host's gRPC address
	httpAddress string
	host        *systest.Process
	cli         version // used by the dona method
}

// newDeployment initializes a host directory with the programs of v. It does not
// start the host.
func newDeployment(t *testing.T, v version, store string) *deployment {
	t.Helper()
	d := &deployment{System: systest.New(t, ""), t: t, cli: v}
	d.address, d.httpAddress = d.Address(), d.Address()
	bootstrap := d.Address()
	d.Env = append(d.Env,
		"DONA_HOST="+d.address, "DONA_GRPC_LISTEN="+d.address, "DONA_HTTP_LISTEN="+d.httpAddress,
		"DONA_BOOTSTRAP="+bootstrap, "DONA_BOOTSTRAP_LISTEN="+bootstrap,
		"DONA_IDENTITY="+d.Path("host/admin/operator"), "DONA_PLUGIN_DIR="+d.Path("plugins"), "DONA_STORE="+store)
	_, err := d.Run(v.program("dona-host"), "init", "host")
	must(t, err)
	d.configureHost(allowLoopbackProbes)
	must(t, os.Mkdir(d.Path("plugins"), 0o700))
	return d
}

// withPlugins installs and locks the two plugins of the release that initialized d.
func (d *deployment) withPlugins() *deployment {
	d.t.Helper()
	d.dona("plugin install", d.cli.program("local-first"))
	d.dona("plugin install", d.cli.program("latency-quantile"))
	d.dona("plugin lock")
	return d
}

// configureHost appends a line to the host's configuration file.
func (d *deployment) configureHost(line string) {
	d.t.Helper()
	config, err := os.ReadFile(d.Path("host/dona.yaml"))
	must(d.t, err)
	d.Write("host/dona.yaml", string(config)+line+"\n")
}

func (d *deployment) start(program string, args ...string) *systest.Process {
	d.t.Helper()
	return d.Launch(filepath.Base(program), program, args...)
}

func (d *deployment) launchHost(v version) {
	d.t.Helper()
	d.host = d.start(v.program("dona-host"), "--config", d.Path("host/dona.yaml"), "--pool-secrets-dir", d.Path())
}

// startHost returns once the host serves its store.
func (d *deployment) startHost(v version) {
	d.t.Helper()
	d.launchHost(v)
	systest.Within(d.t, patience, func() error {
		if exited, how := d.host.Exited(); exited {
			d.t.Fatalf("the host exited: %s", how)
		}
		_, err := d.Run(d.cli.program("dona"), "services")
		return err
	})
}

func (d *deployment) stopHost() {
	d.t.Helper()
	if killed := d.host.Stop(patience); killed {
		d.t.Fatal("the host did not shut down")
	}
}

// retry repeats a CLI command while a plugin is still starting. Any other error fails the test.
func (d *deployment) retry(command string, args ...string) {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		_, err := d.Run(d.cli.program("dona"), append(strings.Fields("--json --timeout 1m "+command), args...)...)
		if err != nil && !strings.Contains(err.Error(), "UNAVAILABLE") {
			d.t.Fatal(err)
		}
		return err
	})
}

// dona runs a CLI command that must succeed and returns its JSON output. The
// command is split at spaces; args are appended unchanged.
func (d *deployment) dona(command string, args ...string) []byte {
	d.t.Helper()
	out, err := d.Run(d.cli.program("dona"), append(strings.Fields("--json --timeout 1m "+command), args...)...)
	must(d.t, err)
	return out
}

// query runs a CLI command and decodes its output into reply.
func query[M proto.Message](d *deployment, reply M, command string) M {
	d.t.Helper()
	must(d.t, protojson.Unmarshal(d.dona(command), reply))
	return reply
}

// enroll issues an SVID into the directory out. subject is the flag that names it.
func (d *deployment) enroll(subject, out string) {
	d.t.Helper()
	token := query(d, &donav1.CreateTokenReply{}, "svid token create "+subject)
	d.dona("svid issue", "--token", token.GetToken(), "--out", out)
}

// connect opens a gRPC connection with the SVID in identityDir.
func (d *deployment) connect(identityDir, address string) *grpc.ClientConn {
	d.t.Helper()
	source, err := svidfile.Open(d.Path(identityDir), svidfile.Options{})
	must(d.t, err)
	must(d.t, source.Close())
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(identity.ClientTLS(source))))
	must(d.t, err)
	d.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (d *deployment) expectRevoked(identityDir, address string) {
	d.t.Helper()
	for _, command := range [][]string{{"services"}, {"svid", "renew"}} {
		_, err := d.Run(current.program("dona"), append(command, "--identity", identityDir, "--host", address)...)
		if err == nil || !strings.Contains(err.Error(), "revoked") {
			d.t.Errorf("%v with a revoked identity at %s: %v", command, address, err)
		}
	}
}

// verification is the output of dona attest verify.
type verification struct {
	FirstSeq int `json:"first_seq"`
}

// verifyAttestation fails unless the report is valid and continues the chain
// heads that earlier verifications recorded.
func (d *deployment) verifyAttestation(report string) (got verification) {
	d.t.Helper()
	must(d.t, json.Unmarshal(d.dona("attest verify --key host/data/attestation.pem --memory heads.json", report), &got))
	return got
}

// attest fetches and verifies every audit chain and returns the report directories.
func (d *deployment) attest(label string) (reports []string) {
	d.t.Helper()
	for _, chain := range []string{"checkout", "@host", "@pool"} {
		report := label + "-" + chain
		d.dona("attest fetch", chain, "--out", report)
		d.verifyAttestation(report)
		reports = append(reports, report)
	}
	return reports
}

var must = systest.Must
