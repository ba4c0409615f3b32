package notify

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/process/backoff"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Each host knows only its own alarms. It confirms them in a shared record, so that an
// alarm is announced once, and resolved when no host has confirmed it for resolveAfter.
const (
	alarmsKey    = "notify/alarms"
	alarmPoll    = 2 * time.Second
	confirmEvery = 20 * time.Second
	resolveAfter = time.Minute
	maxPerSource = 100
)

var (
	// alarmSubject finds what an alarm is about, which its text names first.
	alarmSubject = regexp.MustCompile(`^(?:checks of )?(?:service|snapshot of|pool|upstream|routing|receiver|host) [\w.-]+`)
	// certificateSubject is all that stays the same in such an alarm. A CA's reason names its tokens.
	certificateSubject = regexp.MustCompile(`^service \S+: the certificate of \S+`)
	// quantity matches counts, sizes, times and addresses, which change while an alarm lasts.
	quantity = regexp.MustCompile(`[ (\[]\d\S*`)
)

// fingerprint is the key under which an alarm is first stored, and the identity of one without an ID.
// It consists of the alarm's subject and its text without quantities. If it changed, the hosts would
// announce the stored alarms again.
func fingerprint(source, text string) string {
	rest := cmp.Or(certificateSubject.FindString(text), quantity.ReplaceAllString(text, ""))
	return digest(source, alarmSubject.FindString(text), rest)
}

// identityOf stays the same while an alarm lasts.
func identityOf(a alarm.Alarm) string {
	if a.ID == "" {
		return fingerprint(a.Source, a.Text)
	}
	return digest(a.Source, a.ID)
}

func digest(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\n")))
	return fmt.Sprintf("%x", sum[:8])
}

// alarms are keyed by fingerprint.
type alarms = map[string]*statev1.AnnouncedAlarm

// A poll is what one host has found.
type poll struct {
	alarms    alarms
	incidents []summary.Incident
	seen      map[string]bool // the identities of both, and the topics of the incidents
	folded    map[string]bool // the keys of the alarms that an incident stands for, unless they are already announced
}

func (n *Notifier) poll(ctx context.Context, topics *topicClock, failovers *failoverClock) (poll, error) {
	p := poll{alarms: alarms{}, seen: map[string]bool{}}
	bySource, err := n.o.Active(ctx)
	if n.Releases != nil {
		p.incidents = topics.ripe(n.Releases.Incidents())
		delete(bySource, IncidentSource)
	}
	for source, active := range bySource {
		for _, a := range active[:min(len(active), maxPerSource)] {
			found := &statev1.AnnouncedAlarm{Source: source, Text: clip(a.Text), Identity: identityOf(a), Service: a.Service}
			p.alarms[fingerprint(source, a.Text)], p.seen[found.Identity] = found, true
		}
	}
	p.folded = failovers.briefAmongCrashes(p.alarms, p.incidents)
	for _, incident := range p.incidents {
		p.seen[incidentKey(incident.Service)] = true
		for _, t := range incident.Topics {
			p.seen[digest(incident.Service, t.Key)] = true
		}
	}
	return p, err
}

func (p poll) hasMoreThan(earlier poll) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(p.seen)), func(key string) bool { return !earlier.seen[key] })
}

// WatchAlarms queues the events of alarms until ctx ends. Run calls it.
func (n *Notifier) WatchAlarms(ctx context.Context) {
	var confirmed poll
	var confirmedAt time.Time
	var topics topicClock
	var failovers failoverClock
	// After a restart or a store outage, all hosts get time to confirm their alarms again.
	connectedAt := time.Now()
	for backoff.Sleep(ctx, alarmPoll) == nil {
		active, err := n.poll(ctx, &topics, &failovers)
		if err != nil {
			connectedAt = time.Now()
		}
		if time.Since(confirmedAt) < confirmEvery && !active.hasMoreThan(confirmed) {
			continue
		}
		resolve := time.Since(connectedAt) >= resolveAfter
		if err := replication.Update(replication.Optional(ctx), n.o.Store, func(tx store.Tx) error { return n.syncAlarms(tx, active, resolve) }); err != nil {
			n.o.Logger.Debug("cannot queue alarms", "error", err)
			connectedAt = time.Now()
			continue
		}
		confirmed, confirmedAt = active, time.Now()
	}
}

func (n *Notifier) syncAlarms(tx store.Tx, active poll, resolve bool) error {
	var record statev1.AnnouncedAlarms // if it is corrupt, at worst notifications are repeated
	if err := corruption.LoadOrEmpty(tx, alarmsKey, &record); err != nil || len(record.Alarms)+len(active.seen) == 0 {
		return err
	}
	now, perSource, announced := tx.Now().UnixMilli(), map[string]int{}, map[string]bool{}
	next := &statev1.AnnouncedAlarms{Alarms: alarms{}, Notices: unexpiredNotices(record.Notices, tx.Now())}
	for _, key := range slices.Sorted(maps.Keys(record.Alarms)) {
		a := record.Alarms[key]
		if found := active.alarms[key]; found != nil { // it may have been stored without its ID
			a.Identity, a.Service = found.Identity, found.Service
		}
		if active.seen[key] || active.seen[a.Identity] {
			a.SeenMs = now
		}
		if !resolve || now-a.SeenMs < resolveAfter.Milliseconds() {
			next.Alarms[key], announced[a.Identity] = a, true
			perSource[a.Source]++
		} else if err := n.enqueue(tx, n.resolvedEvent(tx, key, a)); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(active.alarms)) {
		if a := active.alarms[key]; !announced[a.Identity] && !active.folded[key] && perSource[a.Source] < maxPerSource {
			next.Alarms[key] = &statev1.AnnouncedAlarm{Source: a.Source, Text: a.Text, Identity: a.Identity, Service: a.Service, RaisedMs: now, SeenMs: now}
			perSource[a.Source]++
			if err := n.enqueue(tx, n.raisedEvent(tx, key, next.Alarms[key], active.incidents)); err != nil {
				return err
			}
		}
	}
	for _, incident := range active.incidents[:min(len(active.incidents), maxPerSource)] {
		if err := n.announceIncident(tx, next, incident); err != nil {
			return err
		}
	}
	return store.Save(tx, alarmsKey, next)
}

func (n *Notifier) alarmEvent(change, key string, a *statev1.AnnouncedAlarm) *event {
	id := fmt.Sprintf("a%s-%d", key, a.RaisedMs)
	e := &event{ID: id + "-" + change, AlarmID: id, Type: "alarm." + change, Source: a.Source, Reason: a.Text, Actor: "host:" + n.o.HostID}
	e.Service = a.Service
	e.Summary = fmt.Sprintf("%s: %s alarm %s", cmp.Or(e.Service, "Dodona"), a.Source, change)
	if a.Headline != "" {
		e.Summary += ": " + a.Headline
	}
	return e
}
