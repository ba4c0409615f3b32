package apply

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

// A codec binds a part of the file format to a variable. Reading, writing, the JSON Schema
// and the reference page come from this one definition, so they cannot drift apart.
type codec struct {
	read   func(strict.Value)
	write  func() *yaml.Node
	schema func() schema
	shape  func() valueShape
	empty  bool // the variable had its zero value when it was bound, so it is not written
	flags  presence
}

type schema = map[string]any

type presence uint8

const (
	required presence = 1 << iota
	notNull           // "key:" without a value is an error, since omitting it removes a safeguard
)

func (c codec) with(p presence) codec {
	c.flags |= p
	return c
}

// then runs next after a value was read without problems.
func (c codec) then(next func(strict.Value)) codec {
	read := c.read
	c.read = func(v strict.Value) {
		if v.Valid(read) {
			next(v)
		}
	}
	return c
}

// orScalar also accepts a single value in place of a mapping, and writes it if it suffices.
func (c codec) orScalar(short codec, suffices bool) codec {
	long := c
	c.read = func(v strict.Value) {
		if v.IsMapping() {
			long.read(v)
		} else {
			short.read(v)
		}
	}
	c.schema = func() schema { return schema{"anyOf": []schema{short.schema(), long.schema()}} }
	c.shape = func() valueShape { return short.shape().or(long.shape()) }
	if suffices {
		c.write = short.write
	}
	return c
}

type field struct {
	key string
	codec
	description string
}

func object(fields []field) codec {
	keys := func(p presence) (names []string) {
		for _, f := range fields {
			if f.flags&p != 0 {
				names = append(names, f.key)
			}
		}
		return names
	}
	return codec{
		empty: !slices.ContainsFunc(fields, func(f field) bool { return !f.empty }),
		read: func(v strict.Value) {
			readers := strict.Fields{}
			for _, f := range fields {
				readers[f.key] = f.read
			}
			v.NotEmpty(keys(notNull)...)
			v.Fields(readers, keys(required)...)
		},
		write: func() *yaml.Node {
			n := &yaml.Node{Kind: yaml.MappingNode}
			for _, f := range fields {
				if !f.empty || f.flags&required != 0 {
					n.Content = append(n.Content, stringNode(f.key), f.write())
				}
			}
			return n
		},
		schema: func() schema {
			properties := map[string]schema{}
			for _, f := range fields {
				properties[f.key] = f.schema()
				properties[f.key]["description"] = f.description
			}
			s := schema{"type": "object", "properties": properties, "additionalProperties": false}
			if names := keys(required); names != nil {
				s["required"] = names
			}
			return s
		},
		shape: func() valueShape { return valueShape{kind: "mapping", fields: fields} },
	}
}

// optional binds a pointer, which stays nil if the value is absent or invalid.
func optional[T any](p **T, bind func(*T) codec) codec {
	return codec{
		empty: *p == nil,
		read: func(v strict.Value) {
			if value := new(T); v.Valid(bind(value).read) {
				*p = value
			}
		},
		write:  func() *yaml.Node { return bind(*p).write() },
		schema: func() schema { return bind(new(T)).schema() },
		shape:  func() valueShape { return bind(new(T)).shape() },
	}
}

func list[T any](p *[]T, most int, bind func(*T) codec) codec {
	return codec{
		empty: len(*p) == 0,
		read: func(v strict.Value) {
			*p = nil
			v.Items(most, func(_ int, v strict.Value) {
				var item T
				bind(&item).read(v)
				*p = append(*p, item)
			})
		},
		write: func() *yaml.Node {
			n := &yaml.Node{Kind: yaml.SequenceNode}
			for i := range *p {
				n.Content = append(n.Content, bind(&(*p)[i]).write())
			}
			return n
		},
		schema: func() schema { return schema{"type": "array", "maxItems": most, "items": bind(new(T)).schema()} },
		shape:  func() valueShape { return bind(new(T)).shape().inList(most) },
	}
}

// messages binds a list of pointers. An invalid item is nil.
func messages[T any](p *[]*T, most int, bind func(*T) codec) codec {
	return list(p, most, func(item **T) codec { return optional(item, bind) })
}

// named binds a mapping whose keys are names. An invalid entry is nil.
func named[T any](m map[string]*T, most int, bind func(*T) codec) codec {
	return codec{
		empty: len(m) == 0,
		read: func(v strict.Value) {
			v.Entries(most, func(name string, entry strict.Value) {
				var item *T
				optional(&item, bind).read(entry)
				if err := limits.Name(name); err != nil {
					key, _ := child(v.Node(), name)
					entry.At(key, "").Refuse("the name %v", err)
					return
				}
				m[name] = item
			})
		},
		write: func() *yaml.Node {
			n := &yaml.Node{Kind: yaml.MappingNode}
			for _, name := range slices.Sorted(maps.Keys(m)) {
				n.Content = append(n.Content, stringNode(name), bind(m[name]).write())
			}
			return n
		},
		schema: func() schema {
			return schema{"type": "object", "maxProperties": most, "propertyNames": schema{"pattern": namePattern}, "additionalProperties": bind(new(T)).schema()}
		},
		shape: func() valueShape { return bind(new(T)).shape().byName(most) },
	}
}

