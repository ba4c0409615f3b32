package callerledger

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const maxProblems = 200

// Alarms describes this host's callers whose address contradicts their region.
func (t *Tracker) Alarms() []string {
	if alarms := t.alarms.Load(); alarms != nil {
		return *alarms
	}
	return nil
}

// publishProblems shares this host's clients whose region is in doubt.
func (t *Tracker) publishProblems(ctx context.Context, s survey) error {
	problems, alarms := t.inspect(s.table)
	t.alarms.Store(&alarms)
	if denied := t.denied.Load(); denied != nil {
		problems.Denied = *denied
	}
	if proto.Equal(problems, cmp.Or(t.problems, &statev1.PresenceProblems{})) {
		return nil
	}
	err := t.update(ctx, func(w *writer) error { // a host that has denied all its callers is not listed yet
		return cmp.Or(store.Save(w.tx, hostPrefix+w.self, problems), w.tx.IndexPut(hostsIndex, w.self, keepsLedger))
	})
	if err == nil {
		t.problems = problems
	}
	return err
}

// inspect returns what is wrong with the places of this host's clients.
func (t *Tracker) inspect(table *regions.Table) (problems *statev1.PresenceProblems, alarms []string) {
	type problem struct{ service, text string }
	found, conflicts := map[problem]bool{}, map[string]bool{}
	t.mu.Lock()
	for _, c := range t.clients {
		if !table.Defined() || c.Kind == Ingress {
			continue
		}
		text := Describe(table, c.Client, c.placeIn(table))
		if text == "" {
			continue
		}
		for service := range c.watches {
			found[problem{service, text}] = true
			if c.place.Source == residency.Conflict {
				conflicts[text] = true
			}
		}
	}
	t.mu.Unlock()
	sorted := slices.SortedFunc(maps.Keys(found), func(a, b problem) int { return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.text, b.text)) })
	problems = new(statev1.PresenceProblems)
	for _, p := range sorted[:min(len(sorted), maxProblems)] {
		problems.Problems = append(problems.Problems, &statev1.PresenceProblem{Service: p.service, Text: p.text})
	}
	return problems, slices.Sorted(maps.Keys(conflicts))
}

// placeIn caches the client's place. It requires the Tracker's lock.
func (c *client) placeIn(table *regions.Table) regions.Place {
	if c.placeVersion != table.Version() {
		c.place, c.placeVersion = c.Place(table), table.Version()
	}
	return c.place
}

// Describe returns what is wrong with a caller's place, or "". Instances that have the same problem
// get the same text.
func Describe(table *regions.Table, c Client, place regions.Place) string {
	subject := "a caller"
	if c.Service != "" {
		subject = "caller " + c.Service
	}
	declares := "declares region " + c.Region
	switch {
	case c.Region == "":
		declares = "declares no region"
	case table.Get(c.Region) == nil:
		declares += ", which is not defined"
	}
	result := "so it gets no endpoint once a boundary exists"
	switch {
	case place.Unplaced:
		result = "so it reaches only services with --cross-boundary"
	case place.Boundary != "":
		result = "so it stays inside boundary " + place.Boundary
	case place.Source == residency.Conflict:
		result = "and neither is in a boundary"
	}
	switch place.Source {
	case residency.Unknown:
		return fmt.Sprintf("%s %s, %s: set one with --region or dona.WithCaller, or add its network to a region; see dona region set --help", subject, declares, result)
	case residency.Undefined:
		return fmt.Sprintf("%s %s, %s: %s", subject, declares, result, undefinedFix(table, c.Region))
	case residency.Conflict:
		return fmt.Sprintf("%s %s, but connects from the networks of %s, %s: correct its region, or remove a load balancer's address from those networks",
			subject, declares, strings.Join(table.Containing(c.IP), " and "), result)
	case residency.ByAddress:
		where := strings.Join(table.Containing(c.IP), " or ")
		if place.Region == "" && place.Boundary != "" {
			where = "boundary " + place.Boundary
		}
		return fmt.Sprintf("%s %s; its address places it in %s", subject, declares, where)
	}
	return ""
}

// undefinedFix has only commands that the hosts accept while the caller is connected.
func undefinedFix(table *regions.Table, region string) string {
	if defined := table.Lookalike(region); defined != "" {
		return "correct the name to " + defined
	}
	boundaries := table.Boundaries()
	if len(boundaries) == 0 {
		return "correct the name, or run dona region set " + region
	}
	boundary := "BOUNDARY"
	if len(boundaries) == 1 {
		boundary = boundaries[0]
	}
	return fmt.Sprintf("correct the name, or run dona region set %s --boundary %s; if it is outside every boundary, run dona region set %[1]s --release-callers", region, boundary)
}
