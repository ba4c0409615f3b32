package notify

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reportAboutWeb replaces a host's alarms of the source "check".
func reportAboutWeb(n *Notifier, texts ...string) {
	n.o.Alarms.Poll("check", func() (active []alarm.Alarm) {
		for _, text := range texts {
			active = append(active, alarm.Alarm{ID: "service/web", Service: "web", Text: text})
		}
		return active
	})
}

func TestAlarmKeepsItsIdentityWhateverItsText(t *testing.T) {
	inWorld(t, func(w *world) {
		n, _ := w.host("a", true)
		reportAboutWeb(n, "checks of service web: the probe fails: token abc")
		w.expect(5*time.Second, "web: check alarm raised", "web: check alarm raised")
		reportAboutWeb(n, "service shop: the certificate of shop.test is missing")
		w.expect(3*time.Minute, "", "")
		reportAboutWeb(n)
		w.expect(90*time.Second, "web: check alarm resolved", "")

		n.o.Alarms.Raise("archive/write", "service web: is only in the text")
		w.expect(5*time.Second, "Dodona: archive alarm raised", "")
	})
}

func TestAlarmsInOldRecords(t *testing.T) {
	inWorld(t, func(w *world) {
		const text = "checks of service web: 3 of 4 started failing"
		now := time.Now().UnixMilli()
		continuing := digest("check", "checks of service web", "checks of service web: of started failing") // as it is stored
		stored := &statev1.AnnouncedAlarms{Alarms: alarms{
			continuing: {Source: "check", Text: text, RaisedMs: now, SeenMs: now},
			"ended":    {Source: "outage", Text: "service shop: all requests fail", RaisedMs: now, SeenMs: now},
		}}
		must(w.T, w.store.Update(w.Context(), store.Hard, func(tx store.Tx) error { return store.Save(tx, alarmsKey, stored) }))
		n, _ := w.host("a", true)
		reportAboutWeb(n, text)
		w.expect(3*time.Minute, "shop: outage alarm resolved", "")
		reportAboutWeb(n)
		w.expect(90*time.Second, "web: check alarm resolved", "")

		reportAboutWeb(n, text)
		w.expect(5*time.Second, "web: check alarm raised", "web: check alarm raised")
		must(w.T, w.store.View(w.Context(), func(tx store.ReadTx) error {
			_, err := store.Load(tx, alarmsKey, stored)
			return err
		}))
		if stored.Alarms[continuing] == nil {
			w.Errorf("the key has changed, so a host of the previous release would announce the alarm again: %v", stored)
		}
	})
}
