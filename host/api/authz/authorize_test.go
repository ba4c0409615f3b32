package authz

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/host/internal/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The RPC and every step of a service file pass their request to denyAdminSettings.
func TestPolicyFieldsAreClosedToDeployersUnlessListed(t *testing.T) {
	open := []protoreflect.Name{
		"service", "strategy", "strategy_config", "probe", "probe_config", "hold_new_variants", "last_resort",
		"reporters", "clear_reporters", "upstream_timeout_ms", "primary", "primary_for", "force", "open_paths", "clear_open_paths",
	}
	fields := new(donav1.SetServicePolicyRequest).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field, req := fields.Get(i), new(donav1.SetServicePolicyRequest)
		message := req.ProtoReflect()
		switch {
		case field.IsList():
			list := message.Mutable(field).List()
			list.Append(list.NewElement())
		case field.HasPresence():
			message.Set(field, message.NewField(field))
		case field.Kind() == protoreflect.BoolKind:
			message.Set(field, protoreflect.ValueOfBool(true))
		case field.Kind() == protoreflect.StringKind:
			message.Set(field, protoreflect.ValueOfString("x"))
		default:
			t.Fatalf("this test cannot set %s", field.Name())
		}
		if denied := refusal.Is(denyAdminSettings(req), refusal.Denied); denied == slices.Contains(open, field.Name()) {
			t.Errorf("%s: denied is %t; list a field here only if it cannot widen access", field.Name(), denied)
		}
	}
}
