//go:build unix

package proxy_test

import "testing"

func TestSkippedChecksCloseTheOldVersion(t *testing.T) {
	long(t)
	s := newSite(t, hashedAssets)
	p := s.addProxy("--service", "web", "--sticky")
	old := visitorOf(p, "v1")
	expectClosed := func(when string) {
		t.Helper()
		equal(t, "an open page's request "+when, old.get(p, "/admin", asAsset) == "200 v1", false)
		equal(t, "an open page's file "+when, old.get(p, "/a/v1.js", asAsset), "404 ")
	}

	s.change("rollout start web --stable v1 --canary v2 --steps 50,100 --step 1h")
	s.change("rollout promote web --all")
	expectClosed("after the promotion")
	s.change("rollout start web --stable v2 --canary v3 --steps 50,100 --step 1h")
	expectClosed("during the next rollout")
	s.change("rollout abort web")
	expectClosed("after the next rollout")
	s.change("rollout rollback web --to v1")
	equal(t, "after going back", p.get("/admin"), "200 v1")
}
