package main

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

func TestManualIncludesDeploymentFiles(t *testing.T) {
	t.Chdir("../..")
	files := tree{}
	if err := files.addManual("."); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"prometheus/alerts.yml", "grafana/dashboard.json", "systemd/dona-proxy.socket"} {
		if files[path.Join(deployDir, name)].source == "" {
			t.Errorf("the manual refers to %s, which is not shipped with it", name)
		}
	}
	if files["CHANGELOG.md"].source == "" {
		t.Error("the changelog is not shipped with the manual")
	}
}

func TestLinksToExamplesAndProtocolResolve(t *testing.T) {
	t.Chdir("../..")
	files := tree{}
	if err := files.addManual("."); err != nil {
		t.Fatal(err)
	}
	shipped := map[string]bool{}
	for name := range files {
		for ; name != "."; name = path.Dir(name) {
			shipped[name] = true
		}
	}
	link := regexp.MustCompile(`\]\(([^)#\s]+)`)
	checked := map[string]int{}
	for page, e := range files {
		if path.Ext(page) != ".md" || e.source == "" {
			continue
		}
		text, err := os.ReadFile(e.source)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllStringSubmatch(string(text), -1) {
			target := path.Join(path.Dir(page), m[1])
			top, _, _ := strings.Cut(target, "/")
			if strings.Contains(m[1], "://") || top != "examples" && top != "proto" {
				continue
			}
			checked[top]++
			if !shipped[target] {
				t.Errorf("%s links to %s, which is not shipped", page, target)
			}
		}
	}
	if checked["examples"] == 0 || checked["proto"] == 0 {
		t.Errorf("found too few links: %v", checked)
	}
	for _, script := range []string{"order-value/order-value", "node-http/main.js"} {
		if files["examples/plugins/"+script].mode != 0o755 {
			t.Errorf("%s is not executable", script)
		}
	}
	unwanted := regexp.MustCompile(`node_modules|__pycache__|_test\.go$|\.pb\.go$`)
	for name := range files {
		if unwanted.MatchString(name) {
			t.Errorf("%s is shipped", name)
		}
	}
}
