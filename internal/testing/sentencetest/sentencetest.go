// Package sentencetest helps tests show that a decision does not depend on a sentence.
package sentencetest

import (
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// phrases are the host's own, which a program could take for a cause.
var phrases = []string{
	"stale: the exporter last wrote 3 h ago",
	"stale: measured 9s ago, valid for 6s",
	"stale: measured in another step",
	"not measured yet",
	"running on host a, for at most 5m0s; the last attempt: timeout",
	"applies only before the first step",
	"no requests were compared with v1",
	"nothing was compared: every page is excluded",
	"waiting: its rollout has not started yet",
	"endpoint e is not healthy yet: health check failed",
	"1 not healthy yet: status 503; last crash: exit status 1",
	"it crashed at startup: exit status 1",
	"after the promotion, q: 2 is above 1",
	"crashes of v2 during the rollout: 3 (limit 2)",
	"progress deadline of 10m0s exceeded: 1 not healthy yet: health check failed",
	"deferred because v1 fails every request: rolled back by an operator",
	"rollback of v2 is deferred until v1 can serve",
	"a later dona ship requested v3",
	"v2 is failing requests",
	"GET /a keeps failing on v1; to go back, run: dona rollout rollback web --to v0",
	"GET /b has changed: a field is missing",
	"a test is running: after a suspected route fails on v1, that user's next attempt goes to v0",
	"the rehearsal is no evidence, because it failed",
	"the pages behind the login were not rehearsed",
	"the accept list has obsolete entries",
	"browsers load pages through a proxy that sets no sticky cookie",
}

// Seeds is how many consecutive seeds it takes for a text to begin with each phrase.
var Seeds = uint64(len(phrases))

// Text returns a few of the host's phrases.
func Text(seed uint64) string {
	random := rand.New(rand.NewPCG(seed, 0))
	parts := []string{phrases[seed%Seeds]}
	for range random.IntN(3) {
		parts = append(parts, phrases[random.IntN(len(phrases))])
	}
	return strings.Join(parts, "; ")
}

var sentenceFields = []protoreflect.Name{"reason", "detail", "details", "alarm", "warning", "warnings", "text"}

// Scrambled returns a copy of a message in which each sentence is replaced by a Text. Sentences that
// were equal stay equal, and others stay different.
func Scrambled[M proto.Message](m M, seed uint64) M {
	replace := func(value protoreflect.Value) protoreflect.Value {
		hash := fnv.New32a()
		_, _ = hash.Write([]byte(value.String()))
		mark := strings.Map(func(digit rune) rune { return digit - '0' + 'a' }, protoreflect.ValueOfUint32(hash.Sum32()).String())
		return protoreflect.ValueOfString(Text(seed+uint64(hash.Sum32())) + "; " + mark)
	}
	return edited(m, func(m protoreflect.Message, field protoreflect.FieldDescriptor, value protoreflect.Value) {
		switch {
		case field.Kind() != protoreflect.StringKind, !slices.Contains(sentenceFields, field.Name()):
		case field.IsList():
			for i := range value.List().Len() {
				value.List().Set(i, replace(value.List().Get(i)))
			}
		default:
			m.Set(field, replace(value))
		}
	})
}

type edit func(protoreflect.Message, protoreflect.FieldDescriptor, protoreflect.Value)

func edited[M proto.Message](m M, apply edit) M {
	m = proto.CloneOf(m)
	walk(m.ProtoReflect(), apply)
	return m
}

func walk(m protoreflect.Message, apply edit) {
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Message() == nil, field.IsMap():
		case field.IsList():
			for i := range value.List().Len() {
				walk(value.List().Get(i).Message(), apply)
			}
		default:
			walk(value.Message(), apply)
		}
		apply(m, field, value)
		return true
	})
}
