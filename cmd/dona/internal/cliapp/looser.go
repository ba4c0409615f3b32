package cliapp

import (
	"encoding/json"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// confirmTimeout is how long callers get to confirm a change before a command names them.
const confirmTimeout = 3 * time.Second

// PrintRuleChange is App.Print for a change that may have tightened a boundary or removed an
// exception. It also names the callers that have not confirmed it: all, or those that watch service.
// The change is already stored, so a failure to list them is only a warning.
func (c *Conn) PrintRuleChange(service string, m proto.Message, text func() []string) error {
	a := c.owner
	looser, err := c.awaitCallers(service)
	if err != nil {
		a.Warnf("the change is stored, but some callers may not have received it; check with dona caller list --looser (%v)", err)
	}
	if !a.JSON {
		return a.PrintLines(append(text(), a.Style().LooserCallers(looser, time.Now())...)...)
	}
	if looser == nil {
		return a.PrintProto(m)
	}
	looser.NextPageToken = ""
	raw, err := withField(m, "looser", looser)
	if err != nil {
		return Failf("OUTPUT", "cannot encode the response as JSON: %v", err)
	}
	return a.PrintRawJSON(raw)
}

// awaitCallers returns the callers with looser rules, once only missing ones remain or the
// others have had their time.
func (c *Conn) awaitCallers(service string) (*donav1.ListMissingCallersReply, error) {
	request := &donav1.ListMissingCallersRequest{Looser: true, Service: service}
	mayConfirm := func(caller *donav1.MissingCaller) bool { return !caller.GetMissing() }
	deadline := time.Now().Add(confirmTimeout)
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		reply, err := Call(c, "callers", donav1.NewCallersClient(c.GRPC).ListMissingCallers, request)
		if err != nil {
			return nil, err
		}
		pending := reply.GetNextPageToken() != "" || slices.ContainsFunc(reply.GetCallers(), mayConfirm)
		if !pending || time.Now().After(deadline) {
			return reply, nil
		}
		if err := backoff.Sleep(c.Ctx, pause); err != nil {
			return nil, err
		}
	}
}

// withField encodes m as a JSON object that has one more field.
func withField(m proto.Message, name string, value proto.Message) ([]byte, error) {
	options := protojson.MarshalOptions{UseProtoNames: true}
	object, err := options.Marshal(m)
	if err != nil {
		return nil, err
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(object, &fields); err != nil {
		return nil, err
	}
	if fields[name], err = options.Marshal(value); err != nil {
		return nil, err
	}
	return json.Marshal(fields)
}
