package watchers

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const service = "web"

// world is a shared store with hosts that a script starts and stops.
type world struct {
	store.Store
	t *testing.T

	kept, first atomic.Uint64 // of the last failover
	down        atomic.Bool
	stoppedAt   sync.Map // by process

	hosts  map[string]*host
	starts int
	leaves map[string]func(bool) // by client and host
}

type host struct {
	*world
	*Roster
	name, process string
	crashed       atomic.Bool
	stop          func()
}

func (w *world) Info() store.Info {
	return store.Info{Backend: "redis", Kept: w.kept.Load(), First: w.first.Load()}
}

func (w *world) Exists(store.ReadTx, string) (bool, error) { return true, nil }

func (w *world) Weights(tx store.ReadTx, service string) (*statev1.Weights, uint64, error) {
	record, err := tx.Get("svc/" + service + "/weights")
	return nil, record.Version, err
}

func (h *host) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	if h.crashed.Load() || h.down.Load() {
		return store.ErrUnavailable
	}
	return h.Store.Update(ctx, d, fn)
}

func (h *host) Self() (string, string) { return h.name, h.process }

func (h *host) Running(_ store.ReadTx, _, process string) (bool, time.Time, error) {
	if at, stopped := h.stoppedAt.Load(process); stopped {
		return false, at.(time.Time), nil
	}
	return true, time.Now(), nil
}

func (w *world) start(name string) {
	w.starts++
	h := &host{world: w, name: name, process: fmt.Sprint(name, w.starts)}
	h.Roster = New(h, w, h)
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.must(h.Run(ctx)) })
	h.stop = func() {
		cancel()
		running.Wait()
		w.stoppedAt.Store(h.process, time.Now())
		delete(w.hosts, name)
	}
	w.hosts[name] = h
}

func (w *world) must(err error) {
	if err != nil {
		w.t.Error(err)
	}
}

func (w *world) version() (version uint64) {
	w.must(w.View(w.t.Context(), func(tx store.ReadTx) (err error) {
		_, version, err = w.Weights(tx, service)
		return err
	}))
	return version
}

// expect checks what every host reports.
func (w *world) expect(what, want string, count func(*Roster, store.ReadTx, string) (int, error)) {
	for name, h := range w.hosts {
		var got int
		w.must(w.View(w.t.Context(), func(tx store.ReadTx) (err error) {
			got, err = count(h.Roster, tx, service)
			return err
		}))
		if fmt.Sprint(got) != want {
			w.t.Errorf("host %s: %d %s, want %s", name, got, what, want)
		}
	}
}

// run executes one command, and then gives the hosts a second to publish.
func (w *world) run(command string) {
	words := append(strings.Fields(command), "", "")
	verb, subject, at := words[0], words[1], words[2]
	_, listener, _ := strings.Cut(subject, ":") // a proxy is written as NAME:PORT
	switch verb {
	case "start":
		w.start(subject)
	case "stop":
		w.hosts[subject].stop()
	case "crash":
		w.hosts[subject].crashed.Store(true)
		w.hosts[subject].stop()
	case "watch":
		w.leaves[subject+at] = w.hosts[at].Join(service, subject, listener, 0)
	case "resume":
		w.leaves[subject+at] = w.hosts[at].Join(service, subject, listener, w.version())
	case "confirm":
		w.hosts[at].Confirm(service, subject, w.version())
	case "close", "break":
		w.leaves[subject+at](verb == "close")
	case "weights":
		w.must(w.Update(w.t.Context(), store.Hard, func(tx store.Tx) error { return tx.Put("svc/"+service+"/weights", []byte{1}) }))
	case "lose": // a failover takes back a later version, which a client has confirmed
		w.hosts[at].Confirm(service, subject, w.version()+1)
		w.kept.Store(w.version())
		w.first.Store(w.version() + 2)
	case "store":
		w.down.Store(subject == "down")
	case "wait":
		duration, err := time.ParseDuration(subject)
		w.must(err)
		time.Sleep(duration)
	case "unconfirmed":
		w.expect(verb, subject, (*Roster).Unconfirmed)
	case "missing":
		w.expect(verb, subject, (*Roster).Missing)
	case "empty":
		w.must(w.View(w.t.Context(), func(tx store.ReadTx) error {
			record, err := tx.Get(key(service))
			if record.Exists() {
				w.t.Error("the record remains")
			}
			return err
		}))
	default:
		w.t.Fatalf("unknown command %q", command)
	}
	time.Sleep(time.Second + time.Millisecond)
}

