//go:build compat

package compat

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// callInterval is the pause between the calls of keepCalling.
const callInterval = 10 * time.Millisecond

// defaultAddresses spells out the defaults that the guide relies on, so that they get free ports.
const defaultAddresses = "export DONA_HOST=127.0.0.1:7600 DONA_GRPC_LISTEN=127.0.0.1:7600 DONA_BOOTSTRAP_LISTEN=127.0.0.1:7601 DONA_HTTP_LISTEN=127.0.0.1:7602"

// releasedPair is the guide's cluster as the released programs set it up.
const releasedPair = `
mkdir redis
redis-server --port 6390 --bind 127.0.0.1 --dir redis --save '' --appendonly yes --appendfsync always & redis=$!
dona-host init a --trust-domain prod.example.org
mkdir -m 700 b b/data
config='{trust_domain: prod.example.org, store: "redis://127.0.0.1:6390", data_dir: "%s",
  grpc.listen: "127.0.0.1:%s", bootstrap.listen: "127.0.0.1:%s", http.listen: "127.0.0.1:%s"}'
printf "$config" "$PWD/a/data" 7600 7601 7602 >a/dona.yaml
printf "$config" "$PWD/b/data" 7610 7611 7612 >b/dona.yaml
cp a/admin/operator/bundle.pem .
export DONA_IDENTITY=$PWD/a/admin/operator DONA_HOST=127.0.0.1:7600,127.0.0.1:7610
dona-host --config a/dona.yaml & a=$!
until dona services; do sleep 0.3; done
cp -a a/data/ca a/data/attestation.key b/data/
dona-host --config b/dona.yaml & b=$!
until dona --host 127.0.0.1:7610 services; do sleep 0.3; done
`

// TestOperationsGuide takes two released mTLS hosts on Redis through the guide's
// procedures under traffic. The upgrade comes first, so the others use the current programs.
func TestOperationsGuide(t *testing.T) { eachManual(t, testOperationsGuide) }

func testOperationsGuide(t *testing.T, manual version) {
	g := newGuide(t, manual, released)
	g.sh(releasedPair)
	for _, service := range []string{"web", "edge", "checkout"} {
		g.enroll("--service "+service, service)
	}
	g.enroll("--path admin/alice", "alice")
	g.serve("web", "v1", "web")
	proxy := g.Address()
	g.start(released.program("dona"), "proxy", "--identity", g.Path("edge"), "--listen", proxy, "--service", "web")
	awaitVariant(t, proxy, "v1")
	a := g.startApp(released, "cache", stable)
	a.awaitSplit(0)
	defer sendTraffic(t, proxy)()

	g.install(current)
	g.follow("Hosts on Redis")
	a.awaitSplit(0)

	g.sh("kill $b; wait $b; rm -r b")
	g.follow("Join a second host", g.local("127.0.0.1:7610"))

	g.follow("Enroll a workload", "spiffe://prod.example.org/svc/web")
	g.dona("policy set web --hold-new-variants")
	g.serve("web", "v2", "id-web")
	g.follow("Roll out from CI", "PROMOTED")
	awaitVariant(t, proxy, "v2")

	g.follow("Scrape with Prometheus")

	streams := []<-chan error{g.watchAs("alice", "127.0.0.1:7600"), g.watchAs("alice", "127.0.0.1:7610")}
	g.follow("Revoke an identity", "laptop stolen")
	deadline := time.After(patience)
	for i, ended := range streams {
		select {
		case err := <-ended:
			if status.Code(err) != codes.Unauthenticated {
				t.Errorf("the stream on host %d ended with %v", i, err)
			}
		case <-deadline:
			t.Fatalf("the revoked stream on host %d is still open", i)
		}
	}
	g.expectRevoked("alice", g.local("127.0.0.1:7600"))
	g.expectRevoked("alice", g.local("127.0.0.1:7610"))
	g.sh(`test "$(curl -s -o /dev/null -w '%{http_code}' --cacert bundle.pem --cert alice/cert.pem --key alice/key.pem https://127.0.0.1:7612/metrics)" = 401`)

	g.follow("Back up Redis")
	systest.Within(t, patience, func() error {
		body, err := get(http.DefaultClient, g.local("http://127.0.0.1:9090/api/v1/query?query=count(dona_build_info)"))
		if err == nil && !strings.Contains(string(body), `,"2"]`) {
			err = fmt.Errorf("both hosts should have been scraped: %s", body)
		}
		return err
	})
	g.dona("flag set web after-backup --percent 0 --variant v1")
	g.sh("kill -KILL $a $b $redis; wait $a $b $redis || true; rm -r a b redis")

	g.follow("Restore Redis on a new machine")
	g.sh("dona attest fetch @host --out log; dona attest verify log --key backup/attestation.pem --no-memory; grep -rq svid.revoke log")
	if got := g.sh("dona status web"); !strings.Contains(got, "PROMOTED") || strings.Contains(got, "after-backup") {
		t.Errorf("the restored state is not that of the backup:\n%s", got)
	}
	g.expectRevoked("alice", g.local("127.0.0.1:7600"))

	// Clients that ran throughout follow the restored host.
	g.Env = append(g.Env, "DONA_IDENTITY="+g.Path("c/admin/operator"))
	g.dona("flag set web back --percent 100 --variant v1")
	awaitVariant(t, proxy, "v1")
	a.awaitSplit(0)
}

