package report

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxRehearsalItems limits each list of a RehearsalReport, and the services in a batch.
const maxRehearsalItems = 64

// rehearsals collects the pages and second opinions since the last batch. They are best effort.
type rehearsals struct {
	mu        sync.Mutex
	byService map[string]*donav1.RehearsalReport
}

// Page reports visits to a page, and returns false if the batch is full.
func (r *Reporter) Page(service string, page *donav1.Page) (added bool) {
	r.editRehearsal(service, func(report *donav1.RehearsalReport) {
		added = len(report.Pages) < maxRehearsalItems
		if added {
			report.Pages = append(report.Pages, page)
		}
	})
	return added
}

// Opinion reports one response of a canary, which the snapshot with that version selected.
func (r *Reporter) Opinion(service, canary string, version uint64, o *donav1.RouteOpinions) {
	r.editRehearsal(service, func(report *donav1.RehearsalReport) {
		if report.CanaryVariant != canary {
			report.CanaryVariant, report.ConfigVersion, report.Opinions = canary, version, nil
		}
		report.Opinions = addOpinion(report.Opinions, o)
	})
}

func addOpinion(all []*donav1.RouteOpinions, o *donav1.RouteOpinions) []*donav1.RouteOpinions {
	at := slices.IndexFunc(all, func(other *donav1.RouteOpinions) bool {
		return other.Route == o.Route && other.Query == o.Query
	})
	if at < 0 {
		return append(all[:min(len(all), maxRehearsalItems-1)], o)
	}
	total := all[at]
	total.Normal += o.Normal
	total.Differed += o.Differed
	total.Agreed += o.Agreed
	total.StableFailed += o.StableFailed
	total.Code = cmp.Or(o.Code, total.Code)
	return all
}

func (r *Reporter) editRehearsal(service string, edit func(*donav1.RehearsalReport)) {
	all := &r.rehearsals
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byService == nil {
		all.byService = map[string]*donav1.RehearsalReport{}
	}
	if all.byService[service] == nil {
		if len(all.byService) == maxRehearsalItems {
			return
		}
		all.byService[service] = &donav1.RehearsalReport{Service: service}
		signal(r.due)
	}
	edit(all.byService[service])
}

func (r *rehearsals) take() []*donav1.RehearsalReport {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer clear(r.byService)
	return slices.Collect(maps.Values(r.byService))
}
