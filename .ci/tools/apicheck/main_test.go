package main

import (
	"maps"
	"os"
	"slices"
	"testing"
	"testing/fstest"
)

// module writes a module whose manual supports sdk/plugin, with some files replaced.
func module(t *testing.T, changed map[string]string) string {
	files := map[string]string{
		"go.mod":              "module m\n",
		"docs/services/go.md": "| [`sdk/plugin`](../../sdk/plugin) | Write a plugin |\n",
		"sdk/plugin/p.go":     "package p\nconst SDKVersion = `1`\nfunc Serve() {}\n",
		"host/p.go":           "package p\nfunc Run() {}\n",
	}
	for _, dir := range exposed {
		files[dir[len("./"):]+"/p.go"] = "package p\ntype T struct{ Field int }\n"
	}
	maps.Copy(files, changed)
	tree := fstest.MapFS{}
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestOnlySupportedPackagesCanBreak(t *testing.T) {
	got, err := check(module(t, nil), module(t, map[string]string{
		"sdk/plugin/p.go":      "package p\nconst SDKVersion = `2`\nfunc Added() {}\n",
		"sdk/dona/decide/p.go": "package p\ntype T struct{}\n",
		"host/p.go":            "package p\n",
	}))
	want := []string{"m/sdk/dona/decide: T.Field: removed", "m/sdk/plugin: Serve: removed"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestUnsupportedNamesCanChange(t *testing.T) {
	const file = "sdk/dona/decide/p.go"
	got, err := check(
		module(t, map[string]string{file: "package p\ntype Program struct{ A int }\nfunc (*Program) B() {}\nfunc Programs() {}\n"}),
		module(t, map[string]string{file: "package p\ntype Program struct{}\n"}))
	want := []string{"m/sdk/dona/decide: Programs: removed"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestExposedTypesHaveASupportedName(t *testing.T) {
	dir := module(t, map[string]string{
		"host/p.go": "package p\ntype A struct{}\ntype B struct{}\nfunc (*B) Next() *A { return nil }\ntype C struct{}\n",
		"sdk/plugin/p.go": `package p
import host "m/host"
type Alias = host.B
type Config struct{ ByName map[string][]host.A; private host.C }
type Handle host.B
func Serve(*host.B, func(host.C) error) {}
`,
	})
	got, err := check(dir, dir)
	want := []string{
		"m/sdk/plugin: Alias: exposes m/host.A, which is not supported",
		"m/sdk/plugin: Config: exposes m/host.A, which is not supported",
		"m/sdk/plugin: Serve: exposes m/host.C, which is not supported",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
