package inspect

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// minResponses of the old version show what to expect. The fewer there are, the more evidence the hosts require.
	minResponses = 3
	// refutations is how often a refutation is reported, because a report can be lost.
	refutations = 8

	// After learningResponses, a version's responses are read less often while there is no change: each
	// pauseResponses of them add a second to the pause, up to maxPauseSeconds.
	learningResponses = 16
	pauseResponses    = 8
	maxPauseSeconds   = 60
)

// A group has the responses to requests that are alike.
type group struct {
	key      Request
	rank     int64 // the lowest are evicted
	hasData  bool
	versions []*version
	reported []reportedChange
}

type version struct {
	name      string
	shape     shape.Shape
	second    int64
	responses int // in that second
}

type reportedChange struct {
	id          uint32
	refutations int
}

// find accepts a nil group.
func (g *group) find(variant string) *version {
	if g == nil {
		return nil
	}
	if at := slices.IndexFunc(g.versions, func(v *version) bool { return v.name == variant }); at >= 0 {
		return g.versions[at]
	}
	return nil
}

// isRegular accepts a nil group.
func (g *group) isRegular() bool {
	return g != nil && slices.ContainsFunc(g.versions, func(v *version) bool { return v.shape.Responses() >= minResponses })
}

// hasChanges accepts a nil group.
func (g *group) hasChanges() bool { return g != nil && len(g.reported) > 0 }

func (g *group) forget(variant string) {
	g.versions = slices.DeleteFunc(g.versions, func(v *version) bool { return v.name == variant })
	g.reported = nil
}

// pauses reports whether JSON is known too well to read another response yet. Other kinds are cheap,
// and their shares matter.
func (v *version) pauses(second int64) bool {
	known, elapsed := v.shape.Responses(), second-v.second
	pause := int64(min(known/pauseResponses, maxPauseSeconds))
	isLearned := known >= learningResponses && v.shape.Kind() == shape.JSON
	return isLearned && elapsed >= 0 && elapsed < pause
}

func (v *version) admit(second int64) bool {
	if v.second != second {
		v.second, v.responses = second, 0
	}
	v.responses++
	return v.responses <= maxGroupResponses
}

// add keeps the variants of the release, and at most one other.
func (g *group) add(resp Response, r Release) {
	v := g.find(resp.Variant)
	if v == nil {
		v = &version{name: resp.Variant}
		g.versions = slices.DeleteFunc(g.versions, func(other *version) bool { return other.name != r.New && other.name != r.Old })
		g.versions = append(g.versions, v)
	}
	v.shape.Add(resp.Shape, resp.Client)
}

// observe compares both versions, after a response has been added.
func (g *group) observe(r Release, resp Response, belongsToPages bool) (observed []*donav1.ShapeObservation) {
	before, after := g.find(r.Old), g.find(r.New)
	isCompared := resp.Variant == r.Old || resp.Variant == r.New
	if before == nil || after == nil || !isCompared {
		return nil
	}
	changes := shape.CompareKinds(&before.shape, &after.shape, g.key.Caller, g.key.IsWrite)
	if !belongsToPages {
		changes = append(changes, shape.Compare(&before.shape, &after.shape)...)
	}
	observed = g.refute(changes)
	for _, c := range changes {
		has, lacks := c.In(resp.Shape)
		if c.Seen < minResponses || has == lacks {
			continue
		}
		seen := g.observation(c.ID, donav1.ShapeObservation_RESULT_AS_BEFORE)
		seen.UsualRate = c.UsualRate()
		if lacks {
			seen.Result, seen.Change = donav1.ShapeObservation_RESULT_CHANGED, c.ShapeChange
		}
		if !slices.Contains(g.reported, reportedChange{id: c.ID}) {
			g.reported = append(g.reported, reportedChange{id: c.ID})
		}
		observed = append(observed, seen)
	}
	return observed
}

// refute withdraws the changes that were reported, and are no longer among the current ones.
func (g *group) refute(current []shape.Change) (observed []*donav1.ShapeObservation) {
	for i := range g.reported {
		old := &g.reported[i]
		if slices.ContainsFunc(current, func(c shape.Change) bool { return c.ID == old.id }) {
			old.refutations = 0
			continue
		}
		old.refutations++
		observed = append(observed, g.observation(old.id, donav1.ShapeObservation_RESULT_REFUTED))
	}
	g.reported = slices.DeleteFunc(g.reported, func(old reportedChange) bool { return old.refutations == refutations })
	return observed
}

func (g *group) observation(change uint32, result donav1.ShapeObservation_Result) *donav1.ShapeObservation {
	const multiplier = 0x9e3779b1
	key, id := g.key, change
	for _, part := range []uint32{key.Query, key.Handler, key.Parameters, uint32(key.Caller)} {
		id = id*multiplier + part
	}
	if key.Credentials {
		id = ^id
	}
	return &donav1.ShapeObservation{Id: id, Result: result, WholeRoute: key.Query == 0 && key.Handler == 0}
}
