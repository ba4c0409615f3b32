package notify

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

const testKey = "SECRETSECRETSECRETSECRETSECRET00"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func tempFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

// world is a store and the network, with the receivers "all" and "web".
type world struct {
	*testing.T
	store    store.Store
	releases releases

	mu       sync.Mutex
	status   int // of the receiver "web"; 0 = it hangs
	attempts int
	accepted map[string][]string
}

func inWorld(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		st := embedded.OpenMemory(embedded.Options{})
		t.Cleanup(func() { _ = st.Close() })
		test(&world{T: t, store: st, status: http.StatusOK, accepted: map[string][]string{}})
	})
}

func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	var e event
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
		return nil, err
	}
	w.mu.Lock()
	name, status := r.URL.Path[1:], http.StatusOK
	if name == "web" {
		status, w.attempts = w.status, w.attempts+1
	}
	if status == http.StatusOK {
		w.accepted[name] = append(w.accepted[name], e.Summary)
	}
	w.mu.Unlock()
	if status == 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: status, Body: http.NoBody, Header: http.Header{"Retry-After": {"100"}}}, nil
}

func (w *world) respond(status int) (attempts int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status = status
	return w.attempts
}

func (w *world) host(id string, shared bool) (n *Notifier, stop func()) {
	c, err := Load(tempFile(w.T, fmt.Sprintf(`receivers:
  - {name: all, url: "http://127.0.0.1/all", signing_key: %[1]s}
  - {name: web, url: "http://127.0.0.1/web", signing_key: whsec_%[1]s, services: [web*], events: [rollout.rollback, alarm.raised]}`, testKey)))
	must(w.T, err)
	for _, r := range c.receivers {
		r.client.Transport = w
	}
	set := &alarm.Set{}
	n = New(Options{
		Config: c, Store: w.store, Cluster: cluster.New(cluster.Options{Store: w.store, Shared: shared, HostID: id}), HostID: id,
		Alarms: set, Active: func(context.Context) (map[string][]alarm.Alarm, error) { return set.Active(), nil },
		Logger: hclog.NewNullLogger(), Registerer: prometheus.NewRegistry(),
	})
	n.Releases = &w.releases
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(ctx) })
	w.Cleanup(running.Wait)
	return n, func() { cancel(); running.Wait() }
}

func (w *world) rollBack(n *Notifier, services ...string) {
	must(w.T, w.store.Update(w.Context(), store.Hard, func(tx store.Tx) (err error) {
		for _, service := range services {
			err = errors.Join(err, n.enqueue(tx, &event{ID: service, Type: typeRollback, Service: service, Summary: service}))
		}
		return err
	}))
}

// expect checks what each receiver has accepted since the last call.
func (w *world) expect(after time.Duration, all, web string) {
	w.Helper()
	time.Sleep(after)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, want := range map[string]string{"all": all, "web": web} {
		if got := strings.Join(w.accepted[name], ","); got != want {
			w.Errorf("%s accepted %.200q, want %.200q", name, got, want)
		}
	}
	clear(w.accepted)
}

func TestHangingReceiverDelaysNothingAndCatchesUp(t *testing.T) {
	inWorld(t, func(w *world) {
		w.respond(0)
		a, stop := w.host("a", true)
		w.rollBack(a, "web1", "other", "web2")
		w.expect(time.Second, "web1,other,web2", "")
		w.host("b", true)
		w.expect(90*time.Second, "Dodona: notify alarm raised", "")
		stop()
		w.respond(http.StatusOK)
		w.expect(2*time.Minute, "Dodona: notify alarm resolved", "web1,web2")
	})
}

