package config_test

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestDataDir(t *testing.T) {
	environ := []string{"HOME=/home/al", "STATE=/state", "UNSET="}
	for written, want := range map[string]string{"null": "./.dona", "~": "./.dona", "~/d": "/home/al/d", "${STATE}/d": "/state/d", "$STATE/d": "/state/d"} {
		t.Chdir(t.TempDir())
		if c, problems := load(t, "data_dir: "+written, environ, nil); problems != nil || c.DataDir != want || c.Warnings != nil {
			t.Errorf("%s: %+v, %v", written, c, problems)
		}
		if err := os.MkdirAll(filepath.Join(written, "ca"), 0o700); err != nil {
			t.Fatal(err)
		}
		if c, problems := load(t, "data_dir: "+written, environ, nil); problems != nil || c.DataDir != written || len(c.Warnings) != 1 {
			t.Errorf("%s with existing data: %+v, %v", written, c, problems)
		}
	}
	if _, problems := load(t, "data_dir: ${UNSET}/d", environ, nil); len(problems) != 1 || !strings.Contains(problems[0].String(), `:1:11: data_dir: cannot expand "${UNSET}"`) {
		t.Errorf("an unset variable: %v", problems)
	}
	if c, problems := load(t, "data_dir: ${UNSET}/d", environ, map[string]string{"data-dir": "a$b~"}); problems != nil || c.DataDir != "a$b~" {
		t.Errorf("overridden: %+v, %v", c, problems)
	}
}

func TestNullKeepsTheRedisNamespace(t *testing.T) {
	c, problems := load(t, "store: {url: 'redis://127.0.0.1', redis: {cluster: null}}", nil, nil)
	if problems != nil || c.Redis.Cluster != "null" || len(c.Warnings) != 1 {
		t.Errorf("%+v, %v", c, problems)
	}
}

func TestEquivalentSpellings(t *testing.T) {
	for text, plain := range map[string]string{
		"dev: True\nlog: {level: WARN, json: yes}\n---":                            "dev: true\nlog: {level: warn, json: true}",
		"log:\n  # level: warn\ngateway:\nplugins: {probe: ~}\nidentity.dir: null": "",
		"audit.keep: 30d\nmemory.limit: 512Mi\ncontrolPlane.maxMessageBytes: 64Ki": "audit.keep: 720h\nmemory.limit: 512MiB\ncontrolPlane.maxMessageBytes: 65536",
		"plugins.probe: {a: &a {required: On, env: }, b: *a}":                      "plugins.probe: {a: {required: true}, b: {required: true}}",
	} {
		got, problems := load(t, text, nil, nil)
		want, _ := load(t, plain, nil, nil)
		if problems == nil {
			want.File = got.File
		}
		if problems != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %+v, %v", text, got, problems)
		}
	}
}
