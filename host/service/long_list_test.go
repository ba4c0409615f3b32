package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func listedID(i int) string { return fmt.Sprintf("%08x-aaaa-4bbb-8ccc-%012x", i, i) }

// listFlag routes n units, which are UUIDs, to v1.
func listFlag(key string, n int) (*donav1.FlagRule, *donav1.Condition) {
	c := &donav1.Condition{Subject: &donav1.Condition_Attribute{Attribute: "@unit"}, Operator: donav1.Condition_OPERATOR_IN}
	for i := range n {
		c.Values = append(c.Values, listedID(i))
	}
	return &donav1.FlagRule{Service: "web", Flag: key, Targeting: []*donav1.TargetingRule{{Conditions: []*donav1.Condition{c}, Variant: "v1"}}}, c
}

func TestLongListLimits(t *testing.T) {
	w := newWorld(t)
	tooMany, _ := listFlag("a", 100_001)
	prefixes, c := listFlag("a", 1_001)
	c.Operator = donav1.Condition_OPERATOR_STARTS_WITH
	basic := &donav1.FlagRule{Service: "web", Flag: "a", Targeting: []*donav1.TargetingRule{{Attribute: "user", Values: c.Values, Variant: "v1"}}}
	for f, want := range map[*donav1.FlagRule]string{tooMany: "the limit is 100000", prefixes: "the limit is 1000", basic: "the limit is 1000"} {
		if err := w.setFlag(f); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	longest, _ := listFlag("a", 100_000)
	must(t, w.setFlag(longest))
	second, _ := listFlag("b", 10_000) // fits in the snapshot, but leaves no capacity for endpoints
	if err := w.setFlag(second); !refusal.Is(err, refusal.Exhausted) || !strings.Contains(err.Error(), "free for endpoints") {
		t.Errorf("a second list: %v", err)
	}
}

// flagReads records whether a transaction reads the flag "list".
type flagReads struct {
	store.ReadTx
	read bool
}

func (r *flagReads) GetMany(keys ...string) ([]store.Record, error) {
	r.read = r.read || slices.Contains(keys, "svc/web/flag/list")
	return r.ReadTx.GetMany(keys...)
}

func TestEndpointChangeDoesNotRereadLongList(t *testing.T) {
	w := newWorld(t)
	var current *service.Snapshot
	rebuild := func() (readFlag bool) {
		w.view(func(tx store.ReadTx) (err error) {
			reads := &flagReads{ReadTx: tx}
			current, err = w.plane.Build(reads, "web", current)
			readFlag = reads.read
			return err
		})
		if !proto.Equal(current.Config, w.build(nil).Config) {
			t.Fatal("the incremental snapshot differs from a full one")
		}
		return readFlag
	}
	for _, n := range []int{10_000, 10_001, 5, 10_000} {
		f, _ := listFlag("list", n)
		must(t, w.setFlag(f))
		rebuild()
		w.register(beat("e", "v1", "eu"))
		arrival := rebuild()
		w.end("e")
		if removal := rebuild(); n > 5 && (arrival || removal) {
			t.Errorf("%d IDs: the flag was read for an arrival (%t) or a removal (%t)", n, arrival, removal)
		}
	}
}

func TestLongListIsCompiledOnce(t *testing.T) {
	f, c := listFlag("list", 5_000)
	snapshot := &donav1.ConfigSnapshot{Flags: []*donav1.FlagRule{f}, Endpoints: []*donav1.Endpoint{{Id: "e", Variant: "v1", LbWeight: 1}}}
	var program *decide.Program
	compile := func() {
		var err error
		program, err = decide.Compile(snapshot, nil)
		must(t, err)
	}
	expect := func(unit string, want bool) {
		t.Helper()
		compile()
		if res, err := program.EvaluateFlag("list", &decide.Request{Unit: unit}); err != nil || (res.Variant == "v1") != want {
			t.Errorf("%s: variant %q, %v; want a match: %t", unit, res.Variant, err, want)
		}
	}
	expect(listedID(7), true)
	expect(strings.ToUpper(listedID(7)), false)
	// A condition that was modified in place must not get its earlier table.
	c.Values[7] = "Zürich-1k"
	expect(listedID(7), false)
	c.IgnoreCase = true
	expect(strings.ToUpper(listedID(8)), true)
	expect("zÜRICH-1\u212a", true)
	expect("Zurich-1k", false)
	if n := testing.AllocsPerRun(3, compile); n > 1_000 {
		t.Errorf("compiling the same flag again makes %v allocations", n)
	}
	c.Operator = donav1.Condition_OPERATOR_NOT_IN
	expect(listedID(8), false)
}

// BenchmarkLongList measures what an endpoint change costs the host and a client.
func BenchmarkLongList(b *testing.B) {
	w := newWorld(b)
	f, _ := listFlag("list", 100_000)
	must(b, w.setFlag(f))
	current := w.build(nil)
	compile := func(b *testing.B, config *donav1.ConfigSnapshot) *decide.Program {
		p, err := decide.Compile(config, nil)
		must(b, err)
		return p
	}
	b.Run("endpoint change", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			w.register(beat("e", fmt.Sprint("v", i%2), "eu"))
			current = w.build(current)
			compile(b, current.Config)
		}
	})
	b.Run("first snapshot", func(b *testing.B) {
		for b.Loop() {
			compile(b, w.build(nil).Config)
		}
	})
	b.Run("evaluate", func(b *testing.B) {
		p, req := compile(b, current.Config), decide.Request{Unit: listedID(99_999)}
		b.ReportAllocs()
		for b.Loop() {
			_, err := p.EvaluateFlag("list", &req)
			must(b, err)
		}
	})
}