func TestRetryAfterAndRejectedEvents(t *testing.T) {
	for status, want := range map[int]string{http.StatusTooManyRequests: "web1,web2", http.StatusBadRequest: "web2"} {
		inWorld(t, func(w *world) {
			w.respond(status)
			n, _ := w.host("a", false)
			w.rollBack(n, "web1")
			w.expect(750*time.Second, "web1,Dodona: notify alarm raised", "")
			if attempts := w.respond(http.StatusOK); attempts < 7 || attempts > 8 {
				w.Errorf("%d attempts in 750 s, want one per 100 s", attempts)
			}
			w.rollBack(n, "web2")
			w.expect(3*time.Minute, "web2,Dodona: notify alarm resolved", want)
		})
	}
}

func TestQueueIsBounded(t *testing.T) {
	inWorld(t, func(w *world) {
		n, stop := w.host("a", false)
		stop()
		w.rollBack(n, "web-old")
		w.rollBack(n, strings.Fields(strings.Repeat("other ", keptEvents-1))...)
		w.rollBack(n, "web-new")
		n.o.Config.receivers = n.o.Config.receivers[1:]
		go func() { _ = n.Run(w.Context()) }()
		w.expect(time.Minute, "", "web-new")
	})
}

func TestAlarmIsAnnouncedOncePerCluster(t *testing.T) {
	inWorld(t, func(w *world) {
		a, stopA := w.host("a", true)
		b, stopB := w.host("b", true)
		reportAboutWeb(a, "checks of service web: 3 of 4 started failing")
		reportAboutWeb(b, "checks of service web: 4 of 4 started failing")
		w.expect(5*time.Second, "web: check alarm raised", "web: check alarm raised")
		stopA()
		w.expect(2*time.Minute, "", "")
		stopB()
		time.Sleep(5 * time.Minute)
		b, _ = w.host("b", true)
		w.expect(30*time.Second, "", "") // a restarted host needs time to find the cause again
		reportAboutWeb(b, "checks of service web: 2 of 3 started failing")
		w.expect(time.Minute, "", "")
		reportAboutWeb(b)
		w.expect(90*time.Second, "web: check alarm resolved", "")
	})
	if fingerprint("rollout", "service 1a: stuck") == fingerprint("rollout", "service 2b: stuck") {
		t.Error("the alarms of two services were merged")
	}
	certificate := func(text string) string { return fingerprint("certificate", "service web: the certificate of "+text) }
	if certificate("1a.test is missing: token abc") != certificate("1a.test is missing: token xyz") {
		t.Error("each failed order resolves the alarm of the previous one")
	}
	if certificate("1a.test is missing") == certificate("2b.test is missing") {
		t.Error("the alarms of two certificates were merged")
	}
}

func TestSlackMarkupStaysText(t *testing.T) {
	for reason, want := range map[string]string{
		"<!channel> <https://x.example|ok> *b* &lt;": "&lt;!channel&gt; &lt;https://x.example|ok&gt; *b* &amp;lt;",
		strings.Repeat("&", 4096):                    strings.Repeat("&amp;", maxReason-1) + "…",
	} {
		body, err := slackMessage(&event{Summary: "<!here>", Actor: "<@U1>", Reason: clip(reason)})
		must(t, err)
		var m struct {
			Blocks []struct{ Text struct{ Type, Text string } }
		}
		must(t, json.Unmarshal(body, &m))
		got := m.Blocks[1].Text
		if got.Type != "plain_text" || got.Text != want || utf8.RuneCountInString(got.Text) > 3000 || strings.Contains(string(body), `\u003c`) {
			t.Errorf("message: %.500s", body)
		}
	}
}

