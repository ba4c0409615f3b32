package servicejobs

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/host/wiring/loop"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const primariesInterval = time.Second

// primaryAlarms has one alarm for each TCP service whose primary is down or silent.
type primaryAlarms struct {
	o        Options
	services *tcpServices
	changes  *store.Changes
	troubled atomic.Pointer[map[string][]*donav1.Primary] // of each service that was examined; replaced, never changed
}

// watchPrimaries needs no report of a caller, so that a quiet service has its alarm too.
func (o Options) watchPrimaries(ctx context.Context) error {
	p := &primaryAlarms{o: o, services: o.followTCPServices(ctx)}
	p.changes = store.WatchKeys(ctx, o.Store, "svc/", func(key string) (string, bool) {
		service, rest, _ := strings.Cut(strings.TrimPrefix(key, "svc/"), "/")
		return service, rest == "head"
	})
	p.troubled.Store(new(map[string][]*donav1.Primary))
	o.Alarms.Poll("outage", p.outages)
	o.Alarms.Poll("silent_primary", func() []alarm.Alarm { return p.alarms(false) })
	return loop.Every(ctx, primariesInterval, func() {
		if p.review(ctx) != nil { // the store has its own alarm
			p.changes.Invalidate()
		}
	})
}

// alarms has one for each service that has a primary which is down or, without down, only silent ones.
func (p *primaryAlarms) alarms(down bool) (alarms []alarm.Alarm) {
	for name, primaries := range *p.troubled.Load() {
		if len(primaries) == 0 || down != (primaries[0].State == donav1.Primary_STATE_DOWN) {
			continue
		}
		var problems []string
		for _, primary := range primaries {
			problems = append(problems, primary.Problem)
		}
		alarms = append(alarms, alarm.Alarm{ID: name, Service: name, Text: "service " + name + ": " + strings.Join(problems, "; ")})
	}
	alarm.Sort(alarms)
	return alarms
}

// outages has the primaries that are down, in place of what their callers report.
func (p *primaryAlarms) outages() []alarm.Alarm {
	down := p.alarms(true)
	others := slices.DeleteFunc(p.o.Outages(), func(outage alarm.Alarm) bool {
		return slices.ContainsFunc(down, func(a alarm.Alarm) bool { return a.Service == outage.Service })
	})
	return append(down, others...)
}

// review reads the services that have changed, and those with an alarm, which depends on their callers.
func (p *primaryAlarms) review(ctx context.Context) error {
	changed, all := p.changes.Take()
	services, err := p.services.list(ctx)
	if err != nil {
		return err
	}
	previous, next := *p.troubled.Load(), map[string][]*donav1.Primary{}
	for _, access := range services {
		name := access.Service
		troubled, known := previous[name]
		unchanged := known && !all && !slices.Contains(changed, name)
		if !unchanged || len(troubled) > 0 {
			if troubled, err = p.examine(ctx, name); err != nil {
				return err
			}
		}
		next[name] = troubled
	}
	p.troubled.Store(&next)
	return nil
}

func (p *primaryAlarms) examine(ctx context.Context, name string) ([]*donav1.Primary, error) {
	var status *donav1.StatusReply
	err := p.o.Store.View(ctx, func(tx store.ReadTx) error {
		built, err := p.o.Plane.Build(tx, name, nil)
		if err != nil {
			return err
		}
		status, err = built.TCPStatus(tx)
		return err
	})
	if err != nil {
		return nil, corruption.Ignore(err) // snapshots report corrupt records
	}
	return callerhealth.TroubledPrimaries(status.GetConnections()), nil
}
