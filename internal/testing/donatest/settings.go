package donatest

import (
	"os"
	"os/exec"
	"reflect"
	"slices"
	"testing"
)

// Fields returns the names of the exported fields of a struct.
func Fields[T any]() (names []string) {
	for field := range reflect.TypeFor[T]().Fields() {
		if field.IsExported() {
			names = append(names, field.Name)
		}
	}
	return names
}

// ExpectClassified fails unless table has exactly the settings that a library has.
func ExpectClassified[V any](t *testing.T, settings []string, table map[string]V) {
	t.Helper()
	for _, name := range settings {
		if _, listed := table[name]; !listed {
			t.Errorf("the library has a new setting %s: make the SDK's rules hold with it, or return an error that names it, and add it to the table", name)
		}
	}
	for name := range table {
		if !slices.Contains(settings, name) {
			t.Errorf("the library has no setting %s", name)
		}
	}
}

// InProxyEnvironment repeats a top-level test in a process whose environment has a forward proxy,
// because net/http reads it only once. It reports whether this is that process.
func InProxyEnvironment(t *testing.T, proxyURL func() string) bool {
	t.Helper()
	const marker = "DONA_TEST_PROXY_ENVIRONMENT"
	if os.Getenv(marker) != "" {
		url := proxyURL()
		for name, value := range map[string]string{"HTTP_PROXY": url, "HTTPS_PROXY": url, "NO_PROXY": "", "no_proxy": ""} {
			t.Setenv(name, value)
		}
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), marker+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}
