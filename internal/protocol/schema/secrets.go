package schema

import (
	"slices"
	"strconv"

	validator "github.com/santhosh-tekuri/jsonschema/v6"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// MapSecrets returns config with every string at or below a writeOnly field replaced
// by the result of f, which receives its JSON Pointer. config is not modified.
func (s *Schema) MapSecrets(config *structpb.Struct, f func(path, value string) string) *structpb.Struct {
	if !s.secrets || config == nil {
		return config
	}
	config = proto.CloneOf(config)
	mapSecrets(applicable(nil, s.compiled), structpb.NewStructValue(config), "", false, f)
	return config
}

func mapSecrets(schemas []*validator.Schema, v *structpb.Value, path string, secret bool, f func(path, value string) string) {
	secret = secret || slices.ContainsFunc(schemas, func(s *validator.Schema) bool { return s.WriteOnly })
	if text, ok := v.GetKind().(*structpb.Value_StringValue); ok && secret {
		text.StringValue = f(path, text.StringValue)
	}
	for name, field := range v.GetStructValue().GetFields() {
		var next []*validator.Schema
		for _, s := range schemas {
			next = applicable(next, property(s, name)...)
		}
		mapSecrets(next, field, path+"/"+escape.Replace(name), secret, f)
	}
	for i, item := range v.GetListValue().GetValues() {
		var next []*validator.Schema
		for _, s := range schemas {
			if i < len(s.PrefixItems) {
				next = applicable(next, s.PrefixItems[i])
			} else {
				earlierDraft, _ := s.Items.(*validator.Schema)
				next = applicable(next, s.Items2020, earlierDraft)
			}
		}
		mapSecrets(next, item, path+"/"+strconv.Itoa(i), secret, f)
	}
}

func property(s *validator.Schema, name string) (found []*validator.Schema) {
	if p := s.Properties[name]; p != nil {
		found = append(found, p)
	}
	for pattern, p := range s.PatternProperties {
		if pattern.MatchString(name) {
			found = append(found, p)
		}
	}
	if p, ok := s.AdditionalProperties.(*validator.Schema); ok && found == nil {
		found = append(found, p)
	}
	return found
}

// applicable adds schemas to a set, with all subschemas that may apply to the same value.
func applicable(set []*validator.Schema, schemas ...*validator.Schema) []*validator.Schema {
	for _, s := range schemas {
		if s != nil && !slices.Contains(set, s) {
			set = applicable(append(set, s), s.Ref, s.Then, s.Else)
			set = applicable(set, slices.Concat(s.AllOf, s.AnyOf, s.OneOf)...)
		}
	}
	return set
}
