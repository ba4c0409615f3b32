package apply

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

// A Key is one key of a service file, as the reference page shows it. The texts are Markdown.
type Key struct {
	Parent string // such as rollout.analysis[] or flags.NAME; empty at the top level
	Name   string

	Type        string
	Limits      string
	Default     string
	Description string
}

// Keys returns every key of a service file, in the order of an export. A key's default is the
// last sentence of its description in the JSON Schema, if that starts with "Default: ".
func Keys() []Key { return keysOf("", allFields()) }

func keysOf(parent string, fields []field) (keys []Key) {
	for _, f := range fields {
		s := f.shape()
		description, stated, _ := strings.Cut(f.description, " Default: ")
		implied := "none"
		switch {
		case f.flags&required != 0:
			implied = "required"
		case s.kind == "boolean":
			implied = "`false`"
		}
		keys = append(keys, Key{
			Parent:      parent,
			Name:        f.key,
			Type:        s.kind,
			Limits:      s.limits,
			Default:     cmp.Or(strings.TrimSuffix(stated, "."), implied),
			Description: description,
		})
		path := strings.TrimPrefix(parent+"."+f.key, ".")
		keys = append(keys, keysOf(path+s.item, s.fields)...)
	}
	return keys
}

// A valueShape describes the values that a codec accepts. It has no effect on validation.
type valueShape struct {
	kind   string
	limits string
	fields []field // of a mapping, or of each item
	item   string  // what the path of an item adds to that of its collection
}

func scalar(kind string) func() valueShape {
	return func() valueShape { return valueShape{kind: kind} }
}

func oneOf(words []string) func() valueShape {
	return func() valueShape {
		last := len(words) - 1
		return valueShape{kind: "`" + strings.Join(words[:last], "`, `") + "` or `" + words[last] + "`"}
	}
}

func durations(least, most time.Duration) func() valueShape {
	return func() valueShape {
		return valueShape{kind: "duration", limits: strict.Short(least) + " to " + strict.Short(most)}
	}
}

func (s valueShape) or(mapping valueShape) valueShape {
	mapping.kind = s.kind + " or " + mapping.kind
	return mapping
}

func (s valueShape) inList(most int) valueShape {
	return valueShape{kind: "list of " + s.plural(), limits: "up to " + withCommas(most), fields: s.fields, item: "[]"}
}

func (s valueShape) byName(most int) valueShape {
	return valueShape{kind: s.plural() + " by name", limits: "up to " + withCommas(most), fields: s.fields, item: ".NAME"}
}

func (s valueShape) plural() string { return strings.ReplaceAll(s.kind, " or ", "s or ") + "s" }

func withCommas(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", withCommas(n/1000), n%1000)
}

// within documents limits that are enforced outside the codec.
func (c codec) within(text string) codec {
	unlimited := c.shape
	c.shape = func() valueShape {
		s := unlimited()
		s.limits = text
		return s
	}
	return c
}

// upTo documents the largest value of an integer.
func (c codec) upTo(most int) codec { return c.within("0 to " + withCommas(most)) }

// ranging documents the bounds of a rollout setting that is a number.
func (c codec) ranging(s limits.RolloutSetting) codec {
	if s.Key == "max_latency_ratio" { // its lower bound is exclusive
		return c.within(fmt.Sprintf("above %g, up to %s", s.Min, withCommas(int(s.Max))))
	}
	return c.within(fmt.Sprintf("%g to %g", s.Min, s.Max))
}
