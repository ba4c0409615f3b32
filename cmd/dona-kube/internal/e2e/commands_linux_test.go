package e2e

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These tests take each kubectl command from a real Event, in the phase that offers it, and run it.

const (
	goBack   = "to go back, run: "
	acceptIt = "to accept it, run: "
	revert   = "to revert the Deployment, use: "

	quickSteps = "dodona/rollout={step: 1s, steps: [100]}"
	longStep   = "dodona/rollout={step: 1h, steps: [20, 100]}"

	canaryWarnings = "RouteSuspected RouteSuspected Skipped Started"

	faultHeader    = "X-Fails-On"
	conflictHeader = "X-Conflicts"
	storeUsers     = 12
)

var (
	tokenLine = regexp.MustCompile(`(?m)^token\s+(\S+)`)
	// The route has a hash for a name until enough users have requested it.
	ordersHeadline = regexp.MustCompile(`^GET /(orders|#\w+) fails`)
)

var commandRows = map[string]func(store){
	"canary-undo": func(s store) {
		s.runOffered(s.warnDuringCanary(), goBack)
		s.expectReturnToV1(canaryWarnings)
	},
	"canary-paused": func(s store) {
		s.startCanaryOf("v2")
		s.run(s.kubectl("rollout pause deployment web"))
		s.breakOneOrder()
		message := s.awaitIncident()
		s.awaitRetryResult()
		s.runOffered(message, goBack)
		s.expectReturnToV1(canaryWarnings)
	},
	"canary-accept": func(s store) {
		s.expectAccepted(s.warnDuringCanary())
		s.awaitEvents(canaryWarnings)
	},
	"updating-undo": func(s store) {
		message := s.warnWithOldPods()
		s.runOffered(message, goBack)
		s.freeze(false)
		s.expectReturnToV1("Promoted RouteSuspected Skipped Started")
	},
	"updating-accept": func(s store) { s.expectAccepted(s.warnWithOldPods()) },
	"promoted-undo": func(s store) {
		s.runOffered(s.warnAfterPromotion(), goBack)
		s.expectReturnToV1("Promoted RouteSuspected Skipped Started")
	},
	"promoted-accept": func(s store) {
		message := s.warnAfterPromotion()
		s.annotate("dodona/accept=app:v9=failure:GET /orders")
		s.awaitWarning("InvalidAnnotation", "does not identify the version that serves")
		s.expectAccepted(message)
		s.awaitAlarm("")
	},
	// The Event is older than the next update, after which a plain undo would return to v2.
	"then-updated": func(s store) {
		message := s.warnAfterPromotion()
		s.startCanaryOf("v3")
		s.awaitCondition("Dodona is analyzing", "GET /orders")
		s.runOffered(message, acceptIt)
		s.awaitWarning("InvalidAnnotation", "the Deployment has been updated to")
		s.runOffered(message, goBack)
		s.expectReturnToV1("InvalidAnnotation Promoted RouteSuspected Skipped Started Started")
	},
	"two-releases": func(s store) {
		s.promoteV2()
		s.startCanaryOf("v3")
		s.breakOrders("v2")
		s.runOffered(s.awaitIncident(), goBack)
		s.expectReturnToV1("Promoted RouteSuspected Skipped Started Started")
	},
	"after-failure": func(s store) {
		message := s.warnAfterPromotion()
		s.startCanaryOf("v3")
		s.rollBack()
		s.runOffered(s.awaitEvent("Dodona rolled back"), revert)
		s.awaitComplete("v2")
		s.awaitCondition("ReplicaSet", "GET /orders")
		s.runOffered(message, acceptIt)
		s.awaitNoWarning()
		s.awaitEvents("Promoted RolledBack RouteSuspected Skipped Started Started")
	},
	"rollback": func(s store) {
		s.breakOrders("v2")
		s.startCanaryOf("v2")
		message := s.awaitEvent("Dodona rolled back")
		s.expectHeadline(message)
		s.awaitCondition("Dodona rolled back", "Dodona reports a failure")
		s.runOffered(message, "if that is intended, ")
		s.awaitService("another canary", func(status *donav1.StatusReply) bool {
			return status.Rollout.GetState() == donav1.RolloutStatus_STATE_PROGRESSING
		})
		s.runOffered(message, revert)
		s.awaitComplete("v1")
	},
	"retry": func(s store) {
		s.startCanaryOf("v2")
		s.rollBack()
		s.awaitFailure("requested by the test")
		s.annotate(quickSteps)
		s.runOffered(s.awaitEvent("stays rolled back"), "or run: ")
		s.awaitComplete("v2")
	},
	"stuck": func(s store) {
		s.requests.stop()
		s.annotate("dodona/rollout={step: 1s, progress_deadline: 10s}")
		s.setImage("v2")
		message := s.awaitEvent("the rollout exceeded its progress deadline")
		s.expectHeadline(message)
		s.runOffered(message, revert)
		s.awaitComplete("v1")
	},
	// Only the condition has the latest detail of a step.
	"hotfix": func(s store) {
		s.fault.Store(&fault{tag: "v1", users: storeUsers, everywhere: true})
		s.annotate("dodona/rollout={step: 1m, steps: [100], min_requests: 100000}")
		s.setImage("v2")
		s.runOffered(s.awaitCondition("Dodona is analyzing", "to skip the wait"), "to skip the wait, run: ")
		s.awaitComplete("v2")
	},
	"never-ready": func(s store) {
		s.freeze(true)
		s.setImage("v2")
		s.awaitCondition("Dodona is analyzing", "")
		s.annotate("dodona/skip-canary=app:v2")
		s.awaitCondition("Dodona has released", "waits for its pods")
		s.freeze(false)
		s.awaitComplete("v2")
		s.awaitCondition("ReplicaSet", "successfully progressed")
	},
}

