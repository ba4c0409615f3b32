package api_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

func TestInsights(t *testing.T) { onBothStores(t, testInsights) }

func testInsights(t *testing.T, st store.Store) {
	s := newSite(t, onStore(st))
	viewer := s.login("/svc/dashboard")
	call := func(want codes.Code, method, body string, texts ...string) {
		t.Helper()
		reply, err := viewer.json("/dona.v1.Insights/"+method, body)
		refused(t, method+body, err, want, "")
		for _, text := range texts {
			if !strings.Contains(fmt.Sprint(reply, err), text) {
				t.Errorf("%s %s: %s, %v, want %s", method, body, reply, err, text)
			}
		}
	}
	s.createServices("web", "web2", "web3", "cart")
	_, err := s.login("/admin/ann").json(controlPlane+"SetFlag", `{"rule":{"service":"web","flag":"limit","type":"FLAG_TYPE_NUMBER","default_variant":"low",
		"values":[{"variant":"low","json":"1"},{"variant":"high","json":"9"}],
		"targeting":[{"attribute":"age","operator":"OPERATOR_NUM_GE","values":["18"],"variant":"high"}]}}`)
	fatal(t, err)
	registering(t, s.login("/svc/web").overGRPC, "web", "a")
	fatal(t, s.start(start(nil)))
	id := s.status("web").Rollout.Id

	call(codes.OK, "Explain", `{"service":"web","unit":"u","attributes":{"age":30}}`, `"id":"a"`, `"residency"`, `"variant":"high"`)
	call(codes.OK, "Explain", `{"service":"web","flag":"limit"}`, `"variant":"low"`, "age is missing")
	call(codes.NotFound, "Explain", `{"service":"web","flag":"none"}`)
	call(codes.OK, "Explain", `{"service":"web","attributes":{"age":[1,30]}}`, `"variant":"high"`)
	call(codes.OK, "Explain", `{"service":"web","attributes":{"age":{"years":30}}}`, `"variant":"low"`, "age is not a number but an object")
	call(codes.InvalidArgument, "Explain", `{"service":"web","attributes":{"a":{"ids":[9007199254740993]}}}`, "as a string")
	call(codes.InvalidArgument, "Explain", `{"service":"web","attributes":{"id":9007199254740993}}`, "as a string")

	call(codes.OK, "ListServiceSummaries", `{"live_only":true}`, `"total":1`, `"endpoints":1`, `"flags":2`, id)
	call(codes.OK, "ListServiceSummaries", `{"query":" WEB","page_size":2}`, `"web3","total":3`)
	call(codes.OK, "ListServiceSummaries", `{"query":"web","page_token":"web3"}`, `[{"service":"web3","flags":1}],"total":3`)
	call(codes.InvalidArgument, "ListServiceSummaries", `{"page_size":1001}`)
	fatal(t, st.Update(ctx(t), store.Hard, func(tx store.Tx) error { return tx.Put("svc/web2/rollout", []byte{0xff}) }))
	call(codes.OK, "ListServiceSummaries", `{}`, `"total":4`, "corrupt")

	fatal(t, s.start(start(func(r *donav1.StartRolloutRequest) { r.CanaryVariant, r.Supersede = "v3", true })))
	call(codes.OK, "ListRollouts", `{"service":"web"}`, "PENDING", "SUPERSEDED")
	call(codes.OK, "GetRollout", `{"service":"web","id":"`+id+`"}`, "SUPERSEDED")
	call(codes.NotFound, "GetRollout", `{"service":"cart"}`, "no rollout")
	call(codes.NotFound, "GetRollout", `{"service":"cart","id":"`+id+`"}`)
	call(codes.NotFound, "ListRollouts", `{"service":"none"}`)
	call(codes.OK, "ListAuditEntries", `{"service":"web","rollout_id":"`+id+`"}`, "rollout.start", "rollout.supersede")

	evidence := []audit.Evidence{{Kind: "checks", Data: []byte("abc")}}
	fatal(t, st.Update(ctx(t), store.Hard, func(tx store.Tx) (err error) {
		for seq := 1; seq <= 520; seq++ {
			e := audit.Entry{Kind: "weights.set", Actor: "ann"}
			if seq%125 == 1 {
				e = audit.Entry{Kind: "rollout.hold", Actor: "bob", Detail: map[string]string{"reason": "Zürich"}, Evidence: evidence}
			}
			err = cmp.Or(err, audit.New(domain).Append(tx, "busy", e))
		}
		return err
	}))
	for _, req := range []*donav1.ListAuditEntriesRequest{{Kinds: []string{"rollout."}}, {Actor: "Bob"}, {Query: "ZÜR"}} {
		req.Service, req.PageSize = "busy", 2
		var got []uint64
		for range 3 {
			page, err := donav1.NewInsightsClient(s.conn).ListAuditEntries(ctx(t), req)
			fatal(t, err)
			for _, e := range page.Entries {
				got = append(got, e.Seq)
			}
			req.PageToken = page.NextPageToken
		}
		if !slices.Equal(got, []uint64{501, 376, 251, 126, 1}) || req.PageToken != "" {
			t.Errorf("%v lists %v", req, got)
		}
	}
	hash := attest.EvidenceName(evidence[0].Data)
	call(codes.OK, "ListAuditEntries", `{"service":"busy","from_unix_ms":1000}`, hash)
	call(codes.OK, "ListAuditEntries", `{"service":"busy","to_unix_ms":1000}`, "{}")
	call(codes.InvalidArgument, "ListAuditEntries", `{"service":"busy","page_token":"x"}`)
	call(codes.OK, "GetEvidence", `{"service":"busy","sha256":"`+hash+`"}`, "YWJj")
	call(codes.NotFound, "GetEvidence", `{"service":"web","sha256":"`+hash+`"}`)
}
