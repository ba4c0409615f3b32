// Package clients tests what SDK clients, workers and an ingress receive from a
// dona-host process, also over slow and failing links.
package clients

import (
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Each rule of the golden table becomes a flag on a real host, and a client evaluates
// its cases from the snapshot.
func TestOperatorsProcess(t *testing.T) {
	systest.Long(t)
	text, err := os.ReadFile("../../../routing/match/testdata/operators.json")
	systest.Must(t, err)
	var table []struct {
		Operator, Refused, Field string
		Values                   []string
		Cases                    []struct {
			Text, Int, Float *string
			Bool             *bool
			Want             string
		}
	}
	systest.Must(t, json.Unmarshal(text, &table))

	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	admin := donav1.NewControlPlaneClient(h.Dial())
	client := workload.Client(t, h.GRPC)
	_, err = client.Register(ctx, dona.OwnEndpoint{Service: "web", ID: "v2-a", Address: "127.0.0.1:9", Variant: "v2"})
	systest.Must(t, err)
	key := func(i int) string { return fmt.Sprintf("rule-%03d", i) }
	set := map[donav1.TargetingRule_Operator]bool{}
	for i, g := range table {
		n, known := donav1.TargetingRule_Operator_value["OPERATOR_"+g.Operator]
		if !known {
			code, err := strconv.Atoi(g.Operator)
			systest.Must(t, err)
			n = int32(code)
		}
		rule := &donav1.TargetingRule{Attribute: "a", Operator: donav1.TargetingRule_Operator(n), Values: g.Values, Variant: "v2"}
		_, err := admin.SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: key(i), Targeting: []*donav1.TargetingRule{rule}}})
		switch {
		case g.Refused == "" && err != nil:
			t.Errorf("%s %.60q: %v", g.Operator, g.Values, err)
		case g.Refused == "":
			set[rule.Operator] = true
		case status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "rule.targeting[0]."+g.Field) || !strings.Contains(err.Error(), g.Refused):
			t.Errorf("%s %.60q: got %v, want %s of %s", g.Operator, g.Values, err, g.Refused, g.Field)
		}
	}
	if len(set) != len(donav1.TargetingRule_Operator_name) {
		t.Errorf("flags were set with the operators %v alone", set)
	}

	// A client that has the last flag has all of them.
	workload.SetFlag(t, admin, &donav1.FlagRule{Service: "web", Flag: "last", RolloutPercent: 100, RolloutVariant: "v2"})
	web := client.Service("web")
	systest.Until(t, "the flags and the endpoint", func() bool {
		e, err := web.Flag(ctx, "last", dona.Request{})
		return err == nil && e.Variant == "v2"
	})
	decided := 0
	for i, g := range table {
		for _, c := range g.Cases {
			var a dona.Attribute
			switch {
			case c.Text != nil:
				a = dona.String("a", *c.Text)
			case c.Int != nil:
				n, err := strconv.ParseInt(*c.Int, 10, 64)
				systest.Must(t, err)
				a = dona.Int("a", n)
			case c.Float != nil:
				x, err := strconv.ParseFloat(*c.Float, 64)
				systest.Must(t, err)
				a = dona.Float("a", x)
			case c.Bool != nil:
				a = dona.Bool("a", *c.Bool)
			}
			e, err := web.Flag(ctx, key(i), dona.Request{Attributes: []dona.Attribute{a}})
			want := donav1.Reason_REASON_DEFAULT
			if c.Want == "yes" {
				want = donav1.Reason_REASON_TARGETING_MATCH
			}
			if err != nil || e.Reason != want || (e.Variant == "v2") != (c.Want == "yes") {
				t.Errorf("%s %.60q of %+v: %+v, %v; want %v", g.Operator, g.Values, a, e, err, want)
			}
			decided++
		}
	}
	t.Logf("%d rules, %d decisions", len(table), decided)
}
