//go:build compat

package compat

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const blogFile = `
service: blog
rollout:
  auto: true
  steps: [50, 100]
  step: 1s
  standby: 1h
  bake: 24h
  rehearse_paths: [/, /offers]
  accept: ["not-found:GET /offers"]
`

// startBake promotes a version that fails at /broken, and whose removed page is on the accept list.
// Its bake then waits for a visitor to post a comment.
func (d *deployment) startBake() (proxy string) {
	t := d.t
	d.enroll("--service blog", "blog")
	d.retry("apply -f", d.Write("blog.yaml", blogFile))
	d.servePages(released, "blog", "v1", nil)
	d.awaitEndpoints("blog", 1)
	d.dona("rollout watch blog --variant v1")
	proxy = d.Address()
	d.start(released.program("dona"), "proxy", "--identity", d.Path("blog"), "--service", "blog", "--region", outside, "--listen", proxy)
	awaitVariant(t, proxy, page("v1"))
	for range 10 { // a route is usual once the host has had reports of it in two different seconds
		postComment(t, proxy)
		time.Sleep(time.Second)
	}

	d.servePages(released, "blog", "v2", map[string]int{"/offers": http.StatusNotFound, "/broken": http.StatusInternalServerError})
	systest.Within(t, 2*patience, func() error {
		sendRequests(t, proxy, 20)
		if rollout := d.blogStatus().GetRollout(); !awaitsComment(rollout.GetBake()) {
			return fmt.Errorf("no bake is waiting for a comment: %v", rollout)
		}
		return nil
	})
	return proxy
}

func (d *deployment) blogStatus() *donav1.StatusReply {
	return query(d, &donav1.StatusReply{}, "status blog")
}

// storeBake starts a bake. The returned function checks its accept list, and that it continues.
func (d *deployment) storeBake() (check func()) {
	t := d.t
	proxy := d.startBake()
	records := func() map[string]proto.Message {
		got := d.blogStatus()
		bake := got.GetRollout().GetBake()
		return map[string]proto.Message{
			"bake":          &donav1.BakeStatus{Variant: bake.GetVariant(), Fallback: bake.GetFallback(), DeadlineUnix: bake.GetDeadlineUnix()},
			"bake settings": got.GetConfig().GetRehearsal().GetBake(),
			"accept list":   query(d, &donav1.ExportReply{}, "export blog"),
		}
	}
	before := records()

	return func() {
		d.awaitEndpoints("blog", 2)
		d.expectRecords(records(), before)
		d.dona("diff -f blog.yaml") // fails if anything would change
		if got := d.blogStatus().GetConfig().GetRehearsal().GetBake().GetAccepted(); !slices.Equal(got, []string{"not-found:GET /offers"}) {
			t.Errorf("the bake accepts %q", got)
		}
		if bake := d.blogStatus().GetRollout().GetBake(); !awaitsComment(bake) {
			t.Errorf("the bake no longer waits for a comment: %v", bake)
		}
		awaitVariant(t, proxy, page("v2"))
		systest.Within(t, 2*patience, func() error {
			sendRequests(t, proxy, 1)
			postComment(t, proxy)
			if bake := d.blogStatus().GetRollout().GetBake(); bake == nil || bake.GetUnproven() != "" {
				return fmt.Errorf("want a proven version with a fallback, got %v", bake)
			}
			return nil
		})
		systest.UntilWithin(t, patience, "the fallback serves a page that fails", func() bool {
			body, err := get(http.DefaultClient, "http://"+proxy+"/broken")
			must(t, err)
			return string(body) == page("v1")
		})
	}
}

func awaitsComment(bake *donav1.BakeStatus) bool {
	return strings.Contains(bake.GetUnproven(), "including 1 write")
}

// sendRequests sends requests without a cookie, and accepts any status.
func sendRequests(t *testing.T, proxy string, n int) {
	t.Helper()
	for range n {
		_, err := browse(proxy, "navigate", nil)
		must(t, err)
	}
}

