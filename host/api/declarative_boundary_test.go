package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const exemptService = "service: web\npolicy: {cross_boundary: true}"

func TestOnlyAnAdminAppliesAnExceptionFromBoundaries(t *testing.T) {
	t.Parallel()
	s := newSite(t, withHeartbeat(time.Hour))
	as := func(id string) gitops { return gitops{s.edge, donav1.NewDeclarativeClient(s.login(id).overGRPC)} }
	admin, deployer := as("/admin/ann"), as("/ns/shop/sa/ci")
	const denied, bounded = "denied=true", "service: web\npolicy: {cross_boundary: false}"
	expectExempt := func(want bool) {
		t.Helper()
		stored, exported := s.status("web").Policy.GetCrossBoundary(), strings.Contains(deployer.export(), "cross_boundary: true")
		if stored != want || exported != want {
			t.Fatalf("cross_boundary is stored as %t and exported as %t, want %t", stored, exported, want)
		}
	}

	deployer.apply(bounded) // the default requires no permission
	deployer.expectProblems(serviceFile(exemptService), denied)
	expectExempt(false)

	admin.apply(exemptService)
	deployer.expectUnchanged(deployer.export(), withPrune)
	deployer.expectProblems(serviceFile(bounded), denied)
	deployer.expectProblems(serviceFile("service: web", withPrune), denied)
	if warnings := deployer.expectUnchanged("service: web").Warnings; !strings.Contains(strings.Join(warnings, "\n"), "policy.cross_boundary") {
		t.Errorf("no warning about the kept exception: %q", warnings)
	}
	expectExempt(true)

	admin.apply("service: web", withPrune)
	expectExempt(false)
}

func TestApplyPreviewsImpactOnBoundaries(t *testing.T) {
	t.Parallel()
	g := newGitops(t)
	g.register(endpoint(func(b *donav1.EndpointHeartbeat) { b.EndpointId, b.Variant, b.Region = "far", "v1", "us" }))
	expectImpact := func(result *donav1.ServiceChanges, want ...string) {
		t.Helper()
		if got := result.Changes[0].Impact; !slices.Equal(got, want) {
			t.Errorf("the impact is %q, want %q", got, want)
		}
	}
	const far, emptied = `far (v1, region "us")`, "leaves the callers inside boundary europe without an endpoint"
	expectImpact(g.diff(exemptService), "has no effect until a region has a boundary")

	_, err := donav1.NewRegionsClient(g.conn).SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu", Boundary: new("europe")})
	fatal(t, err)
	expectImpact(g.apply(exemptService), "lets calls leave boundary europe, to "+far)
	expectImpact(g.diff("service: web", withPrune), "keeps calls inside boundary europe, away from "+far, emptied)

	g.register(endpoint(func(b *donav1.EndpointHeartbeat) { b.EndpointId, b.Variant, b.Region = "near", "v1", "eu" }))
	expectImpact(g.apply("service: web", withPrune), "keeps calls inside boundary europe, away from "+far)
	expectImpact(g.diff("service: web\npolicy: {residency: {allowed_regions: [us]}}"), `excludes 1 of 2 endpoints: near (v1, region "eu")`, emptied)
}
