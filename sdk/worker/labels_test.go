package worker_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// labeled makes a proxy of an upstream for each text, such as "country=DE,city=Bonn".
func labeled(upstream string, texts ...string) []*controlplanev1.Proxy {
	list := proxies(upstream, len(texts))
	for i, text := range texts {
		list[i].Labels = map[string]string{}
		for _, l := range asking(text).Labels {
			list[i].Labels[l.Key] = l.Value
		}
	}
	return list
}

func asking(text string) *worker.Request {
	q := &worker.Request{}
	for pair := range strings.SplitSeq(text, ",") {
		key, value, _ := strings.Cut(pair, "=")
		q.Labels = append(q.Labels, worker.Label{Key: key, Value: value})
	}
	return q
}

// labeledPool is a worker whose one routing may connect directly.
type labeledPool struct {
	*running
	t *testing.T
	d *deployment
}

func startLabeled(t *testing.T, list []*controlplanev1.Proxy) labeledPool {
	all := routing("all", "eu", "shared")
	all.OnUnavailable = controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT
	d := deploy(t, hostA)
	d.give([]*controlplanev1.Routing{all}, list)
	d.with(func() {
		d.grace = &controlplanev1.OutageGrace{Duration: durationpb.New(time.Hour), SharedUpstreams: []string{"shared"}}
	})
	w := d.start(t, func(config *worker.Config) { config.Target = hostA })
	after(t, time.Second, "it serves", func() bool { return w.State() == worker.Serving })
	return labeledPool{w, t, d}
}

func (p labeledPool) replace(list []*controlplanev1.Proxy) {
	version := p.View().Version()
	p.d.with(func() { p.d.proxies = list })
	p.d.push()
	after(p.t, time.Second, "a new snapshot", func() bool { return p.View().Version() > version })
}

func (p labeledPool) route(labels string) *worker.Routing {
	r, ok := p.Route(asking(labels))
	if !ok || r.OnUnavailable != controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL {
		p.t.Fatalf("%s: routed %v to %+v", labels, ok, r)
	}
	return r
}

// exhaust returns the IDs that a request gets if it retries until no proxy is left.
func (p labeledPool) exhaust(r *worker.Routing) string {
	var tried []string
	for {
		l, err := p.Pick(r, 0, tried)
		if err != nil {
			slices.Sort(tried)
			return strings.Join(tried, " ")
		}
		tried = append(tried, l.Proxy.ID)
		l.Release()
	}
}

func TestLabelsSelectProxies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := labeled("eu", "country=DE,city=Bad Homburg", "Country=de,city=Bonn", "country=FR,city=Paris,dodona.reuse=false", "country=IT", "country=DE")
		list[3].DeniedRoutings = []string{"all"}
		list[4].Health = controlplanev1.Health_HEALTH_SUSPECT
		p := startLabeled(t, append(list, labeled("unrouted", "country=US")...))
		for labels, want := range map[string]string{
			"country=de": "eu-000 eu-001 eu-004", "COUNTRY=De,city=bonn": "eu-001", "city=bad_homburg": "eu-000", "city=bad-homburg": "eu-000",
			"country=xx": "", "country=us": "", "country=de,city=paris": "", "country=": "", "isp=a": "", "dodona.reuse=false": "",
		} {
			r := p.route(labels)
			if got := p.exhaust(r); got != want || r.UnknownLabels != (want == "") {
				t.Errorf("%s: picked %q, unknown %v; want %q", labels, got, r.UnknownLabels, want)
			}
			if r.Whole() != p.View().Route(&worker.Request{}) || strings.Join(r.ProxyIDs(), " ") != want {
				t.Errorf("%s: lists %v, of %+v", labels, r.ProxyIDs(), r.Whole())
			}
		}
		if r := p.route("country=it"); !r.AllDenied || r.UnknownLabels {
			t.Errorf("a country that fails the URL check: %+v", r)
		}
		if keys := slices.Compact(slices.Clone(p.View().LabelKeys())); !slices.Equal(keys, []string{"country", "city"}) {
			t.Errorf("the keys are %v", keys)
		}
	})
}

func TestLabelsOutliveTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startLabeled(t, nil)
		german := p.route("country=de")
		if german.UnknownLabels {
			t.Error("an empty pool blames the labels")
		}
		list := labeled("eu", "country=DE,isp=a", "country=FR", "country=DE")
		p.replace(list)
		if got := p.exhaust(german); got != "eu-000 eu-002" {
			t.Errorf("picked %q in the next snapshot", got)
		}
		moved := proto.CloneOf(list[2])
		moved.Labels["country"] = "FR"
		for range 2 {
			p.replace([]*controlplanev1.Proxy{list[1], moved})
		}
		if _, err := p.PickProxy(german, moved.ProxyId); !errors.Is(err, worker.ErrNoProxy) || p.exhaust(german) != "" {
			t.Errorf("a proxy that has changed its country: %v", err)
		}
		if r := p.route("country=de,isp=a"); r.UnknownLabels || !r.Empty() || !slices.Contains(p.View().LabelKeys(), "isp") {
			t.Errorf("labels whose last proxy has left: %+v, keys %v", r, p.View().LabelKeys())
		}
	})
}

func TestLabelsKeepTheirRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := labeled("eu", "country=DE", "country=FR", "country=DE", "country=DE", "country=DE", "country=FR")
		p := startLabeled(t, list)
		var german []string
		for i := range 24 {
			for _, labels := range []string{"country=de", "country=fr"} {
				l, err := p.Pick(p.route(labels), 0, nil)
				if err != nil {
					t.Fatal(err)
				}
				l.Release()
				if labels == "country=de" {
					german = append(german, l.Proxy.ID)
				}
			}
			if slices.Contains(german[max(i-3, 0):i], german[i]) {
				t.Fatalf("four proxies took turns as %v", german)
			}
			p.replace(list)
		}
	})
}

func TestLabelsDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startLabeled(t, append(labeled("eu", "country=DE", "country=IT"), labeled("shared", "country=FR", "country=DE")...))
		before := p.route("country=de")
		p.d.down(hostA)
		after(t, 2*maxStale, "the grace period begins", p.InGrace)
		for _, r := range []*worker.Routing{before, p.route("country=de")} {
			if got := p.exhaust(r); got != "shared-001" {
				t.Errorf("picked %q", got)
			}
		}
		if r := p.route("country=it"); r.UnknownLabels || p.exhaust(r) != "" {
			t.Errorf("a country without shared proxies: %+v", r)
		}
	})
}

func TestInventedLabelsDoNotAccumulate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startLabeled(t, labeled("eu", "country=DE", "country=FR"))
		first := p.route("country=none")
		if p.route("Country=NONE") != first {
			t.Error("the routing is not cached")
		}
		for i := range 10_000 {
			p.route(fmt.Sprint("country=", i))
		}
		if p.route("country=none") == first || p.exhaust(p.route("country=de")) != "eu-000" {
			t.Error("the cache has no limit, or lost a country")
		}
	})
}