func postComment(t *testing.T, proxy string) {
	t.Helper()
	response, err := http.Post("http://"+proxy+"/comments", "text/plain", strings.NewReader("hello"))
	must(t, err)
	must(t, response.Body.Close())
}

// startPictures starts a rehearsal with the browser, which is slow. The returned function waits for it.
func (d *deployment) startPictures() (finish func() (check func())) {
	if _, err := browser.Find(); err != nil {
		d.t.Log("missing tool: chromium") // fails the run in CI; the other records are still checked
		return func() func() { return func() {} }
	}
	d.enroll("--service gallery", "gallery")
	d.retry("apply -f", d.Write("gallery.yaml", "{service: gallery, rollout: {gate: compare, explore: browser, rehearse_paths: [/, /photos]}}"))
	d.servePages(released, "gallery", "v1", nil)
	d.awaitEndpoints("gallery", 1) // the first variant to register becomes stable
	d.servePages(released, "gallery", "v2", map[string]int{"/photos": http.StatusNotFound})
	d.awaitEndpoints("gallery", 2)
	d.retry("rollout start gallery --stable v1 --canary v2 --gate compare --rehearse")
	return d.storePictures
}

// storePictures waits until the rehearsal has stopped a version. The returned function checks that
// its evidence still has the screenshots.
func (d *deployment) storePictures() (check func()) {
	systest.Within(d.t, 3*patience, func() error {
		if rollout := query(d, &donav1.StatusReply{}, "status gallery").GetRollout(); rollout.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK {
			return fmt.Errorf("the rehearsal has not stopped the version: %v", rollout)
		}
		return nil
	})
	before := d.pictures()

	return func() {
		if after := d.pictures(); !bytes.Equal(after.GetData(), before.GetData()) {
			d.t.Error("the upgrade has changed the rehearsal's evidence")
		}
	}
}

// pictures returns the evidence of storePictures, which must have a screenshot of each version.
func (d *deployment) pictures() *donav1.GetEvidenceReply {
	t := d.t
	t.Helper()
	results := query(d, &donav1.StatusReply{}, "status gallery").GetRollout().GetAnalysis()
	i := slices.IndexFunc(results, func(r *donav1.AnalysisResult) bool { return r.GetProvider() == "dona-rehearsal" })
	if i < 0 {
		t.Fatalf("no rehearsal in %v", results)
	}
	client := donav1.NewInsightsClient(d.connect("host/admin/operator", d.address))
	reply, err := client.GetEvidence(t.Context(), &donav1.GetEvidenceRequest{Service: "gallery", Sha256: hex.EncodeToString(results[i].GetEvidenceDigest())})
	must(t, err)
	var evidence struct {
		Pictures struct{ Stable, Canary []byte }
	}
	must(t, json.Unmarshal(reply.GetData(), &evidence))
	for _, picture := range [][]byte{evidence.Pictures.Stable, evidence.Pictures.Canary} {
		if !strings.HasPrefix(http.DetectContentType(picture), "image/") {
			t.Fatalf("the evidence lacks a picture: %s", reply.GetData())
		}
	}
	return reply
}

func page(variant string) string {
	return "<!doctype html><html><title>Site</title><body><h1>Welcome to " + variant + "</h1></body></html>"
}

// servePages registers a variant that serves its page at every path, with the given statuses or 200.
func (d *deployment) servePages(v version, service, variant string, statuses map[string]int) {
	address := systest.Serve(d.t, func(w http.ResponseWriter, r *http.Request) {
		if status, found := statuses[r.URL.Path]; found {
			w.WriteHeader(status)
		}
		_, _ = io.WriteString(w, page(variant)) // the client may have gone
	})
	d.start(v.program("dona"), "register", service, "--identity", d.Path(service), "--variant", variant, "--address", address)
}
