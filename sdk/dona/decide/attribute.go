package decide

// Attribute is a named request value for targeting rules. Create it with [String], [Int],
// [Float] or [Bool]. The zero value matches nothing.
type Attribute struct {
	name   string
	kind   attributeKind
	text   string
	number int64
	real   float64
}

type attributeKind uint8

const (
	attributeNone attributeKind = iota
	attributeString
	attributeInt
	attributeFloat
	attributeBool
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

func find(attributes []Attribute, name string) *Attribute {
	for i := range attributes {
		if a := &attributes[i]; a.name == name && a.kind != attributeNone {
			return a
		}
	}
	return nil
}
