package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/config"
)

func TestPluginSecretReferences(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	write("windows", "\ufeff s3cret\r\n")
	write("latin1", "caf\xe9")
	write("utf16", "\xff\xfes\x00")
	write("empty", "\n")
	t.Setenv("TEST_PLUGIN_KEY", "s3cret")
	for settings, want := range map[string]string{
		"env: {KEY: {file: windows}}":          "[ s3cret]",
		"env: {KEY: {env: TEST_PLUGIN_KEY}}":   "[s3cret]",
		"env: {KEY: {env: TEST_PLUGIN_UNSET}}": "is not set",
		"env: {KEY: {file: latin1}}":           "is not UTF-8",
		"env: {KEY: {file: utf16}}":            "[s]",
		"env: {KEY: {file: empty}}":            "is empty",
		"env: {KEY: {file: a, env: B}}":        "{file: PATH} or {env: NAME}",
		"env: {KEY: {path: a}}":                "plugins.analysis.mine.env.KEY",
		"servers: [{url: 'https://a'}]":        "applies only to",
	} {
		var got string
		c, err := config.Load(write("dona.yaml", "plugins: {analysis: {mine: {"+settings+"}}}"), nil, nil)
		if err == nil {
			got, err = c.Plugins["analysis/mine"].EnvFrom["KEY"].Resolve()
		}
		if got = "[" + got + "]"; err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", settings, got, want)
		}
	}
}
