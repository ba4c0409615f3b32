package api_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestFlagHistoryPagesFitAMessage(t *testing.T) {
	e := newEdge(t)
	ids := make([]string, 1000)
	for i := range ids {
		ids[i] = fmt.Sprintf("id%0200d", i)
	}
	rule := &donav1.FlagRule{Service: "web", Flag: "dark", Targeting: []*donav1.TargetingRule{
		{Attribute: "id", Operator: donav1.TargetingRule_OPERATOR_IN, Values: ids, Variant: "v2"},
	}}
	const changes = 15 // about 6 MB of text
	for range changes {
		rule.Disabled = !rule.Disabled
		_, err := e.client.SetFlag(ctx(t), &donav1.SetFlagRequest{Rule: rule})
		fatal(t, err)
	}
	flags, request := donav1.NewFlagsClient(e.conn), &donav1.ListFlagChangesRequest{Service: "web", Flag: "dark"}
	want := uint64(changes)
	for more := true; more; more = request.PageToken != "" {
		page, err := flags.ListFlagChanges(ctx(t), request, grpc.MaxCallRecvMsgSize(4<<20))
		fatal(t, err)
		for _, c := range page.Changes {
			if c.Number != want || !strings.Contains(c.After, ids[999]) {
				t.Fatalf("got change %d with %d bytes, want %d with the whole list", c.Number, len(c.After), want)
			}
			want--
		}
		request.PageToken = page.NextPageToken
	}
	if want != 0 {
		t.Errorf("%d changes are missing", want)
	}
	request.PageToken = "x"
	_, err := flags.ListFlagChanges(ctx(t), request)
	refused(t, "an invalid page token", err, codes.InvalidArgument, "page_token")
}