const namePattern = `^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`

// text binds a string. An unquoted number keeps its spelling, so 1.10 is not 1.1.
func text(p *string, check func(string) error) codec {
	return codec{
		empty:  *p == "",
		read:   func(v strict.Value) { v.String(p, check) },
		write:  func() *yaml.Node { return stringNode(*p) },
		schema: func() schema { return schema{"type": []string{"string", "number"}} },
		shape:  scalar("string"),
	}
}

// set binds a list of distinct strings. It is written sorted, as order has no meaning.
func set(p *[]string, most int, check func(string) error) codec {
	item := func(s *string) codec {
		return text(s, check).then(func(v strict.Value) {
			if slices.Contains(*p, *s) {
				v.Refuse("%s is listed twice", limits.Quote(*s))
			}
		})
	}
	c := list(p, most, item)
	c.write = func() *yaml.Node {
		sorted := slices.Sorted(slices.Values(*p))
		n := list(&sorted, most, item).write()
		if len(sorted) <= 8 {
			n.Style = yaml.FlowStyle
		}
		return n
	}
	return c
}

// enum binds the index of a word.
func enum[T ~int32](p *T, words ...string) codec {
	return codec{
		empty:  *p == 0,
		read:   func(v strict.Value) { *p = T(v.Enum(words...)) },
		write:  func() *yaml.Node { return stringNode(words[*p]) },
		schema: func() schema { return schema{"enum": words} },
		shape:  oneOf(words),
	}
}

func boolean(p *bool) codec {
	return codec{
		empty:  !*p,
		read:   func(v strict.Value) { v.Bool(p) },
		write:  func() *yaml.Node { return plainNode(strconv.FormatBool(*p)) },
		schema: func() schema { return schema{"type": "boolean"} },
		shape:  scalar("boolean"),
	}
}

func count(p *uint32) codec {
	return codec{
		empty:  *p == 0,
		read:   func(v strict.Value) { v.Uint(p, 0, math.MaxInt32) },
		write:  func() *yaml.Node { return plainNode(strconv.Itoa(int(*p))) },
		schema: func() schema { return schema{"type": "integer", "minimum": 0} },
		shape:  scalar("integer"),
	}
}

func number(p *float64) codec {
	var s string
	return codec{
		empty: *p == 0,
		read: text(&s, nil).then(func(v strict.Value) {
			n, err := strconv.ParseFloat(s, 64)
			if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
				v.Refuse("must be a finite number, got %s", limits.Quote(s))
				return
			}
			*p = n
		}).read,
		write:  func() *yaml.Node { return jsonNode(*p) },
		schema: func() schema { return schema{"type": "number"} },
		shape:  scalar("number"),
	}
}

// percentage binds basis points.
func percentage(p *uint32) codec {
	return codec{
		empty: *p == 0,
		read: func(v strict.Value) {
			var percent float64
			v.Percent(&percent, 0, 100)
			points := math.Round(percent * 100)
			if *p = uint32(points); math.Abs(percent*100-points) > 1e-9*points {
				v.Refuse("must have at most two decimals, got %g", percent)
			}
		},
		write: func() *yaml.Node { return plainNode(formatShare(*p)) },
		schema: func() schema {
			return schema{"type": []string{"number", "string"}, "minimum": 0, "maximum": 100, "pattern": `^(100(\.0+)?|\d{1,2}(\.\d+)?) ?%?$`}
		},
		shape: scalar("percentage"),
	}
}

func formatShare(points uint32) string {
	return strconv.FormatFloat(float64(points)/100, 'f', -1, 64) + "%"
}

// duration binds a positive number of units.
func duration(p *uint32, unit, most time.Duration) codec {
	return codec{
		empty: *p == 0,
		read: func(v strict.Value) {
			d := unit
			v.Duration(&d, unit, most)
			if *p = uint32(d / unit); d%unit != 0 {
				v.Refuse("must be a multiple of %s, got %s", unit, d)
			}
		},
		write:  func() *yaml.Node { return plainNode(strict.Short(time.Duration(*p) * unit)) },
		schema: func() schema { return schema{"type": "string", "pattern": `^([0-9.]+ ?[A-Za-z]+ ?)+$`} },
		shape:  durations(unit, most),
	}
}
