package poolconfig

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// renderedKeys returns the paths of all keys that Render can write.
func renderedKeys(t reflect.Type, path string) (paths []string) {
	list := ""
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		if t.Kind() == reflect.Slice {
			list = "[]"
		}
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return []string{path}
	}
	for field := range t.Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		paths = append(paths, renderedKeys(field.Type, strings.TrimPrefix(path+list+"."+key, "."))...)
	}
	return paths
}

func TestRenderKnowsEveryKey(t *testing.T) {
	rendered := slices.Sorted(slices.Values(renderedKeys(reflect.TypeFor[document](), "")))
	accepted := slices.Sorted(slices.Values(acceptedKeys()))
	if !slices.Equal(rendered, accepted) {
		t.Errorf("Render writes\n%q\nand Parse accepts\n%q", rendered, accepted)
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