func TestOfferedCommands(t *testing.T) {
	if _, err := exec.LookPath("kubectl"); err != nil {
		t.Skip("missing tool: kubectl")
	}
	r := install(t, false)
	r.manager.Kill()
	r.managerFlags = "--kube-api-qps 500 --kube-api-burst 500"
	r.startManager()
	names := slices.Sorted(maps.Keys(commandRows))
	r.enableCanaries(names...)
	root := app{release: r, kubelet: r.startFakeKubelet()}
	root.serveStore()
	r.startController()
	steps := map[string]func(app){}
	for i, name := range names {
		steps[name] = func(a app) { commandRows[name](a.openStore(8200 + i)) }
	}
	root.stage(t, "phase", steps)
}

// serveStore responds with a pod's image tag, or fails if the request names that tag.
func (a app) serveStore() {
	listener, err := net.Listen("tcp", ":8080")
	a.check(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tag, _ := a.kubelet.tags.Load(r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String())
		switch {
		case tag == r.Header.Get(faultHeader):
			w.WriteHeader(http.StatusInternalServerError)
		case r.Header.Get(conflictHeader) != "":
			w.WriteHeader(http.StatusConflict)
		}
		_, _ = fmt.Fprint(w, tag)
	})}
	go func() { _ = server.Serve(listener) }()
	a.Cleanup(func() { _ = server.Close() })
}

// A fault makes GET /orders, or every request, fail on one version for the first users.
type fault struct {
	tag        string
	users      int
	everywhere bool
	conflicts  bool // the other versions return 409 for those requests
}

// A store is an app whose requests all pass a proxy.
type store struct {
	app
	url      string
	fault    *atomic.Pointer[fault]
	requests *traffic
}

// openStore deploys v1, and starts its users.
func (a app) openStore(port int) store {
	a.Cleanup(func() {
		if a.Failed() {
			a.Log(a.run(a.kubectl("get events --field-selector source=dona-kube -o custom-columns=:firstTimestamp,:reason,:message")))
		}
	})
	a.deploy()
	address := fmt.Sprint("127.0.0.1:", port)
	token := tokenLine.FindStringSubmatch(a.run("dona --identity admin svid token create --service " + a.name))
	if token == nil {
		a.Fatal("dona printed no token")
	}
	a.run("dona svid issue --ca-file bundle.pem --token " + token[1] + " --out id-" + a.name)
	a.start("proxy-"+a.name, "dona", "--identity=id-"+a.name, "proxy", "--service="+a.name, "--listen="+address, "--trusted-proxy=127.0.0.0/8")
	s := store{app: a, url: "http://" + address, fault: new(atomic.Pointer[fault])}
	s.fault.Store(new(fault))
	s.awaitOK(s.url)
	paths := []string{"/", "/orders", "/", "/cart", "/"}
	s.requests = a.repeat(20, func(i int) string { return s.get(i%storeUsers, paths[i%len(paths)]) })
	return s
}

func (s store) get(user int, path string) string {
	req, err := http.NewRequest(http.MethodGet, s.url+path, nil)
	if err != nil {
		return err.Error()
	}
	req.Header.Set("X-Forwarded-For", fmt.Sprint("192.0.2.", user+1))
	if f := s.fault.Load(); user < f.users && (f.everywhere || path == "/orders") {
		req.Header.Set(faultHeader, f.tag)
		if f.conflicts {
			req.Header.Set(conflictHeader, "true")
		}
	}
	resp, err := visitor.Do(req)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = resp.Body.Close() }()
	body, _ := io.ReadAll(resp.Body) // a part matches no expected response
	return fmt.Sprintf("%d:%s", resp.StatusCode, body)
}

// breakOrders also makes the first user keep trying.
func (s store) breakOrders(tag string) {
	s.fault.Store(&fault{tag: tag, users: storeUsers})
	s.repeat(3, func(int) string { return s.get(0, "/orders") })
}

