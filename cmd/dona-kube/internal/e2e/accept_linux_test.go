package e2e

import (
	"fmt"
	"strings"
)

// testAcceptList releases the tags of changedPage. The approval keeps each canary waiting for the next.
func testAcceptList(a app) {
	const settings = `{no_traffic: true, step: 1s, steps: [{percent: 100, approve: true}], rehearse: true,
  rehearse_paths: [/old, /legacy/a, /account, /cart, /help], accept: ["not-found:GET /old", "not-found:/legacy/**", "denied:/account"]}`
	commit := func(tag string) {
		edits := strings.NewReplacer("app:v1", "app:"+tag, "{name: web}", fmt.Sprintf("{name: web, annotations: {dodona/rollout: %q}}", settings))
		a.write(a.name+".yaml", edits.Replace(gatedDeployment))
		a.run(a.kubectl("apply --server-side -f " + a.name + ".yaml"))
	}
	a.applyVersion("v1")
	a.awaitComplete("v1")
	for _, tag := range []string{"tidy1", "tidy2", "tidy3"} {
		commit(tag)
		a.awaitCanary(tag)
	}
	a.approve()
	a.awaitComplete("tidy3")

	commit("tidy-more")
	a.awaitEvent("obsolete entries")
	a.awaitFailure(`add accept: ["denied:GET /help", "not-found:GET /cart"]`)
	a.runSuggestion("dodona/accept")
	a.awaitCanary("tidy-more")
}

// changedPage returns the status of a page that a tag has removed or protected, or 0.
func changedPage(tag, path string) int {
	changed := map[string]int{}
	if strings.HasPrefix(tag, "tidy") {
		changed = map[string]int{"/old": 404, "/legacy/a": 404, "/account": 401}
	}
	if tag == "tidy-more" {
		changed["/cart"], changed["/help"] = 404, 403
	}
	return changed[path]
}