func TestPostKeepsURLsSecret(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		switch r.URL.RawQuery {
		case "redirect":
			http.Redirect(w, r, "/SECRET", http.StatusTemporaryRedirect)
		case "echo":
			http.Error(w, r.URL.Path, http.StatusNotFound)
		case "drop":
			panic(http.ErrAbortHandler)
		}
	}))
	defer server.Close()
	url, ca := tempFile(t, server.URL), tempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	c, err := Load(tempFile(t, fmt.Sprintf("receivers: [{name: a, format: slack, url: {file: %[1]q}, ca_file: %q}, {name: b, format: slack, url: {file: %[1]q}}]", url, ca)))
	must(t, err)
	for query, want := range map[string]string{"": "<nil>", "redirect": "307", "echo": "404", "drop": ""} {
		must(t, os.WriteFile(url, []byte("\ufeff"+server.URL+"/SECRET?"+query+" \r\n"), 0o600))
		for i, want := range []string{want, "ca_file"} {
			c.receivers[i].client.Timeout = time.Minute
			got := fmt.Sprint(c.receivers[i].post(t.Context(), &event{}, nil))
			if !strings.Contains(got, want) || (got == "<nil>") != (want == "<nil>") || strings.Contains(got, "SECRET") || strings.Contains(got, "127.") {
				t.Errorf("%q to receiver %d: %s, want %s", query, i, got, want)
			}
		}
	}
}

func TestLoadReportsEveryProblem(t *testing.T) {
	const valid = `format: slack, url: "http://127.0.0.1/SECRET"`
	cases := [][2]string{
		{`{name: a, url: "http://127.0.0.1/SECRET"}`, "requires signing_key"},
		{`{name: a, ` + valid + `}`, "repeats the name"},
		{`{name: b, format: slack, url: "127.0.0.1/SECRET"}`, "http://"},
		{`{name: c, format: slack, url: {env: DONA_TEST_UNSET}}`, "is not set"},
		{`{name: d, signing_key: SECRET00, ` + valid + `}`, "at least 24 bytes"},
		{`{name: e, services: [], ` + valid + `}`, "remove the key"},
		{`{name: f, services: null, ` + valid + `}`, "is empty"},
		{`{name: g, services: ["*-api"], ` + valid + `}`, "prefix"},
		{`{name: h, events: [rolback], ` + valid + `}`, "rollout.rollback"},
		{`http://127.0.0.1/SECRET`, "mapping"},
	}
	text := "receivers:"
	for _, c := range cases {
		text += "\n  - " + c[0]
	}
	_, err := Load(tempFile(t, text))
	for i, c := range cases {
		_, rest, _ := strings.Cut(fmt.Sprint(err), fmt.Sprintf("file:%d:", i+2))
		if line, _, _ := strings.Cut(rest, "\n"); !strings.Contains(line, c[1]) || strings.Contains(rest, "SECRET") {
			t.Fatalf("%s: want %q and no secret in:\n%v", c[0], c[1], err)
		}
	}
}

func TestPermanentRejectionsDoNotBlockTheQueue(t *testing.T) {
	for status, want := range map[int]string{
		http.StatusConflict: "web2", http.StatusUnsupportedMediaType: "web2",
		http.StatusUnauthorized: "web1,web2", http.StatusNotFound: "web1,web2", http.StatusBadGateway: "web1,web2",
	} {
		inWorld(t, func(w *world) {
			w.respond(status)
			n, _ := w.host("a", false)
			w.rollBack(n, "web1")
			w.expect(15*time.Minute, "web1,Dodona: notify alarm raised", "")
			w.respond(http.StatusOK)
			w.rollBack(n, "web2")
			w.expect(4*time.Minute, "web2,Dodona: notify alarm resolved", want)
		})
	}
}

func TestGoneDropsTheEventAndKeepsTheAlarm(t *testing.T) {
	inWorld(t, func(w *world) {
		w.respond(http.StatusGone)
		n, _ := w.host("a", false)
		w.rollBack(n, "web1", "web2")
		w.expect(5*time.Second, "web1,web2,Dodona: notify alarm raised", "")
		w.expect(time.Hour, "", "")
		if attempts := w.respond(http.StatusOK); attempts != 2 {
			w.Errorf("%d attempts, want one per event", attempts)
		}
		w.rollBack(n, "web3")
		w.expect(2*time.Minute, "web3,Dodona: notify alarm resolved", "web3")
	})
}
