//go:build linux

package guides

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

// TestPluginTutorial adds a plugin of each kind, and a script, to the site of PLUGINS.md.
func TestPluginTutorial(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "go", "make", "script", "stty")
	s.Export("MAKEFLAGS=GOFLAGS= CGO_ENABLED=") // reuses the build cache
	s.RunOnTerminal("PLUGINS.md", shell.WithFiles(s.Page("PLUGINS.md")))
}

// TestPluginPages runs every shell block of the other pages about plugins.
func TestPluginPages(t *testing.T) {
	for _, name := range []string{"write", "install", "analyses", "probes", "strategies"} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t, "python3", "curl", "make", "script", "stty")
			page := s.Page("docs/plugins/" + name + ".md")
			switch name {
			case "write", "install":
				if s.Command("/usr/bin/python3 -c 'import grpc, google.protobuf, cryptography'").Run() != nil {
					t.Skip("missing tool: python3-grpcio")
				}
			case "analyses":
				s.Write("smoke.sh", s.CodeBlock("docs/plugins/analyses.md", "bash"))
			}
			s.RunOnTerminal(name, page)
		})
	}
}

func TestPluginInTheReadme(t *testing.T) {
	s := newSandbox(t, "python3", "make", "script", "stty")
	if s.Command("/usr/bin/python3 -c 'import grpc, google.protobuf, cryptography'").Run() != nil {
		t.Skip("missing tool: python3-grpcio")
	}
	s.RunOnTerminal("README.md", s.Section("README.md", "Add a plugin to a running host"))
}
