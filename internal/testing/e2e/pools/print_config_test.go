//go:build linux

package pools

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// deployed is what a running host and gateway were configured with.
type deployed struct {
	Pool, Gateway, ClientPassword string
	HostFlags, GatewayFlags       []string
	Secrets                       []string
}

// placementFlags locate the store, the identities and the host, which differ by design.
var placementFlags = []string{"--config", "--data-dir", "--identity-dir", "--grpc-listen", "--http-listen", "--bootstrap-listen", "-config", "-control-plane"}

func withoutPlacement(args []string) (kept []string) {
	for i := 0; i < len(args); i++ {
		if slices.Contains(placementFlags, args[i]) {
			i++
		} else if args[i] != "--log-json" {
			kept = append(kept, args[i])
		}
	}
	return kept
}

// procList reads a process's arguments or environment.
func procList(pid int, file string) []string {
	raw, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)) // empty if it has exited
	return strings.Split(strings.TrimSuffix(string(raw), "\x00"), "\x00")
}

// inspect reads the settings from the processes below p. connect has the flags that reach its host.
func (s *sandbox) inspect(p *shell.Process, connect string) (d deployed) {
	d.Pool = s.Sh("dona pool config get %s", connect)
	for _, pid := range p.Descendants() {
		args := procList(pid, "cmdline")
		program := filepath.Base(args[0])
		isHost := slices.Contains(args, "--config") || slices.Contains(args, "--data-dir") // not a plugin
		switch {
		case program == "dona-host" && isHost:
			d.HostFlags = withoutPlacement(args[1:])
			d.Secrets = slices.DeleteFunc(procList(pid, "environ"), func(v string) bool { return !strings.HasPrefix(v, "PROXY_POOL_SECRET_") })
			slices.Sort(d.Secrets)
		case program == "proxy-gateway":
			file := args[slices.Index(args, "-config")+1]
			d.GatewayFlags = withoutPlacement(args[1:])
			d.Gateway = s.Sh("cd /proc/%d/cwd; cat %s", pid, file)
			d.ClientPassword = s.Sh("cd /proc/%d/cwd; cat %s/client-password 2>/dev/null || true", pid, filepath.Dir(file))
		}
	}
	if !strings.Contains(d.Pool, "upstreams:") || d.Gateway == "" {
		s.Fatalf("the host or the gateway was not found: %+v", d)
	}
	return d
}

// dona pool serve and the script of its --print-config run the same pool.
func TestPrintedConfigIsEquivalent(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ args, secrets string }{
		"defaults":       {args: "list"},
		"ban":            {args: "list --ban-status 403 --ban-duration 10m"},
		"ban everywhere": {args: "list --ban-status 302,503 --ban-scope routing --sessions=false --retries 0"},
		"rate":           {args: "list --per-site 5/20s --ban-duration 1m --capacity 3 --allow-ports 443,1024-65535"},
		"check URL":      {args: `list --check-url http://$SITE/ --check-body "$TEXT" --check-user-agent 'A "b" $c' --check-interval 7s --concurrency 9`},
		"rotation":       {args: "list --strategy peak-ewma --strategy-config '{choices: 3}' --rotate-every 5m --no-reuse --interval 3s"},
		"listeners":      {args: "list --socks-listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --access-log access.log --allow-anonymous"},
		"connections":    {args: "list --protocol socks5 --proxy-ca ca.pem --proxy-timeout 20s --check-target $SITE --template host:port"},
		"secrets": {
			args:    "http://$SITE/list --header 'X-Key: a b' --proxy-auth u:p --auth al:pw --source '{mode: accumulate}'",
			secrets: "PROXY_POOL_SECRET_1='a b' PROXY_POOL_SECRET_2=u:p CLIENT_PASSWORD=pw",
		},
	} {
		t.Run(name, func(t *testing.T) {
			const text = "it's $HOME\nEOF\n\té #"
			s := newSandbox(t)
			list := proxyAddress(proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP}))
			site := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, map[string]string{"/list": list, "/": text}[r.URL.Path])
			})
			s.Write("list", list)
			s.Write("ca.pem", string(proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_HTTPS}).Certificate()))
			s.Export("SITE="+site, "TEXT="+text)
			command := "dona pool serve --listen 127.0.0.1:0 --allow-private " + tc.args

			p := s.Background("serve", "%s", command)
			p.WaitForOutput("ready: http://")
			m := poolReady.FindStringSubmatch(p.Output())
			served := s.inspect(p, "--host "+m[1]+" --identity "+m[2])
			p.SignalGroup(syscall.SIGINT)
			p.ExpectExit(0)

			s.Sh("%s --print-config >setup.sh", command)
			p = s.Background("setup", "env %s sh setup.sh", tc.secrets)
			p.WaitForOutput("msg=listening")
			if printed := s.inspect(p, "--identity host/admin/operator"); !reflect.DeepEqual(served, printed) {
				t.Errorf("served:\n%+v\nprinted:\n%+v", served, printed)
			}
		})
	}
}
