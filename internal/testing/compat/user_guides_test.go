//go:build compat

package compat

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

var (
	shownOutput   = regexp.MustCompile("(?ms)^```text\n.*?^```")
	printsComment = regexp.MustCompile(`(?m)# prints .+?(?: and (exits 1))?$`)
	fileExample   = regexp.MustCompile("(?ms)^```yaml\n(.*?)^```")
)

// followReleased runs the commands in text of the previous release's manual with the current programs.
// It checks their exit codes. Their output may differ, because text for people can change.
func followReleased(s *shell.Sandbox, text string) {
	text = shownOutput.ReplaceAllString(text, "```text\n...\n```")
	text = printsComment.ReplaceAllString(text, "# $1")
	const end = "\n```sh\necho finished # prints finished\n```\n"
	s.RunOnTerminal(s.Name(), text+end)
}

// TestReleasedGuides follows the previous release's guides that start their own host.
func TestReleasedGuides(t *testing.T) {
	t.Parallel()
	guide := func(name string) string { return released.page(t, "docs/guides/"+name+".md") }
	_, routing, _ := strings.Cut(guide("proxy"), "\n## Route requests\n")
	routing, _, _ = strings.Cut(routing, "\n## ")
	for name, text := range map[string]string{
		"release":       guide("release") + guide("how-it-decides"),
		"rollback":      guide("rollback"),
		"residency":     guide("residency"),
		"health-checks": guide("health-checks"),
		"proxy":         routing,
	} {
		t.Run(name, func(t *testing.T) {
			if !shell.Block.MatchString(text) {
				t.Fatal("found no commands")
			}
			followReleased(shell.New(t, "python3", "curl", "script", "stty"), text)
		})
	}
}

// TestReleasedGuidesWithAHost follows those that require a host, and a service with an endpoint.
func TestReleasedGuidesWithAHost(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"flags", "gitops"} {
		t.Run(name, func(t *testing.T) {
			s := shell.New(t, "curl")
			s.Sh("dona-host init prod")
			s.Export("DONA_IDENTITY=prod/admin/operator")
			s.StartHost("--config prod/dona.yaml")
			s.Sh(`DONA_TOKEN=$(dona svid token create --service checkout | awk '$1 == "token" {print $2}') dona svid issue --out checkout`)
			s.Background("v1", "dona --identity checkout register checkout --variant v1 --region eu-west --address %s",
				systest.Serve(t, http.NotFound)).WaitForOutput("endpoint registered")

			page := released.page(t, "docs/guides/"+name+".md")
			var script strings.Builder
			for _, block := range shell.Block.FindAllStringSubmatch(page, -1) {
				script.WriteString(block[1])
			}
			if name == "gitops" { // it exports the service, so apply its example first, without a rollout
				example := fileExample.FindStringSubmatch(page)[1]
				s.Sh("dona apply -f %s", s.Write("example.yaml", strings.Replace(example, "\nvariant: v2", "\nvariant: v1", 1)))
			}
			s.Sh("%s", strings.ReplaceAll(script.String(), "127.0.0.1:7602", "$DONA_HTTP_LISTEN"))
		})
	}
}