func TestCallersAreAwaited(t *testing.T) {
	const setup = "start a; start b; weights; watch p a; confirm p a; "
	const proxy = "close p a; resume old:80 a; "
	for name, script := range map[string]string{
		"it confirms":           "unconfirmed 0; weights; unconfirmed 1; missing 0; confirm p a; unconfirmed 0",
		"it never confirms":     "weights; wait 100s; weights; unconfirmed 1; wait 20s; unconfirmed 0; weights; unconfirmed 0",
		"it falls behind again": "weights; wait 3m; confirm p a; weights; unconfirmed 1",
		"it shuts down":         "close p a; weights; unconfirmed 0; missing 0; empty",
		"it never reports":      "close p a; watch q a; weights; unconfirmed 0; break q a; missing 0; empty",
		"it is cut off":         "break p a; unconfirmed 0; missing 1; wait 1m; weights; unconfirmed 1; wait 1m; unconfirmed 0; missing 0; empty",
		"it moves":              "break p a; weights; resume p b; missing 0; unconfirmed 0; wait 3s; close p b; missing 0; empty",
		"it moves unnoticed":    "resume p b; weights; confirm p b; unconfirmed 0; break p a; missing 0",
		"it reports elsewhere":  "weights; confirm p b; unconfirmed 0; missing 0; close p a; weights; unconfirmed 0; wait 3m; empty",
		"its host crashes":      "wait 1h; crash a; missing 1; weights; unconfirmed 1; resume p b; missing 0; unconfirmed 0; close p b; empty",
		"it dies with its host": "wait 1h; crash a; wait 100s; missing 1; wait 20s; missing 0",
		"all hosts crash":       "crash a; crash b; wait 1h; start a; missing 1; unconfirmed 0; weights; unconfirmed 1; wait 2m; missing 0",
		"all hosts stop":        "break p a; stop a; stop b; wait 1h; start b; missing 1; resume p b; missing 0",
		"it left before":        "close p a; stop a; start a; missing 0",
		"the store is down":     "store down; break p a; wait 1h; store up; missing 1; wait 2m; missing 0",
		"its weights are lost":  "lose p a; unconfirmed 1; weights; confirm p a; unconfirmed 0",

		"a proxy restarts with its host":   proxy + "stop a; start a; missing 1; resume new:80 a; missing 0; weights; unconfirmed 1; confirm new:80 a; unconfirmed 0",
		"a proxy restarts on another host": proxy + "break old:80 a; resume new:80 b; missing 0; wait 3s; close new:80 b; missing 0; empty",
		"a proxy restarts twice":           proxy + "crash a; start a; resume new:80 a; crash a; start a; missing 1; resume last:80 a; missing 0",
		"other callers start":              proxy + "break old:80 a; resume new:81 a; resume q a; missing 1",
		"a predecessor is still connected": proxy + "weights; resume new:80 a; unconfirmed 1; close old:80 a; unconfirmed 0",
		"a caller without a listener":      "break p a; resume q a; resume new:80 a; missing 1",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{Store: embedded.OpenMemory(embedded.Options{}), t: t, hosts: map[string]*host{}, leaves: map[string]func(bool){}}
				for command := range strings.SplitSeq(setup+script, "; ") {
					w.run(command)
					if t.Failed() {
						t.Log("at: " + command)
						break
					}
				}
				for _, h := range w.hosts {
					h.stop()
				}
				w.must(w.Close())
			})
		})
	}
}
