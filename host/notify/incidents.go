package notify

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Whatever is wrong with a service's release is one alarm. It is announced when a topic has lasted for
// its delay, and again, with the same alarm ID, for a further topic or another level.

// IncidentSource is the source of those alarms. The notifier ignores its lines among the other alarms.
const IncidentSource = "rollout"

const (
	// repeatAfter keeps a fault that spreads from being announced route by route.
	repeatAfter = 2 * time.Minute
	// noticeMemory is how long a topic that is announced once for a release is remembered.
	noticeMemory = 24 * time.Hour
	maxNotices   = 1000
	maxTopics    = 64 // of one incident
)

// Releases is the part of the rollout controller that describes releases.
type Releases interface {
	Incidents() []summary.Incident
	Status(tx store.ReadTx, service string) (*donav1.RolloutStatus, error)
}

func incidentKey(service string) string { return digest("incident", service) }

// A topicClock remembers since when this host has seen each topic.
type topicClock struct {
	since  map[string]time.Time
	unripe []summary.Incident // of the previous poll, without a topic that had lasted
}

// ripe returns the incidents with only the topics that have lasted for their delay, and those that have
// ended before any had.
func (c *topicClock) ripe(incidents []summary.Incident) (ripe []summary.Incident) {
	next := topicClock{since: map[string]time.Time{}}
	for _, incident := range incidents {
		lasting := incident
		lasting.Topics = slices.DeleteFunc(slices.Clone(incident.Topics), func(t summary.Topic) bool {
			key := digest(incident.Service, t.Key)
			next.since[key] = cmp.Or(c.since[key], time.Now())
			return time.Since(next.since[key]) < t.Delay
		})
		if len(lasting.Topics) == 0 {
			next.unripe = append(next.unripe, incident)
		}
		ripe = append(ripe, lasting)
	}
	for _, earlier := range c.unripe {
		continues := slices.ContainsFunc(incidents, func(i summary.Incident) bool { return i.Service == earlier.Service })
		if lapsed, worthANotice := earlier.Lapse(); worthANotice && !continues {
			ripe = append(ripe, lapsed)
		}
	}
	*c = next
	return ripe
}

// lapsedByItself reports whether neither a rollback nor an abort has ended an incident.
func (n *Notifier) lapsedByItself(tx store.ReadTx, incident summary.Incident) bool {
	status, err := n.Releases.Status(tx, incident.Service)
	withdrawn := status.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK || status.GetState() == donav1.RolloutStatus_STATE_ABORTED
	return err == nil && (!withdrawn || status.CanaryVariant != incident.Summary.Variant)
}

// announceIncident queues an event if the incident has news, and updates the record.
func (n *Notifier) announceIncident(tx store.Tx, record *statev1.AnnouncedAlarms, incident summary.Incident) error {
	key, now := incidentKey(incident.Service), tx.Now()
	if incident.Lapsed && (record.Alarms[key] != nil || !n.lapsedByItself(tx, incident)) {
		return nil
	}
	a := cmp.Or(record.Alarms[key], &statev1.AnnouncedAlarm{Source: IncidentSource, RaisedMs: now.UnixMilli(), SeenMs: now.UnixMilli()})
	noticeKey := func(t summary.Topic) string { return digest(incident.Service, incident.Release, t.Key) }
	isNew := func(t summary.Topic) bool {
		return !slices.Contains(a.Topics, digest(t.Key)) && record.Notices[noticeKey(t)] == 0
	}
	tooSoon := a.Level == incident.Summary.GetLevel() && now.Sub(time.UnixMilli(a.AnnouncedMs)) < repeatAfter
	announces := slices.ContainsFunc(incident.Topics, isNew) && !tooSoon
	var settled []summary.Topic
	if announces {
		settled = incident.Topics
	}
	if announces || a.Level > donav1.ReleaseSummary_LEVEL_NOTICE {
		settled = slices.Concat(settled, incident.Covered)
	}
	for _, t := range settled {
		if !isNew(t) {
			continue
		}
		a.Topics = append(a.Topics[max(0, len(a.Topics)+1-maxTopics):], digest(t.Key))
		if t.Once && len(record.Notices) < maxNotices {
			record.Notices[noticeKey(t)] = now.Add(noticeMemory).UnixMilli()
		}
	}
	if !announces {
		return nil
	}
	repeated := a.AnnouncedMs != 0
	a.Text, a.Level, a.AnnouncedMs = clip(incident.Text()), incident.Summary.Level, now.UnixMilli()
	a.Headline = incident.Headline()
	a.Identity, a.Service = key, incident.Service
	record.Alarms[key] = a
	e := n.alarmEvent("raised", key, a)
	e.Release = releaseOf(incident.Summary)
	if repeated {
		e.ID += fmt.Sprintf("-%d", a.AnnouncedMs)
	}
	return n.enqueue(tx, e)
}

func unexpiredNotices(notices map[string]int64, now time.Time) map[string]int64 {
	kept := map[string]int64{}
	maps.Copy(kept, notices)
	maps.DeleteFunc(kept, func(_ string, expiryMS int64) bool { return expiryMS <= now.UnixMilli() })
	return kept
}

// resolvedEvent adds the release's present state to the end of an incident, which need not be a recovery.
func (n *Notifier) resolvedEvent(tx store.ReadTx, key string, a *statev1.AnnouncedAlarm) *event {
	e := n.alarmEvent("resolved", key, a)
	if a.Headline != "" {
		e.Title = e.alarmTitle(a.Headline)
		e.Release = n.currentRelease(tx, e.Service, donav1.ReleaseSummary_LEVEL_OK)
	}
	return e
}

// raisedEvent adds the summary to an alarm about a service that has lost its instances or fails almost
// every request. It does not repeat the summary of an incident, which has an event of its own.
// An outage always has its level, also without a release.
func (n *Notifier) raisedEvent(tx store.ReadTx, key string, a *statev1.AnnouncedAlarm, incidents []summary.Incident) *event {
	e := n.alarmEvent("raised", key, a)
	isAboutServing := e.Service != "" && (a.Source == outageSource || a.Source == failoverSource)
	hasIncident := slices.ContainsFunc(incidents, func(i summary.Incident) bool { return i.Service == e.Service })
	if isAboutServing && !hasIncident {
		e.Release = n.currentRelease(tx, e.Service, donav1.ReleaseSummary_LEVEL_WARNING)
	}
	showsOutage := e.Release != nil && e.Release.UsersFailing && e.Release.Level == "failed"
	if a.Source == outageSource && e.Service != "" && !showsOutage {
		e.Release = &releaseInfo{
			Level: "failed", UsersFailing: true, Headline: alarmTitles[outageSource], Evidence: []evidenceInfo{{Label: "Callers", Text: a.Text}},
		}
	}
	return e
}

// currentRelease returns nil unless the service has a summary of at least the given level.
func (n *Notifier) currentRelease(tx store.ReadTx, service string, least donav1.ReleaseSummary_Level) *releaseInfo {
	if n.Releases == nil {
		return nil
	}
	status, err := n.Releases.Status(tx, service)
	if err != nil {
		n.o.Logger.Debug("cannot read the status for an alarm", "service", service, "error", err)
	}
	if status.GetSummary().GetLevel() < least {
		return nil
	}
	return releaseOf(status.GetSummary())
}
