package decide

import (
	"reflect"
	"slices"

	"github.com/dodona-project/dodona/internal/routing/match"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Attribute is a named request value for targeting rules. Create it with [String], [Int],
// [Float], [Bool] or [Any]. The zero value matches nothing.
type Attribute struct {
	name   string
	kind   attributeKind
	text   string
	number int64
	real   float64
	items  *reflect.Value // of a list or an object; a pointer keeps Attribute comparable
}

type attributeKind uint8

const (
	attributeNone attributeKind = iota
	attributeString
	attributeInt
	attributeFloat
	attributeBool
	attributeBigInt // text has the digits
	attributeList
	attributeObject
	attributeUnusable
)

// String returns a string attribute. IN and NOT_IN compare it byte for byte.
func String(name, value string) Attribute {
	return Attribute{name: name, kind: attributeString, text: value}
}

// Int returns an integer attribute.
func Int(name string, value int64) Attribute {
	return Attribute{name: name, kind: attributeInt, number: value}
}

// Float returns a floating-point attribute.
func Float(name string, value float64) Attribute {
	return Attribute{name: name, kind: attributeFloat, real: value}
}

// Bool returns a boolean attribute.
func Bool(name string, value bool) Attribute {
	a := Attribute{name: name, kind: attributeBool}
	if value {
		a.number = 1
	}
	return a
}

// Name returns the attribute's name.
func (a Attribute) Name() string { return a.name }

func (a *Attribute) structured() bool { return a.kind >= attributeList }

// find returns the attribute with a name, which may lead into an object, or nil.
func find(attributes []Attribute, name string) *Attribute {
	structured := false
	for i := range attributes {
		a := &attributes[i]
		if a.name == name && a.kind != attributeNone {
			return a
		}
		structured = structured || a.structured()
	}
	if !structured {
		return nil
	}
	return findNested(name, func(key string) Attribute {
		if i := slices.IndexFunc(attributes, func(a Attribute) bool { return a.name == key && a.kind != attributeNone }); i >= 0 {
			return attributes[i]
		}
		return Attribute{}
	})
}

func (a *Attribute) test(m *match.Matcher) match.Verdict {
	switch a.kind {
	case attributeString:
		return m.Text(a.text)
	case attributeInt:
		return m.Int(a.number)
	case attributeFloat:
		return m.Float(a.real)
	case attributeBool:
		return m.Bool(a.number != 0)
	case attributeBigInt:
		return m.BigInt(a.text)
	case attributeList:
		return testList(*a.items, m)
	}
	if a.kind == attributeObject && m.Operator() == donav1.Condition_OPERATOR_EXISTS {
		return match.Matched
	}
	return match.WrongType
}
