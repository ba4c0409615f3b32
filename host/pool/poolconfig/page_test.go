package poolconfig

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/testing/doctable"
)

// keys are the paths of all keys that Render can write, which are all that Parse
// knows: see TestRenderKnowsEveryKey.
func keys(t reflect.Type, path string, all map[string]bool) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		all[path] = true
		return
	}
	for i := range t.NumField() {
		word, _, _ := strings.Cut(t.Field(i).Tag.Get("yaml"), ",")
		keys(t.Field(i).Type, strings.TrimPrefix(path+"."+word, "."), all)
	}
}

// TestRenderKnowsEveryKey: a mapping that Parse refuses names the keys that it
// knows, which are those that Render writes.
func TestRenderKnowsEveryKey(t *testing.T) {
	want := map[string]bool{}
	keys(reflect.TypeFor[document](), "", want)
	got := map[string]bool{}
	list := map[string]bool{"upstreams": true, "routings": true, "routings.upstreams": true, "routings.check.targets": true}
	unknown := regexp.MustCompile(`no such key: is not a setting \(allowed: ([^)]*)\)`)
	var ask func(before, after, path string)
	ask = func(before, after, path string) {
		_, err := Parse("f", before+"{no such key: 1}"+after)
		if err == nil {
			t.Fatalf("%s takes any key", path)
		}
		var words []string
		for _, m := range unknown.FindAllStringSubmatch(err.Error(), -1) {
			words = strings.Split(m[1], ", ")
		}
		if words == nil {
			got[path] = true // no mapping, or one of the operator's own words
		}
		for _, word := range words {
			at := strings.TrimPrefix(path+"."+word, ".")
			if list[at] {
				ask(before+"{"+word+": [", "]}"+after, at)
			} else {
				ask(before+"{"+word+": ", "}"+after, at)
			}
		}
	}
	ask("", "", "")
	for key := range want {
		if !got[key] {
			t.Errorf("Render writes %s, which Parse does not know", key)
		}
	}
	for key := range got {
		if !want[key] {
			t.Errorf("Parse knows %s, which Render does not write", key)
		}
	}
}

func TestTheReferenceHasEveryKey(t *testing.T) {
	all := map[string]bool{}
	keys(reflect.TypeFor[document](), "", all)
	var tables string
	for key := range all {
		section, rest, _ := strings.Cut(key, ".")
		table := doctable.Section(t, doctable.Configuration, "### `"+section+"`")
		tables += table
		last := rest[strings.LastIndexByte(rest, '.')+1:]
		row := strings.NewReplacer("upstreams.", "upstreams[].", "targets.", "targets[].").Replace(rest)
		if !strings.Contains(table, "`"+row+"`") && !strings.Contains(table, ", `"+last+"` |") {
			t.Errorf("%s has no row for %s", doctable.Configuration, key)
		}
	}
	for _, d := range []time.Duration{DefaultTTL, DefaultSourceEvery, DefaultWait, DefaultTargetEvery, DefaultSafetyMargin, DefaultSnapshotValidity, DefaultSessionTTL, DefaultMaxStaleAge} {
		if !strings.Contains(tables, "| `"+strict.Short(d)+"` |") {
			t.Errorf("%s has no default of %s", doctable.Configuration, strict.Short(d))
		}
	}
}

func TestTheManualsExamplesAreValid(t *testing.T) {
	page, err := os.ReadFile("../../../docs/pools/production.md")
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(examples) == 0 {
		t.Error("docs/pools/production.md has no example")
	}
	for _, e := range examples {
		if c, err := Parse("production.md", e[1]); err != nil || len(c.Warnings()) > 0 {
			t.Errorf("the example has problems: %v %v", err, c.Warnings())
		}
	}
}
