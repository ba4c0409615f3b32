package chromium

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/cdproto/inspector"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
)

const (
	maxRequests   = 500
	maxExceptions = 20
	// An API call that takes longPoll may be waiting for an event.
	longPoll = 4 * time.Second
)

// A load records the events of one visit.
type load struct {
	ctx       context.Context
	cancel    context.CancelCauseFunc
	target    *chromedp.Target
	handler   browser.Handler
	handling  sync.WaitGroup
	testBlank bool

	mu          sync.Mutex
	events      browser.Events
	active      time.Time // of the latest activity
	requests    int
	repeats     map[string]int // by URL without its query
	inFlight    map[*browser.Request]time.Time
	announced   map[network.RequestID]browser.Resource
	waiting     []fetch.RequestID // withheld, and not yet failed
	provoked    bool              // a withheld request has failed
	afterSubmit bool
}

func newLoad(ctx context.Context, target *chromedp.Target, handler browser.Handler) *load {
	l := &load{
		target: target, handler: handler, active: time.Now(),
		repeats: map[string]int{}, inFlight: map[*browser.Request]time.Time{}, announced: map[network.RequestID]browser.Resource{},
	}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	return l
}

func (l *load) observe(event any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return
	}
	switch e := event.(type) {
	case *fetch.EventRequestPaused:
		l.intercept(e)
	case *network.EventRequestWillBeSent:
		l.announce(e)
	case *network.EventLoadingFailed:
		l.noteBlocked(e)
	case *network.EventWebSocketCreated:
		l.events.Streams = true
	case *runtime.EventExceptionThrown:
		l.noteException(e.ExceptionDetails)
	case *runtime.EventConsoleAPICalled:
		if e.Type == "error" && !l.provoked {
			l.noteLoggedError(e.Args)
		}
	case *page.EventFrameNavigated:
		if e.Frame.ParentID == "" {
			l.afterSubmit, l.active = false, time.Now()
		}
	case *page.EventNavigatedWithinDocument:
		l.afterSubmit = false
	case *page.EventLoadEventFired:
		l.active = time.Now()
	case *inspector.EventTargetCrashed:
		l.cancel(errCrashed)
	}
}

func (l *load) announce(e *network.EventRequestWillBeSent) {
	target, err := url.Parse(e.Request.URL)
	if err == nil && target.Host != "" && len(l.announced) < maxRequests {
		l.announced[e.RequestID] = browser.Resource{Kind: kinds[e.Type], URL: target}
	}
}

// noteBlocked records a request that the browser's own rules have stopped.
func (l *load) noteBlocked(e *network.EventLoadingFailed) {
	r := l.announced[e.RequestID]
	byPolicy := e.BlockedReason == "csp" || e.BlockedReason == "mixed-content"
	if byPolicy && r.Kind != "" {
		r.Problem = fmt.Sprintf("the browser blocks (%s)", e.BlockedReason)
		l.events.Resources = append(l.events.Resources, r)
	}
}

func (l *load) noteException(details *runtime.ExceptionDetails) {
	text := details.Text
	if thrown := details.Exception; thrown != nil {
		text = cmp.Or(thrown.Description, string(thrown.Value), text)
	}
	list := &l.events.Exceptions
	if l.provoked {
		list = &l.events.LateExceptions
	}
	addException(list, text)
}

// noteLoggedError records a call of console.error, and the exceptions that a script or a framework has
// caught and passed to it. The first of those is the call's text.
func (l *load) noteLoggedError(arguments []*runtime.RemoteObject) {
	l.events.LoggedErrors++
	var exception string
	var words []string
	for _, argument := range arguments {
		if argument.Subtype == "error" {
			addException(&l.events.CaughtExceptions, argument.Description)
			exception = cmp.Or(exception, argument.Description)
		}
		words = append(words, textOf(argument))
	}
	if text := cmp.Or(exception, strings.TrimSpace(strings.Join(words, " "))); text != "" {
		addException(&l.events.ConsoleErrors, text)
	}
}

func textOf(value *runtime.RemoteObject) string {
	var text string
	if json.Unmarshal(value.Value, &text) != nil {
		return cmp.Or(value.Description, string(value.Value))
	}
	return text
}

func addException(list *[]string, text string) {
	text, _, _ = strings.Cut(text, "\n")
	text = fmt.Sprintf("%.160s", text)
	if len(*list) < maxExceptions && !slices.Contains(*list, text) {
		*list = append(*list, text)
	}
}

func (l *load) touch() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.active = time.Now()
}

// beginSubmit forgets the events of the login page.
func (l *load) beginSubmit(formText string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = browser.Events{Submitted: true, FormText: formText}
	l.afterSubmit, l.provoked, l.active = true, false, time.Now()
	clear(l.repeats)
}

// quietFor returns the time since the page's last activity. Unless patient, it ignores long polls.
func (l *load) quietFor(patient bool) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r, began := range l.inFlight {
		if patient || r.Kind != browser.Data || time.Since(began) < longPoll {
			return 0
		}
	}
	return time.Since(l.active)
}

// finish waits for the handler's calls, and adds what only the document knows about its resources.
func (l *load) finish(shown reading) browser.Events {
	l.mu.Lock()
	l.cancel(nil)
	l.mu.Unlock()
	l.handling.Wait()
	l.events.Unfinished, l.events.Waited = shown.Unfinished, shown.Waited
	// A module or a style sheet also fails if one of its imports was withheld.
	lacksImport := func(kind browser.Kind) bool {
		return slices.ContainsFunc(l.events.Withheld, func(r browser.Resource) bool {
			return r.Kind == kind && !slices.Contains(shown.Rejected, r.URL.String())
		})
	}
	for i := range l.events.Resources {
		r := &l.events.Resources[i]
		switch address := r.URL.String(); {
		case r.Problem != "":
		case slices.Contains(shown.Rejected, address) && !lacksImport(r.Kind):
			r.Problem = "the browser rejects for its type, integrity or content"
		case slices.Contains(shown.EmptySheets, address):
			r.Problem = browser.NoRules
		}
	}
	return l.events
}
