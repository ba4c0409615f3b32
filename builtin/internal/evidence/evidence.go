// Package evidence converts the input of the compare gate and the rehearsal to the JSON that the
// webhook and exec analysis plugins pass to a user's endpoint or script.
package evidence

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Comparison returns the request's comparison for encoding/json, or nil if it has none. Unlike
// protobuf JSON, it includes every field and writes counts as numbers, so that a script can
// calculate with them directly.
func Comparison(req *pluginv1.EvaluateRequest) map[string]any {
	if req.GetComparison() == nil {
		return nil
	}
	return object(req.GetComparison().ProtoReflect())
}

// Rehearsal is Comparison for the pages that a check may request.
func Rehearsal(req *pluginv1.EvaluateRequest) map[string]any {
	if req.GetRehearsal() == nil {
		return nil
	}
	return object(req.GetRehearsal().ProtoReflect())
}

func object(m protoreflect.Message) map[string]any {
	out, fields := map[string]any{}, m.Descriptor().Fields()
	for i := range fields.Len() {
		out[string(fields.Get(i).Name())] = value(m.Get(fields.Get(i)))
	}
	return out
}

func value(v protoreflect.Value) any {
	switch v := v.Interface().(type) {
	case protoreflect.Message:
		return object(v)
	case protoreflect.List:
		items := make([]any, v.Len())
		for i := range items {
			items[i] = value(v.Get(i))
		}
		return items
	default:
		return v
	}
}
