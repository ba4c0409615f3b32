package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/internal/testing/doctable"
	"github.com/dodona-project/dodona/internal/testing/doctable/metrictable"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestUsage(t *testing.T) {
	for _, tc := range []struct {
		args []string
		env  []string
		code int
		says string
	}{
		{nil, nil, startup.ExitUsage, "-control-plane is required"},
		{[]string{"-control-plane", "127.0.0.1:1"}, nil, startup.ExitUsage, "-checker-id is required"},
		{[]string{"-checker-id", "c"}, []string{"PROXY_POOL_CONTROL_PLANE_ADDRESS=127.0.0.1:1"}, startup.ExitUsage, "PROXY_POOL_CHECKER_INSTANCE_ID"},
		{[]string{"-levels", "basic,basic"}, nil, startup.ExitUsage, "twice"},
		{[]string{"-levels", "all"}, nil, startup.ExitUsage, "list of basic, egress and target"},
		{[]string{"-max-in-flight", "257"}, nil, startup.ExitUsage, "between 1 and 256"},
		{[]string{"-nope"}, nil, startup.ExitUsage, "-help"},
		{[]string{"-control-plane", "127.0.0.1:1", "-checker-id", "c", "-instance-id", "i"}, nil, startup.ExitConfig, "checkerTLS"},
		{nil, []string{"PROXY_POOL_AUTO_IDENTITY=maybe"}, startup.ExitUsage, "true or false"},
		{[]string{"-help"}, nil, startup.ExitOK, ""},
	} {
		var stdout, stderr bytes.Buffer
		if code := run(tc.args, tc.env, &stdout, &stderr); code != tc.code || !strings.Contains(stderr.String(), tc.says) {
			t.Errorf("%v %v: %d %s, want %d and %q", tc.args, tc.env, code, stderr.String(), tc.code, tc.says)
		}
	}
	file := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(file, []byte("controlPlane: {tls: {mode: disabled}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	base := []string{"-config", file, "-checker-id", "c", "-instance-id", "i"}
	for _, tc := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"-control-plane", "192.0.2.1:443"}, startup.ExitConfig, "not on loopback"},
		{[]string{"-control-plane", "127.0.0.1:1", "-auto-identity"}, startup.ExitUsage, "tls.mode is disabled"},
		{[]string{"-control-plane", "127.0.0.1:1", "-plugin-dir", filepath.Join(filepath.Dir(file), "none")}, startup.ExitConfig, "plugin directory"},
		{[]string{"-control-plane", "127.0.0.1:1", "-admin-listen", "127.0.0.1:0", "-plugin-dir", filepath.Join(filepath.Dir(file), "none")}, startup.ExitConfig, "plugin directory"},
	} {
		var stdout, stderr bytes.Buffer
		if code := run(slices.Concat(base, tc.args), nil, &stdout, &stderr); code != tc.code || !strings.Contains(stderr.String(), tc.says) {
			t.Errorf("%v: %d %s, want %d and %q", tc.args, code, stderr.String(), tc.code, tc.says)
		}
	}
}

func TestReferenceTables(t *testing.T) {
	var help, none bytes.Buffer
	run([]string{"-help"}, nil, &help, &none)
	doctable.Check(t, doctable.Configuration, "## proxy-checker", doctable.OfHelp(help.String()))
	doctable.Check(t, doctable.Metrics, "## proxy-checker", metrictable.Of(t, metrics{}))
}
