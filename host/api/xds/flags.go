package xds

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	regionsHeader = "dona-regions"
	unitHeader    = "dona-unit"

	// maxMatchers limits the header conditions of a service. Clients scan them on every call.
	maxMatchers = 1000
)

var (
	metadataKey   = regexp.MustCompile(`^[a-z0-9._-]+$`)
	reservedKey   = regexp.MustCompile(`^grpc-|-bin$|^(content-type|user-agent|te|host|connection|accept-encoding|` + regionsHeader + `)$`)
	metadataValue = regexp.MustCompile(`^[ -~]+$`)
)

// header is a condition on one metadata value.
type header struct {
	name     string
	operator donav1.Condition_Operator
	value    string
	invert   bool
}

// headerName returns the metadata key that carries an attribute, or "" if none can.
func headerName(attribute string) string {
	if name := strings.ToLower(attribute); metadataKey.MatchString(name) && !reservedKey.MatchString(name) {
		return name
	}
	return ""
}

// flagTranslator holds the state that the flags of one snapshot share.
type flagTranslator struct {
	*config
	attributes map[string]string // by metadata key
	matchers   int
}

// addFlags omits a flag entirely if any rule cannot be expressed. Omitting only that
// rule would let later rules match the requests that it was meant to catch.
func (c *config) addFlags(flags []*donav1.FlagRule) {
	t := flagTranslator{config: c, attributes: map[string]string{}}
	for _, f := range flags {
		if f.Disabled || f.Type != donav1.FlagType_FLAG_TYPE_UNSPECIFIED {
			continue
		}
		before := t.matchers
		routes, err := t.flag(f)
		if err != nil {
			t.matchers = before
			c.warn("ignore flag %s: %v", f.Flag, err)
		}
		c.routes = append(c.routes, routes...)
	}
}

func (t *flagTranslator) flag(f *donav1.FlagRule) (routes []route, err error) {
	if err := onlyFields(f, "flag", "service", "targeting", "rollout_percent", "rollout_fraction", "rollout_variant", "version", "hash_version", "extended"); err != nil {
		return nil, err
	}
	if f.HashVersion > 2 {
		return nil, errNewerHost
	}
	for i, rule := range f.Targeting {
		alternatives, err := t.rule(rule)
		if err != nil {
			return nil, fmt.Errorf("rule %d: %w", i+1, err)
		}
		// The SDK sends this rule's requests to the next flag. Routes cannot skip ahead.
		if t.eligible[rule.Variant] == nil {
			if slices.ContainsFunc(f.Targeting[i:], func(r *donav1.TargetingRule) bool { return t.eligible[r.Variant] != nil }) || t.eligible[f.RolloutVariant] != nil {
				t.warn("ignore flag %s from rule %d on: variant %s has no eligible endpoint", f.Flag, i+1, rule.Variant)
			}
			return routes, nil
		}
		for _, headers := range alternatives {
			routes = append(routes, route{headers: headers, split: only(rule.Variant)})
			if t.matchers += len(headers); t.matchers > maxMatchers {
				return nil, errTooManyMatchers
			}
		}
	}
	switch {
	case f.RolloutPercent == 100 && t.eligible[f.RolloutVariant] != nil:
		routes = append(routes, route{split: only(f.RolloutVariant)})
	case f.RolloutPercent < 100 && f.RolloutPercent+f.RolloutFraction > 0:
		t.warn("ignore the percentage of flag %s: their calls have no unit", f.Flag)
	}
	return routes, nil
}

var (
	errNewerHost       = errors.New("it was written by a newer host")
	errTooManyMatchers = fmt.Errorf("the service's flags need more than %d header conditions", maxMatchers)
)

// rule returns alternative lists of headers. The rule matches if all of any list do.
func (t *flagTranslator) rule(r *donav1.TargetingRule) ([][]header, error) {
	if err := onlyFields(r, "attribute", "operator", "values", "variant", "conditions"); err != nil {
		return nil, err
	}
	conditions := r.Conditions
	if len(conditions) == 0 {
		conditions = []*donav1.Condition{{Subject: &donav1.Condition_Attribute{Attribute: r.Attribute}, Operator: donav1.Condition_Operator(r.Operator), Values: r.Values}}
	}
	alternatives := [][]header{nil}
	for _, c := range conditions {
		choices, err := t.condition(c)
		if err != nil {
			return nil, err
		}
		if len(alternatives)*len(choices) > maxMatchers {
			return nil, errTooManyMatchers
		}
		var combined [][]header
		for _, before := range alternatives {
			for _, choice := range choices {
				combined = append(combined, slices.Concat(before, choice))
			}
		}
		alternatives = combined
	}
	return alternatives, nil
}

func (t *flagTranslator) condition(c *donav1.Condition) (alternatives [][]header, err error) {
	if err := onlyFields(c, "attribute", "operator", "values", "negate"); err != nil {
		return nil, err
	}
	attribute, operator, invert := c.GetAttribute(), c.Operator, c.Negate
	name := headerName(attribute)
	if name == "" {
		return nil, fmt.Errorf("attribute %s cannot be a gRPC metadata key", limits.Quote(attribute))
	}
	if other, used := t.attributes[name]; used && other != attribute {
		return nil, fmt.Errorf("attributes %s and %s have the same metadata key", other, attribute)
	}
	t.attributes[name] = attribute
	exists := func(invert bool) []header { return []header{{name, donav1.Condition_OPERATOR_EXISTS, "", invert}} }
	switch operator {
	case donav1.Condition_OPERATOR_EXISTS:
		return [][]header{exists(invert)}, nil
	case donav1.Condition_OPERATOR_NOT_IN:
		invert = !invert
	case donav1.Condition_OPERATOR_UNSPECIFIED, donav1.Condition_OPERATOR_IN, donav1.Condition_OPERATOR_STARTS_WITH,
		donav1.Condition_OPERATOR_ENDS_WITH, donav1.Condition_OPERATOR_CONTAINS:
	default: // including MATCHES: grpc-js leaks memory for every regex route until it crashes
		return nil, fmt.Errorf("operator %s is not supported", strings.TrimPrefix(operator.String(), "OPERATOR_"))
	}
	for _, value := range c.Values {
		if !metadataValue.MatchString(value) {
			return nil, errors.New("values must be non-empty printable ASCII")
		}
		alternatives = append(alternatives, []header{{name, operator, value, invert}})
	}
	if invert { // without the first condition, grpc-js would match a missing header
		alternatives = [][]header{append(exists(false), slices.Concat(alternatives...)...)}
	}
	if c.Negate {
		alternatives = append(alternatives, exists(true))
	}
	return alternatives, nil
}

// featureNames describes fields in the terms of the rule syntax.
var featureNames = map[protoreflect.Name]string{
	"ignore_case": "case-insensitive matching (/i)", "segment": "segment(...)", "flag": "flag(...)",
	"basis_points": "a percentage", "split": "a split", "bucketing": "by, salt or hash",
}

// onlyFields rejects any other field, so that a new kind of rule is never translated as
// a broader one.
func onlyFields(m proto.Message, supported ...protoreflect.Name) error {
	message := m.ProtoReflect()
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); message.Has(f) && !slices.Contains(supported, f.Name()) {
			return fmt.Errorf("xDS cannot express %s", cmp.Or(featureNames[f.Name()], string(f.Name())))
		}
	}
	if len(message.GetUnknown()) > 0 {
		return errNewerHost
	}
	return nil
}
