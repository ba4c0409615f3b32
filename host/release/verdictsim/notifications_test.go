package verdictsim

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/notify"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// newNotifier returns the real notifier, with one receiver of the default events. Nothing is delivered.
func newNotifier(t *testing.T, st store.Store) *notify.Notifier {
	file := filepath.Join(t.TempDir(), "notifications.yaml")
	must(t, os.WriteFile(file, []byte(`receivers: [{name: ops, format: slack, url: "http://127.0.0.1/unused"}]`), 0o600))
	config, err := notify.Load(file)
	must(t, err)
	return notify.New(notify.Options{
		Config: config, Store: st, HostID: "simulated", Logger: hclog.NewNullLogger(), Registerer: prometheus.NewRegistry(),
		Active: func(context.Context) (map[string][]alarm.Alarm, error) { return nil, nil },
	})
}

// notification is a webhook's payload.
type notification struct {
	Type, Summary, Reason string
	AlarmID               string `json:"alarm_id"`
	Release               struct {
		Level, Headline, Now string
		Evidence             []struct {
			Label, Text string
			OldText     string `json:"old_text"`
		}
		Actions []struct{ Kind, Label, Command string }
	}
}

func (n notification) String() string {
	r := n.Release
	return fmt.Sprintf("%s %s: %s %v %s %v", n.Type, r.Level, r.Headline, r.Evidence, r.Now, r.Actions)
}

// isTrouble reports whether it is about more than the release's ordinary progress.
func (n notification) isTrouble() bool { return n.Type != "rollout.promote" }

// warns reports whether it calls for a person.
func (n notification) warns() bool {
	return n.Type != "alarm.resolved" && (n.Release.Level == "warning" || n.Release.Level == "failed")
}

type notifications []notification

func (all notifications) where(match func(notification) bool) notifications {
	return slices.DeleteFunc(slices.Clone(all), func(n notification) bool { return !match(n) })
}

// outline has the type and the level of each, as in "alarm.raised warning, rollout.rollback failed".
func (all notifications) outline() string {
	var parts []string
	for _, n := range all {
		parts = append(parts, n.Type+" "+n.Release.Level)
	}
	return strings.Join(parts, ", ")
}

// notifications returns the events that have been queued.
func (h *host) notifications() (all notifications) {
	must(h.t, h.store.View(h.t.Context(), func(tx store.ReadTx) error {
		entries, err := tx.ReadLog("notify/events", 1, 1000)
		all = make(notifications, len(entries))
		for i, entry := range entries {
			var queued statev1.Notification
			must(h.t, proto.Unmarshal(entry.Payload, &queued))
			must(h.t, json.Unmarshal(queued.EventJson, &all[i]))
		}
		return err
	}))
	return all
}
