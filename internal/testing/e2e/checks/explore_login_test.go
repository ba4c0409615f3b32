//go:build linux

package checks

import (
	"net/http"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestLoginSecretBelongsToOneService(t *testing.T) {
	b := &checkBench{sandbox: newSandbox(t)}
	b.cluster = b.StartCluster("plugins: {analysis: {dona-rehearsal: {secrets: {web: key-of-web, shop: key-of-shop}}}}", "a")
	b.Export("DONA_HOST="+b.cluster.Hosts[0].GRPC, "DONA_BOOTSTRAP="+b.cluster.Hosts[0].Bootstrap, "DONA_IDENTITY="+b.cluster.Admin)
	b.Enroll("web")
	b.serve("v1", http.StatusOK)
	apply := func(service, settings string) string {
		return "dona apply -f " + b.Write("service.yaml", "{service: "+service+", rollout: {"+settings+"}}")
	}
	const login = "explore_login: {header: X-Key}"

	b.MustPrint(3, "plugins.analysis.dona-rehearsal.secrets.blog", apply("blog", login))
	b.MustPrint(3, "must not have the password", apply("web", "explore_login: {page: /login, password: a}"))
	b.MustPrint(3, "requires explore: browser", apply("web", "explore: links, explore_login: {page: /login}"))
	b.MustPrint(3, "rollout.explore", apply("web", "explore: true"))

	b.MustPrint(0, "no difference on 2 pages", apply("web", login)+" --dry-run")
	const borrowed = `, analysis: [{name: built-in rehearsal, provider: dona-rehearsal, when: before-traffic, config: {login_secret: "secret:shop"}}]`
	b.MustPrint(0, "explore_login failed, because it has no secret", apply("web", login+borrowed)+" --dry-run")

	// Exploring implies rehearse, and keeps the stored exclusions.
	b.Sh("%s", apply("web", "rehearse: true, rehearse_exclude: [/jobs]"))
	b.Sh("%s", apply("web", "explore: links, "+login))
	b.MustPrint(0, "rehearse_exclude: [/jobs]", "dona export web | tee exported.yaml && dona diff -f exported.yaml")

	b.Sh("%s", apply("web", "auto: true, "+login+borrowed))
	b.serve("v2", http.StatusOK)
	systest.Eventually(t, func() error {
		return b.Command("dona rollout status web 2>&1 | grep 'the pages behind the login were not rehearsed'").Run()
	})
}
