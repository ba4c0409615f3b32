package notify

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/state/corruption"
	"github.com/dodona-project/dodona/host/internal/state/replication"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/backoff"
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
	alarmSubject = regexp.MustCompile(`^(?:checks of )?(service|snapshot of|pool|upstream|routing|receiver|host) ([\w.-]+)`)
	// certificateSubject is all that stays the same in such an alarm. A CA's reason names its tokens.
	certificateSubject = regexp.MustCompile(`^service \S+: the certificate of \S+`)
	// quantity matches counts, sizes, times and addresses, which change while an alarm lasts.
	quantity = regexp.MustCompile(`[ (\[]\d\S*`)
)

func fingerprint(source, text string) string {
	identity := cmp.Or(certificateSubject.FindString(text), quantity.ReplaceAllString(text, ""))
	sum := sha256.Sum256([]byte(source + "\n" + alarmSubject.FindString(text) + "\n" + identity))
	return fmt.Sprintf("%x", sum[:8])
}

// alarms are keyed by fingerprint.
type alarms = map[string]*statev1.AnnouncedAlarm

func (n *Notifier) watchAlarms(ctx context.Context) {
	var confirmed alarms
	var confirmedAt time.Time
	// After a restart or a store outage, all hosts get time to confirm their alarms again.
	connectedAt := time.Now()
	for backoff.Sleep(ctx, alarmPoll) == nil {
		bySource, err := n.o.Active(ctx)
		active, due := alarms{}, time.Since(confirmedAt) >= confirmEvery
		for source, texts := range bySource {
			for _, text := range texts[:min(len(texts), maxPerSource)] {
				key := fingerprint(source, text)
				active[key], due = &statev1.AnnouncedAlarm{Source: source, Text: clip(text)}, due || confirmed[key] == nil
			}
		}
		if err != nil {
			connectedAt = time.Now()
		}
		if !due {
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

func (n *Notifier) syncAlarms(tx store.Tx, active alarms, resolve bool) error {
	var record statev1.AnnouncedAlarms // if it is corrupt, at worst notifications are repeated
	if err := corruption.LoadOrEmpty(tx, alarmsKey, &record); err != nil || len(record.Alarms)+len(active) == 0 {
		return err
	}
	now, next, perSource := tx.Now().UnixMilli(), alarms{}, map[string]int{}
	for _, key := range slices.Sorted(maps.Keys(record.Alarms)) {
		a := record.Alarms[key]
		if active[key] != nil {
			a.SeenMs = now
		}
		if !resolve || now-a.SeenMs < resolveAfter.Milliseconds() {
			next[key] = a
			perSource[a.Source]++
		} else if err := n.enqueue(tx, n.alarmEvent("resolved", key, a)); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(active)) {
		if a := active[key]; next[key] == nil && perSource[a.Source] < maxPerSource {
			next[key] = &statev1.AnnouncedAlarm{Source: a.Source, Text: a.Text, RaisedMs: now, SeenMs: now}
			perSource[a.Source]++
			if err := n.enqueue(tx, n.alarmEvent("raised", key, next[key])); err != nil {
				return err
			}
		}
	}
	return store.Save(tx, alarmsKey, &statev1.AnnouncedAlarms{Alarms: next})
}

func (n *Notifier) alarmEvent(change, key string, a *statev1.AnnouncedAlarm) *event {
	id := fmt.Sprintf("a%s-%d", key, a.RaisedMs)
	e := &event{ID: id + "-" + change, AlarmID: id, Type: "alarm." + change, Source: a.Source, Reason: a.Text, Actor: "host:" + n.o.HostID}
	if subject := alarmSubject.FindStringSubmatch(a.Text); subject != nil && (subject[1] == "service" || subject[1] == "snapshot of") {
		e.Service = subject[2]
	}
	e.Summary = fmt.Sprintf("%s: %s alarm %s", cmp.Or(e.Service, "Dodona"), a.Source, change)
	return e
}
