package dona_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// actionServer runs only the server action that has its variant's name, and rejects others as Next.js does.
func actionServer(variant string, posts *atomic.Int32) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			return
		}
		posts.Add(1)
		body, _ := io.ReadAll(r.Body)
		switch action, _, _ := strings.Cut(string(body), " "); action {
		case variant:
			fmt.Fprintf(w, "%s saved %d", variant, len(body))
		case "conflict":
			http.Error(w, "conflict", http.StatusConflict)
		default:
			w.Header().Set("X-Nextjs-Action-Not-Found", "1")
			http.Error(w, "unknown", http.StatusConflict)
		}
	}
}

func TestServerActionOfAnotherTab(t *testing.T) {
	script := http.Header{"Next-Action": {"id"}, "Sec-Fetch-Mode": {"cors"}}
	form := http.Header{"Content-Type": {"multipart/form-data; boundary=a"}, "Sec-Fetch-Mode": {"navigate"}}
	readsTested := promotedWithStandby()
	readsTested.RouteWatch = &donav1.RouteWatch{Tests: []*donav1.RouteTest{{Variant: "v2", ReadVariant: "v1"}}}
	watched := promotedWithStandby()
	watched.RouteWatch = &donav1.RouteWatch{}
	for _, row := range []struct {
		name, body string
		header     http.Header
		snapshot   *donav1.ConfigSnapshot
		oneTab     bool
		want       string
	}{
		{name: "old tab", body: "v1 draft", header: script, want: "v1 saved 8, sent 2, blamed 0"},
		{name: "without JavaScript", body: "v1 draft", header: form, want: "v1 saved 8, sent 2, blamed 0"},
		{name: "after the promotion", body: "v1 draft", header: script, snapshot: promotedWithStandby(), want: "v1 saved 8, sent 2, blamed 0"},
		{name: "new tab", body: "v2 draft", header: script, want: "v2 saved 8, sent 1, blamed 0"},
		{name: "the action ran", body: "conflict", header: script, want: "conflict, sent 1, blamed 1"},
		{name: "no variant has it", body: "v0", header: script, want: "unknown, sent 2, blamed 1"},
		{name: "the canary's own page", body: "v1", header: script, oneTab: true, want: "unknown, sent 1, blamed 1"},
		{name: "large body", body: "v1 " + strings.Repeat("a", 64<<10), header: script, want: "unknown, sent 1, blamed 0"},
		{name: "no body", header: script, snapshot: watched, want: "unknown, sent 1, blamed 0, noted"},
		{name: "only reads are tested", body: "v1", header: script, snapshot: readsTested, want: "unknown, sent 1, blamed 0, noted"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var posts atomic.Int32
			site, visitor := siteWithTwoTabs(t, actionServer("v1", &posts), actionServer("v2", &posts))
			if row.snapshot != nil {
				site.Publish(row.snapshot)
			}
			if row.oneTab {
				visitor = site.client("192.0.2.2:1")
				visitor.get("/", asPage)
			}
			req := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(row.body))
			req.Header = row.header.Clone()
			req.Header.Set("Cookie", visitor.cookie)
			response := httptest.NewRecorder()
			site.ingress.ServeHTTP(response, req)
			time.Sleep(3 * time.Second)
			var blamed uint32
			var noted string
			for _, batch := range site.Batches() {
				for _, call := range batch.Calls {
					if call.GetSample().GetUncounted() {
						noted = ", noted"
					} else if call.Code == "409" {
						blamed += call.Count
					}
				}
			}
			got := fmt.Sprintf("%s, sent %d, blamed %d", strings.TrimSpace(response.Body.String()), posts.Load(), blamed) + noted
			if got != row.want {
				t.Errorf("%s: got %q, want %q", row.name, got, row.want)
			}
		})
	}
}
