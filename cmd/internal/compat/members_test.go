//go:build compat

package compat

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// startMember starts a gateway (role "worker") or a checker, and returns its admin address too.
func (d *deployment) startMember(v version, role, id string) (_ *systest.Process, admin string) {
	d.t.Helper()
	d.enroll("--path prod/"+role+"/"+id, id)
	tls := fmt.Sprintf("{cert: %s/cert.pem, key: %[1]s/key.pem, ca: %[1]s/bundle.pem}", id)
	admin = d.Address()
	args := []string{"-control-plane", d.address, "-auto-identity", "-admin-listen", admin, "-config", d.Path(id + ".yaml")}
	if role == "checker" {
		d.Write(id+".yaml", "controlPlane: {checkerTLS: "+tls+"}\n"+allowLoopbackProbes+"\n")
		return d.start(v.program("proxy-checker"), args...), admin
	}
	d.Write(id+".yaml", "controlPlane: {gatewayTLS: "+tls+"}\n")
	return d.start(v.program("proxy-gateway"), append(args, "-cluster-id", "east", "-listen", d.Address())...), admin
}

// awaitAcceptedCheck waits until a host has accepted a successful check by the checker.
func (d *deployment) awaitAcceptedCheck(admin string) {
	d.t.Helper()
	for _, metric := range []string{`checks_total{result="success"}`, "observations_reported_total"} {
		systest.Until(d.t, metric, func() bool { return strings.Trim(systest.Metric(admin, "proxy_checker_"+metric), "0") != "" })
	}
}

// awaitText waits until the output of a command of the current CLI matches a pattern.
func (d *deployment) awaitText(command, pattern string) string {
	d.t.Helper()
	var out string
	systest.Within(d.t, 2*patience, func() error {
		var code int
		out, code = d.Exec(nil, current.program("dona"), strings.Fields(command)...)
		if code != 0 || !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("dona %s exits %d, and should match %s:\n%s", command, code, pattern, out)
		}
		return nil
	})
	return out
}

func TestReleasedMembers(t *testing.T) { eachReleaseIf(t, before090, testReleasedMembers) }

func testReleasedMembers(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded")
	d.configureHost("checks.interval: 2s")
	d.startHost(current)
	d.configurePool()
	d.checkGateway(d.startGateway(released))
	checker, admin := d.startMember(released, "checker", "paris")
	d.awaitAcceptedCheck(admin)
	killed, _ := d.startMember(released, "worker", "gw-killed")
	stopped, _ := d.startMember(released, "worker", "gw-stopped")
	d.awaitText("pool workers", `gw-stopped .* connected +[1-9]`) // it has acknowledged a snapshot
	d.awaitText("pool members", `(?s)(gateway +running .*){3}paris +checker +running +- `)

	checker.StopWith(syscall.SIGTERM)
	stopped.StopWith(syscall.SIGTERM)
	d.awaitText("pool members", `paris +checker +silent`)
	killed.Kill() // last, so that the others have been silent for longer
	d.awaitText("store info", "gateway gw-killed has disappeared")
	d.awaitText("pool members", `(?s)gw-1 +gateway +running.*gw-killed +gateway +missing.*gw-stopped +gateway +stopped.*paris +checker +silent`)

	d.awaitText("pool forget --all", "forgot gateway gw-killed")
	d.stopHost()
	d.startHost(released)
	d.dona("store check")
	d.dona("attest fetch @pool --out report")
	d.verifyAttestation("report")
}

func TestMembersWithAReleasedHost(t *testing.T) {
	eachReleaseIf(t, before090, testMembersWithAReleasedHost)
}

func testMembersWithAReleasedHost(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded")
	d.configureHost("checks.interval: 2s")
	d.startHost(released)
	d.configurePool()
	d.checkGateway(d.startGateway(current))
	stopped, admin := d.startMember(current, "checker", "stopped")
	d.awaitAcceptedCheck(admin)
	if code := stopped.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("the checker exits %d if the host cannot accept its shutdown", code)
	}
	_, admin = d.startMember(current, "checker", "paris")
	d.awaitAcceptedCheck(admin)
	d.awaitText("status", `proxy pool: 2 of 2 proxies available; `)

	d.stopHost()
	d.startHost(current)
	d.awaitText("pool members", `(?s)gw-1 +gateway +running +v\d.*paris +checker +running +v\d.*stopped +checker +silent`)
}

// A gateway that reports no session counts still gives up half of its proxies.
func TestRebalancingWithoutSessionCounts(t *testing.T) {
	eachReleaseIf(t, before090, testRebalancingWithoutSessionCounts)
}

func testRebalancingWithoutSessionCounts(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded")
	d.cli = current
	d.startHost(current)
	d.configurePool()
	var list strings.Builder
	for range 12 {
		list.WriteString(d.startProxy() + "\n")
	}
	d.dona("pool import main", d.Write("more.txt", list.String()))
	awaitOwned := func(want string) {
		systest.Within(t, patience, func() error {
			var owned []uint32
			for _, w := range query(d, &controlplanev1.ListWorkersResponse{}, "pool workers").GetWorkers() {
				owned = append(owned, w.GetOwnedProxies())
			}
			if fmt.Sprint(owned) != want {
				return fmt.Errorf("the gateways own %v proxies, want %s", owned, want)
			}
			return nil
		})
	}
	first := d.startGateway(released)
	awaitOwned("[13]")
	d.startMember(current, "worker", "gw-2")
	awaitOwned("[7 6]")
	d.checkGateway(first)
}
