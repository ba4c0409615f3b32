//go:build linux

package api

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// completedCalls returns the number of unary calls that a host has answered.
func completedCalls(t *testing.T, address string) (calls int) {
	_, metrics := systest.Get("http://" + address + "/metrics")
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, "dona_rpc_total{") {
			fields := strings.Fields(line)
			n, err := strconv.Atoi(fields[len(fields)-1])
			systest.Must(t, err)
			calls += n
		}
	}
	return calls
}

func TestCommandsForAllServicesReadPages(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	address := strings.TrimSpace(s.Sh("echo $DONA_HTTP_LISTEN"))
	commands := []string{ // each prints one line that starts with the name of each service
		"dona status",
		"dona services",
		"dona __complete status ''",
		"dona ingress list",
		"dona export --all | sed -n 's/^service: //p'",
		"dona diff -f all.yaml",
		"dona apply -f all.yaml",
		"rm -rf out; dona --timeout 1m attest fetch --all --full --out out >&2; dona attest verify out --key out/signer.pem --no-memory >&2; ls out/chains",
	}
	fewCalls := map[string]int{}
	for _, size := range []int{20, 1000} {
		var file strings.Builder
		for i := range size {
			fmt.Fprintf(&file, "---\nservice: app-%04d\ningress: [{host: app-%04[1]d.example.com}]\n", i)
		}
		s.Write("all.yaml", file.String())
		s.Sh("dona apply -f all.yaml")
		for _, command := range commands {
			before := completedCalls(t, address)
			output := "\n" + s.Sh("set -o pipefail; %s", command)
			calls := completedCalls(t, address) - before
			t.Logf("%d services, %d calls: %s", size, calls, command)
			for i := range size {
				if n := strings.Count(output, fmt.Sprintf("\napp-%04d", i)); n != 1 {
					t.Fatalf("%s lists service %d of %d %d times:\n%.500s", command, i, size, n, output)
				}
			}
			few, measured := fewCalls[command]
			if !measured {
				fewCalls[command] = calls
			} else if calls == 0 || calls > 5*few {
				t.Errorf("%s makes %d calls for %d services, and %d for 20", command, calls, size, few)
			}
		}
	}
}