// TestOperationsGuideNewInstallation covers the sections that an upgraded cluster skips.
func TestOperationsGuideNewInstallation(t *testing.T) {
	eachManual(t, testOperationsGuideNewInstallation)
}

func testOperationsGuideNewInstallation(t *testing.T, manual version) {
	g := newGuide(t, manual, current)
	g.sh(defaultAddresses)
	g.follow("Production setup")
	g.sh("curl -fsS --retry 60 --retry-delay 1 --noproxy '*' --cacert prod/admin/operator/bundle.pem --resolve dona.example.org:7602:127.0.0.1 https://dona.example.org:7602/readyz")
	g.sh("dona flag set web kept --percent 5 --variant v2")
	g.follow("Embedded store")
	g.sh("rm -r prod; dona status web | grep kept; kill $!; wait $!")
	g.follow("High availability")
	g.sh("unset DONA_GRPC_LISTEN DONA_BOOTSTRAP_LISTEN DONA_HTTP_LISTEN")

	g.sh("mkdir -m 700 empty")
	for flags, want := range map[string]string{
		"":                                    "--join",
		"--join empty":                        "ca/*.pem and attestation.key",
		"--join a/data --redis-cluster other": "no cluster to join",
	} {
		got := g.sh("dona-host init b --trust-domain prod.example.org --store redis://127.0.0.1:6390 " + flags + " || echo exit $?; test ! -e b")
		if !strings.Contains(got, want) || !strings.Contains(got, "exit 4") {
			t.Errorf("init %s: want exit code 4 and %q, got %s", flags, want, got)
		}
	}
	g.follow("Join a second host", g.local("127.0.0.1:7610"))
	g.sh("dona-host operator b --name bob; dona --identity b/admin/bob --host 127.0.0.1:7600 services")
}

// TestOperationsGuideSingleHost upgrades a released host with the embedded store, and
// then moves its data to Redis.
func TestOperationsGuideSingleHost(t *testing.T) { eachManual(t, testOperationsGuideSingleHost) }

func testOperationsGuideSingleHost(t *testing.T, manual version) {
	g := newGuide(t, manual, released)
	g.sh(defaultAddresses)
	g.sh(`dona-host init prod --trust-domain prod.example.org
dona-host --config prod/dona.yaml & prod=$!
export DONA_IDENTITY=$PWD/prod/admin/operator
until dona flag set web kept --percent 5 --variant v2; do sleep 0.3; done`)
	g.install(current)
	g.follow("A host with the embedded store")
	const attest = "dona attest fetch web --out %s; dona attest verify %[1]s --key prod/data/attestation.pem --memory heads.json"
	g.sh(fmt.Sprintf(attest, "before"))
	g.follow("Move to Redis")
	g.sh("dona store info | grep '^store  *redis'; dona status web | grep kept")
	g.sh(fmt.Sprintf(attest, "after"))
}

// serve registers a web server that responds with its variant.
func (d *deployment) serve(service, variant, identityDir string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, variant) }))
	d.t.Cleanup(server.Close)
	d.start(d.cli.program("dona"), "register", service, "--identity", d.Path(identityDir), "--variant", variant, "--address", server.Listener.Addr().String())
}

func awaitVariant(t *testing.T, proxy, want string) {
	t.Helper()
	systest.Within(t, patience, func() error {
		for range 10 {
			if body, err := get(http.DefaultClient, "http://"+proxy); err != nil {
				return err
			} else if string(body) != want {
				return fmt.Errorf("the proxy responded with %q, want %q", body, want)
			}
		}
		return nil
	})
}

// sendTraffic sends requests until stop is called, and fails the test if one fails.
func sendTraffic(t *testing.T, proxy string) (stop func()) {
	client := &http.Client{Timeout: patience}
	return keepCalling(t, func() error {
		body, err := get(client, "http://"+proxy)
		if err == nil && !strings.HasPrefix(string(body), "v") {
			return fmt.Errorf("the proxy responded with %q", body)
		}
		return err
	})
}

// keepCalling repeats a call until stop is called or the test ends, and fails the test if it fails.
func keepCalling(t *testing.T, call func() error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		sent := 0
		for ; ctx.Err() == nil; sent++ {
			err := call()
			if err != nil {
				t.Errorf("call %d failed at %s: %v", sent, time.Now().Format(time.StampMilli), err)
				return
			}
			time.Sleep(callInterval)
		}
		t.Logf("%d calls succeeded", sent)
	})
	stop = func() {
		cancel()
		sender.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// watchAs opens a stream and returns a channel for the error that ends it.
func (g *guide) watchAs(identityDir, address string) <-chan error {
	t := g.t
	stream, err := donav1.NewControlPlaneClient(g.connect(identityDir, g.local(address))).WatchConfig(t.Context(), &donav1.WatchConfigRequest{Service: "web"})
	must(t, err)
	_, err = stream.Recv()
	must(t, err)
	ended := make(chan error, 1)
	go func() {
		for err == nil {
			_, err = stream.Recv()
		}
		ended <- err
	}()
	return ended
}
