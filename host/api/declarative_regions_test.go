package api_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/apply"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const twoRegions = `
regions:
  eu: {boundary: europe, networks: [10.1.0.0/16]}
  us: {}
`

var withRelease = &donav1.ApplyRequest{ReleaseCallers: true}

func (g gitops) applyRegions(text string, options ...*donav1.ApplyRequest) *donav1.ServiceChanges {
	g.t.Helper()
	reply, err := g.rpc.Apply(ctx(g.t), serviceFile(text, options...))
	if err != nil || len(reply.Problems) > 0 {
		g.t.Fatalf("%v, %v", reply.GetProblems(), err)
	}
	return reply.Regions
}

func expectRegions(t *testing.T, client donav1.RegionsClient, want string) {
	t.Helper()
	list, err := client.ListRegions(ctx(t), &donav1.ListRegionsRequest{})
	fatal(t, err)
	var got []string
	for _, r := range list.Regions {
		got = append(got, fmt.Sprintf("%s=%s%v", r.Name, r.Boundary, r.Networks))
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("the regions are %q, want %q", got, want)
	}
}

func TestApplyKeepsWhatAFileOmitsOfTheRegions(t *testing.T) {
	t.Parallel()
	g := newGitops(t)
	client := donav1.NewRegionsClient(g.conn)
	preview, err := g.rpc.Diff(ctx(t), serviceFile(twoRegions))
	if err != nil || len(preview.GetRegions().GetChanges()) != 2 {
		t.Fatalf("the preview is %v, %v", preview, err)
	}
	g.expectProblems(serviceFile(twoRegions+"---\nservice: web\nflag: {}"), "is not a setting")
	expectRegions(t, client, "")

	g.applyRegions(twoRegions + "---\nservice: web")
	const stored = "eu=europe[10.1.0.0/16] us=[]"
	expectRegions(t, client, stored)
	for text, kept := range map[string]string{
		twoRegions:          "",
		"regions: {}":       "regions.eu, regions.us",
		"regions: {eu: {}}": "regions.eu.boundary, regions.eu.networks, regions.us",
	} {
		result := g.applyRegions(text, withPrune, withRelease, &donav1.ApplyRequest{Force: true})
		_, warned, _ := strings.Cut(strings.Join(result.Warnings, ""), ": ")
		if len(result.Changes) > 0 || warned != kept {
			t.Errorf("%s: %v", text, result)
		}
		expectRegions(t, client, stored)
	}
	g.applyRegions("regions: {eu: {networks: []}}")
	expectRegions(t, client, "eu=europe[] us=[]")
}

func TestInvalidRegionsAreFoundWithoutAHost(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"regions:":                                   "regions",
		"regions: [eu]":                              "allowed: a mapping",
		"regions: {eu: {boundary: }}":                "regions.eu.boundary",
		"regions: {eu: {boundary: ''}}":              "regions.eu.boundary",
		"regions: {eu: {boundaries: europe}}":        "is not a setting",
		"regions: {eu: {networks: }}":                "regions.eu.networks",
		"regions: {eu: {networks: [10.1.0.1/16]}}":   "regions.eu.networks[0]: 10.1.0.1/16 has bits beyond",
		"regions: {e u: {}}":                         "the name",
		"regions: {eu: {}}\n---\nregions: {eu: {}}":  "region eu is already defined",
		"regions: {eu: {}}\nservice: web":            "is not a setting",
		"regions: {eu: {}}\nsharing: {consumers: a}": "is not a setting",
	} {
		reply, err := apply.Validate(serviceFile(text))
		fatal(t, err)
		if len(reply.Problems) != 1 || !strings.Contains(reply.Problems[0].Message, want) {
			t.Errorf("%q has the problems %v, want %q", text, reply.Problems, want)
		}
	}
}

func TestOnlyAnAdminAppliesAChangeOfRegions(t *testing.T) {
	t.Parallel()
	s := newSite(t, withHeartbeat(time.Hour))
	as := func(id string) gitops { return gitops{s.edge, donav1.NewDeclarativeClient(s.login(id).overGRPC)} }
	admin, deployer := as("/admin/ann"), as("/ns/shop/sa/ci")
	deployer.expectProblems(serviceFile("regions: {eu: {}}"), "denied=true")
	admin.applyRegions(twoRegions)
	deployer.expectProblems(serviceFile("regions: {eu: {boundary: world}}", withRelease), "denied=true")
	if result := deployer.applyRegions("regions: {us: {}}"); len(result.Changes)+len(result.Warnings) > 0 {
		t.Errorf("a deployer learned about other regions: %v", result)
	}
}

func TestOmittingARuleFromAFileDoesNotLoosenIt(t *testing.T) {
	t.Parallel()
	g := newGitops(t)
	const restricted = `
service: web
policy: {residency: {allowed_regions: [eu]}}
sharing: {consumers: [shop], allowed_regions: [eu]}
ingress: [{host: web.example.org, allowed_regions: [eu]}]
`
	const withoutLists = "service: web\nsharing: {consumers: [shop]}\ningress: [{host: web.example.org}]"
	expectLists := func(want int) {
		t.Helper()
		if text := g.export(); strings.Count(text, "allowed_regions: [eu]") != want {
			t.Fatalf("want %d lists of regions in:\n%s", want, text)
		}
	}
	for _, text := range []string{"service: web", withoutLists} {
		g.apply(restricted)
		g.expectUnchanged(text)
		g.expectUnchanged(text, withRelease)
		if warnings := g.expectUnchanged(text, withPrune).Warnings; !strings.Contains(strings.Join(warnings, ""), "--release-callers") {
			t.Errorf("the warnings are %q", warnings)
		}
		expectLists(3)
		g.apply(text, withPrune, withRelease)
		expectLists(0)
	}
	g.apply(restricted)
	g.apply("service: web\nsharing: {consumers: [shop, cart]}")
	expectLists(3)
	g.apply("service: web\nsharing: {consumers: [shop], allowed_regions: []}\ningress: [{host: web.example.org, allowed_regions: []}]")
	expectLists(1)
}