// breakOneOrder makes v2 fail one user, whose request does not work on v1 either. That proves
// nothing, so a canary continues with a warning.
func (s store) breakOneOrder() {
	s.fault.Store(&fault{tag: "v2", users: 1, conflicts: true})
	s.repeat(3, func(int) string { return s.get(0, "/orders") })
}

func (s store) startCanaryOf(tag string) {
	s.annotate(longStep)
	s.setImage(tag)
	s.awaitEvent("(app:" + tag + "): step 1 of")
}

func (s store) promoteV2() {
	s.annotate(quickSteps)
	s.setImage("v2")
	s.awaitEvent("was promoted")
	s.awaitComplete("v2")
}

func (s store) warnDuringCanary() string {
	s.startCanaryOf("v2")
	s.breakOneOrder()
	message := s.awaitIncident()
	s.awaitCondition("Dodona is analyzing", "Dodona reports a warning: GET /")
	s.awaitRetryResult()
	return message
}

// awaitRetryResult waits for the second Event of breakOneOrder, which would otherwise race with the next command.
func (s store) awaitRetryResult() {
	s.Helper()
	s.awaitWarning("RouteSuspected", " fails on both versions ")
}

func (s store) warnWithOldPods() string {
	s.annotate("dodona/rollout={step: 1s, steps: [{percent: 100, approve: true}]}")
	s.setImage("v2")
	approval := s.awaitEvent("awaits approval")
	s.freeze(true)
	s.runOffered(approval, "to continue, run: ")
	s.awaitPods("v1 3/3, v2 1/2")
	s.breakOrders("v2")
	return s.awaitIncident()
}

func (s store) warnAfterPromotion() string {
	s.promoteV2()
	s.awaitCondition("ReplicaSet", "successfully progressed")
	s.breakOrders("v2")
	message := s.awaitIncident()
	s.awaitCondition("ReplicaSet", "GET /orders")
	return message
}

func (s store) awaitIncident() string {
	s.Helper()
	message := s.awaitSelected("type=Warning,reason=RouteSuspected", " keeps failing on ")
	if !ordersHeadline.MatchString(message) || strings.Contains(message, " dona ") || len(message) > 1024 {
		s.Errorf("want a headline, only kubectl commands and at most 1 KiB: %s", message)
	}
	return message
}

// expectHeadline requires a message to begin with the headline of the host's summary.
func (s store) expectHeadline(message string) {
	s.Helper()
	s.awaitService("the headline of "+message, func(status *donav1.StatusReply) bool {
		return strings.HasPrefix(message, status.Rollout.GetSummary().GetHeadline()+". ")
	})
}

// awaitCondition returns the message of Progressing.
func (s store) awaitCondition(start, text string) (message string) {
	s.Helper()
	s.await("a condition with "+text, func() (bool, any) {
		message = s.progress().Message
		return strings.HasPrefix(message, start) && strings.Contains(message, text), message
	})
	c := s.progress()
	s.Logf("Progressing=%s (%s): %s", c.Status, c.Reason, message)
	return message
}

// runOffered runs the first command after a phrase in a message, as a user would paste it.
func (s store) runOffered(message, phrase string) {
	s.Helper()
	_, rest, _ := strings.Cut(message, phrase)
	_, rest, found := strings.Cut(rest, "kubectl -n ")
	if !found {
		s.Fatalf("no command follows %q in: %s", phrase, message)
	}
	arguments, _, _ := strings.Cut(rest, "; ")
	if out, err := s.command("env", "KUBECONFIG=kubeconfig", "sh", "-c", "kubectl -n "+arguments).CombinedOutput(); err != nil {
		s.Fatalf("kubectl -n %s: %v: %s", arguments, err, out)
	}
}

// expectReturnToV1 requires that the route works again, and that no Event was repeated.
func (s store) expectReturnToV1(events string) {
	s.Helper()
	s.awaitComplete("v1")
	s.fault.Store(&fault{tag: "v2", users: storeUsers})
	s.await("the route to work", func() (bool, any) {
		got := s.get(0, "/orders")
		return got == "200:v1", got
	})
	s.awaitCondition("ReplicaSet", "successfully progressed")
	s.awaitNoWarning()
	s.awaitEvents(events)
}

func (s store) expectAccepted(message string) {
	s.Helper()
	s.runOffered(message, acceptIt)
	s.awaitService("the difference to be accepted", func(status *donav1.StatusReply) bool {
		return classify.Covers(status.Rollout.GetAccepted(), "failure:GET /orders")
	})
	s.awaitNoWarning()
}

func (s store) awaitNoWarning() {
	s.Helper()
	s.awaitService("the warning to end", func(status *donav1.StatusReply) bool { return len(status.Rollout.GetWarnings()) == 0 })
	s.await("the condition to have no warning", func() (bool, any) {
		c := s.progress()
		return c.Status == corev1.ConditionTrue && !strings.Contains(c.Message, "GET /"), c
	})
}
