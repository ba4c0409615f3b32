// Package notify sends rollout events, flag changes and alarms to webhooks and chat
// services. Package host runs it.
//
// An event is appended to a bounded queue by the transaction that causes it. For each
// queue and receiver, the host that holds the lease delivers the events in order and stores
// a cursor afterwards, so delivery is at least once.
package notify

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	keptEvents    = 5000 // per queue
	maxFlagEvents = 10   // per transaction, because an apply can change every flag
)

// A queue is the prefix of the keys of one event log. Activity has its own, so that it cannot
// delay or displace a rollback or an alarm.
type queue string

const (
	mainQueue     queue = "notify/"
	activityQueue queue = "notify/activity/"
)

func (q queue) log() string  { return string(q) + "events" }
func (q queue) head() string { return string(q) + "head" } // wakes the senders, because logs cannot be watched

func queueOf(eventType string) queue {
	if slices.Contains(activityTypes, eventType) {
		return activityQueue
	}
	return mainQueue
}

// Options wires a Notifier.
type Options struct {
	Config     Config
	Store      store.Store
	Cluster    *cluster.Node
	HostID     string
	Alarms     *alarm.Set                                              // for failing receivers
	Active     func(context.Context) (map[string][]alarm.Alarm, error) // the alarms to announce, by source
	Logger     hclog.Logger
	Registerer prometheus.Registerer
}

// A Notifier queues and delivers events. Without receivers it does nothing.
type Notifier struct {
	// Releases must be set before Run. It is no option, because the rollout controller needs the Notifier first.
	Releases Releases

	o       Options
	results *prometheus.CounterVec
}

// New returns a Notifier, which queues events but delivers none until Run.
func New(o Options) *Notifier {
	// The alarm about a full store has to get out. All of this package's records are bounded.
	o.Store = store.Prioritized(o.Store, store.Critical)
	n := &Notifier{o: o, results: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_notifications_total", Help: "Notifications from this host, by result: delivered, failed (one attempt), dropped.",
	}, []string{"receiver", "result"})}
	for _, r := range o.Config.receivers {
		for _, result := range []string{"delivered", "failed", "dropped"} {
			n.results.WithLabelValues(r.name, result)
		}
	}
	o.Registerer.MustRegister(n.results)
	return n
}

// Run announces alarms and delivers events until ctx ends.
func (n *Notifier) Run(ctx context.Context) error {
	if len(n.o.Config.receivers) == 0 {
		return nil
	}
	var senders sync.WaitGroup
	for _, r := range n.o.Config.receivers {
		for _, q := range []queue{mainQueue, activityQueue} {
			if q == mainQueue || slices.ContainsFunc(r.events, func(t string) bool { return queueOf(t) == q }) {
				s := &sender{Notifier: n, from: q, to: r}
				senders.Go(func() { _ = n.o.Cluster.RunLeased(ctx, string(q)+r.name, s.run) }) // run ends only with its lease
			}
		}
	}
	n.WatchAlarms(ctx)
	senders.Wait()
	return nil
}

// RolloutChanged queues the event of a transition. It reads no record, so that neither a
// backlog nor a corrupt cursor can fail a rollback.
func (n *Notifier) RolloutChanged(tx store.Tx, t rollout.Transition) error {
	if e := rolloutEvent(t); e != nil {
		return n.enqueue(tx, e)
	}
	return nil
}

// FlagsChanged queues the events of one transaction, kill switches first. It too reads no record.
func (n *Notifier) FlagsChanged(tx store.Tx, name, actor string, edits []flags.Edit) error {
	ordered := slices.DeleteFunc(slices.Clone(edits), func(edit flags.Edit) bool { return !switchesOff(edit) })
	ordered = append(ordered, slices.DeleteFunc(slices.Clone(edits), switchesOff)...)
	for i, edit := range ordered[:min(len(edits), maxFlagEvents)] {
		e := flagEvent(rollout.NewID("f", tx.Now()), name, actor, edit)
		if more := len(edits) - maxFlagEvents; more > 0 && i == maxFlagEvents-1 {
			e.Flag.More, e.Summary = more, fmt.Sprintf("%s, and %d more changed", e.Summary, more)
		}
		if err := n.enqueue(tx, e); err != nil {
			return err
		}
	}
	return nil
}

func (n *Notifier) enqueue(tx store.Tx, e *event) (err error) {
	var entry statev1.Notification
	for _, r := range n.o.Config.receivers {
		if r.wants(e) {
			entry.Receivers = append(entry.Receivers, r.name)
		}
	}
	if len(entry.Receivers) == 0 {
		return nil
	}
	e.Timestamp, e.Reason, e.URL = tx.Now().UTC().Truncate(time.Millisecond), clip(e.Reason), n.link(e)
	e.Cluster = n.o.Config.cluster
	e.setTitle()
	if entry.EventJson, err = json.Marshal(e); err != nil {
		return err
	}
	payload, err := proto.Marshal(&entry)
	if err != nil {
		return err
	}
	q := queueOf(e.Type)
	seq, err := tx.Append(q.log(), payload)
	if err == nil && seq > keptEvents {
		err = tx.Trim(q.log(), seq-keptEvents)
	}
	if err != nil {
		return err
	}
	return store.Save(tx, q.head(), &statev1.NotificationCursor{Seq: seq})
}

// link returns the event's page in the web console.
func (n *Notifier) link(e *event) string {
	switch base := n.o.Config.consoleURL; {
	case base == "" || e.Service == "":
		return base
	case e.Flag != nil:
		return base + "#/services/" + e.Service + "/flags/" + e.Flag.Key
	case e.Rollout == nil:
		return base + "#/services/" + e.Service
	default:
		return base + "#/services/" + e.Service + "/rollouts/" + e.Rollout.ID
	}
}
