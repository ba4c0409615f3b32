package residencyreport

import (
	_ "embed"
	"encoding/json"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
)

//go:embed terms.json
var termsJSON []byte

// A status is what the entries show about a call. The first one that matches applies, and an empty
// list matches everything.
type status struct {
	Name, Tone, Label, Meaning string

	Results         []residency.Result
	CallerSources   []residency.Source `json:"caller_sources"`
	EndpointSources []residency.Source `json:"endpoint_sources"`
}

// A tone groups the statuses that the picture draws alike. The most serious is first.
type tone struct{ Name, Label, Suffix string }

var tones, statuses, gapKinds = func() ([]tone, []*status, []gapKind) {
	var file struct {
		Tones    []tone
		Statuses []*status
		Gaps     []gapKind
	}
	if err := json.Unmarshal(termsJSON, &file); err != nil {
		panic(err) // the file is embedded
	}
	return file.Tones, file.Statuses, file.Gaps
}()

func statusOf(r residency.Route) *status {
	return statuses[slices.IndexFunc(statuses, func(s *status) bool {
		return matches(s.Results, r.Result) && matches(s.CallerSources, r.CallerSource) && matches(s.EndpointSources, r.EndpointSource)
	})]
}

func matches[T comparable](allowed []T, value T) bool {
	return len(allowed) == 0 || slices.Contains(allowed, value)
}

// severity is lowest for the most serious tone.
func severity(name string) int {
	return slices.IndexFunc(tones, func(t tone) bool { return t.Name == name })
}
