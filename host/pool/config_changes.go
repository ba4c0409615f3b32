package pool

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/text"
)

const maxChangesBytes = 2 << 10

// publicationDetail is the detail of a pool.config entry. before is nil for the first one.
func publicationDetail(revision uint64, before *published, document string) map[string]string {
	detail := map[string]string{"revision": strconv.FormatUint(revision, 10)}
	var old, next any
	if before == nil || yaml.Unmarshal([]byte(before.document), &old) != nil || yaml.Unmarshal([]byte(document), &next) != nil {
		return detail
	}
	detail["changed"] = text.Clip(audit.Value(changedSettings("", old, next)), maxChangesBytes)
	return detail
}

// changedSettings lists the paths at which two documents differ. It quotes only numbers and
// switches, because text may have a credential, and viewers read the audit log.
func changedSettings(path string, old, next any) (changes []string) {
	oldParts, nextParts := partsOf(old), partsOf(next)
	switch {
	case reflect.DeepEqual(old, next):
		return nil
	case old == nil:
		return []string{path + " (added)"}
	case next == nil:
		return []string{path + " (removed)"}
	case isFigure(old) && isFigure(next):
		return []string{fmt.Sprintf("%s from %v to %v", path, old, next)}
	case oldParts == nil || nextParts == nil:
		return []string{path}
	}
	names := slices.Concat(slices.Collect(maps.Keys(oldParts)), slices.Collect(maps.Keys(nextParts)))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		inner := name
		if path != "" {
			inner = path + "." + name
		}
		changes = append(changes, changedSettings(inner, oldParts[name], nextParts[name])...)
	}
	if changes == nil {
		return []string{path + " (reordered)"}
	}
	return changes
}

func isFigure(value any) bool {
	switch value.(type) {
	case int, float64, bool:
		return true
	}
	return false
}

// partsOf returns the members of a mapping, or the items of a list by their names, or else nil.
func partsOf(value any) map[string]any {
	items, isList := value.([]any)
	if !isList {
		members, _ := value.(map[string]any)
		return members
	}
	named := map[string]any{}
	for _, item := range items {
		members, _ := item.(map[string]any)
		name, _ := members["name"].(string)
		if name == "" {
			return nil
		}
		named[name] = item
	}
	return named
}
