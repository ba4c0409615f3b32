package kubeauth

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/refusal"
)

const validAccounts = "accounts:\n- {namespace: shop, service_account: web, identity: 'prod/worker/{pod}'}\n"

func TestInvalidAccounts(t *testing.T) {
	for entry, want := range map[string]string{
		"service_account: web, identity: svc/other":                           "repeats",
		"service_account: '*', identity: svc/a":                               "wildcards",
		"service_account: a":                                                  "identity",
		"service_account: a, identity: checkout":                              "must be svc/",
		"service_account: a, identity: host/h1":                               "host identity",
		"service_account: a, identity: 'svc/{pod}'":                           "worker or checker",
		"service_account: a, identity: '{pod}/worker/w'":                      "worker or checker",
		"service_account: a, identity: 'e/worker/{pod}', allow_unbound: true": "cannot combine",
	} {
		_, err := parseAccounts("file", []byte(validAccounts+"- {namespace: shop, "+entry+"}"))
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "file:3") {
			t.Errorf("%s: %v; want %q at line 3", entry, err, want)
		}
	}
}

// Clusters with other authenticators can return these statuses. The tests of dona-kube
// cover those of a real API server.
func TestEveryPartOfTheReviewIsChecked(t *testing.T) {
	const valid = `{"authenticated": true, "audiences": ["dodona"], "user": {"username": "system:serviceaccount:shop:web",
		"extra": {"authentication.kubernetes.io/pod-name": ["gw-0"], "authentication.kubernetes.io/pod-uid": ["u1"]}}}`
	all, err := parseAccounts("file", []byte(validAccounts))
	if err != nil {
		t.Fatal(err)
	}
	v := &Verifier{config: config.Kubernetes{Audience: "dodona"}, trustDomain: "example.org"}
	v.accounts.Store(&all)
	without := func(part string) (s reviewStatus) {
		if err := json.Unmarshal([]byte(strings.Replace(valid, part, "", 1)), &s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	if got, err := v.authorize(without("")); err != nil || got.ID.Path() != "prod/worker/gw-0" || got.PodUID != "u1" {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, part := range []string{`"authenticated": true,`, `"dodona"`, "system:serviceaccount:", "shop", `"gw-0"`, `"u1"`} {
		if _, err := v.authorize(without(part)); !refusal.Is(err, refusal.Denied) {
			t.Errorf("without %s: %v", part, err)
		}
	}
}
