package cli

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/limits"
)

func TestRegisterRejectsInvalidArguments(t *testing.T) {
	const valid = "web --variant v1 --address 127.0.0.1:1 "
	for args, want := range map[string]string{
		"web":                                     "are required",
		"web --variant v1 --address :1":           "not routable",
		"web --variant v1 --address 0.0.0.0:1":    "not routable",
		"web --variant v1 --address [::]:1":       "not routable",
		"web --variant v1 --address localhost":    "--address",
		"web --variant v/1 --address 127.0.0.1:1": "--variant",
		valid + "--id a/b":                        "--id",
		valid + "--region a/b":                    "--region",
		valid + "--health localhost:1/healthz":    "--health must",
		valid + "--health-failures 0":             "--health-failures must be positive",
		valid + "--drain-timeout -1s":             "--drain-timeout must be positive",
		valid + "server":                          "put -- before",
		valid + "--":                              "expected a command",
		valid + "-- ./no-such-program":            "cannot run the command",
	} {
		a, _, stderr := testApp(map[string]string{"DONA_HOST": "127.0.0.1:1"})
		if code := a.run(t.Context(), strings.Fields("register "+args)); code != ExitUsage || !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: exit code %d and %q, want a usage error with %q", args, code, stderr, want)
		}
	}
}

func TestDefaultEndpointIDsAreValidAndDistinct(t *testing.T) {
	long := strings.Repeat("a.", 100)
	seen := map[string]bool{}
	for _, address := range []string{"127.0.0.1:80", "[::1]:80", "[::1]:81", long + "a:80", long + "b:80"} {
		id := defaultEndpointID(address)
		if err := limits.ID(id); err != nil || seen[id] {
			t.Errorf("%s: ID %q is a duplicate or invalid: %v", address, id, err)
		}
		seen[id] = true
	}
}
