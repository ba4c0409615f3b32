package chromium

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/cdproto/target"
	"github.com/chromedp/chromedp"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

//go:embed page.js
var pageScript string

const (
	// A page is idle once it has loaded, and has been quiet for at least quietTime. If its content
	// is still missing, it must be quiet for contentTime.
	quietTime   = 400 * time.Millisecond
	contentTime = 3 * time.Second
	pollTime    = 100 * time.Millisecond
	// readTime is how long after browser.PageTime a page has to respond.
	readTime = 5 * time.Second
)

var errCrashed = errors.New("crashes its tab, or runs out of memory")

type tab struct {
	process *process
	ctx     context.Context
	close   func()
	target  *chromedp.Target
	current atomic.Pointer[load]
}

// A reading is the result of read in page.js.
type reading struct {
	browser.Page
	Rejected    []string `json:"rejected"`
	EmptySheets []string `json:"emptySheets"`
}

// Close ends the page while its events are still read, because a backlog would block the connection.
func (t *tab) Close() {
	ctx, cancel := context.WithTimeout(t.ctx, startTime)
	defer cancel()
	c := chromedp.FromContext(t.ctx)
	_ = send(ctx, c.Browser, target.DisposeBrowserContext, target.DisposeBrowserContextParams{BrowserContextID: c.BrowserContextID})
	t.close()
}

// dispatch must not wait for the browser, whose replies arrive through the same goroutine.
func (t *tab) dispatch(event any) {
	if dialog, ok := event.(*page.EventJavascriptDialogOpening); ok {
		// Accepting any other dialog could confirm an action.
		reply := page.HandleJavaScriptDialogParams{Accept: dialog.Type == page.DialogTypeBeforeunload}
		go func() { _ = send(t.ctx, t.target, page.HandleJavaScriptDialog, reply) }()
	}
	if l := t.current.Load(); l != nil {
		l.observe(event)
	}
}

func (t *tab) Open(v browser.Visit) (*browser.Page, error) {
	limit := browser.PageTime + readTime
	if v.Login != nil {
		limit += browser.PageTime
	}
	ctx, cancel := context.WithTimeout(t.ctx, limit)
	defer cancel()
	began := time.Now()
	l := newLoad(ctx, t.target, v.Handler)
	l.testBlank = v.TestBlank
	shown, err := t.visit(l, v)
	p := &shown.Page
	p.Events = l.finish(shown)
	p.Took = time.Since(began)
	if err != nil {
		p.Crash = "does not respond in a browser"
		if errors.Is(err, errCrashed) {
			p.Crash = errCrashed.Error()
		}
		return p, t.process.check()
	}
	if v.PictureWidth > 0 {
		p.Picture = t.screenshot(v.PictureWidth, v.ScrollTo...)
	}
	return p, nil
}

func (t *tab) visit(l *load, v browser.Visit) (shown reading, err error) {
	// Without this, the previous page's requests would count, and a new fragment would load nothing.
	if t.current.Load() != nil {
		if err := send(l.ctx, t.target, page.Navigate, page.NavigateParams{URL: "about:blank"}); err != nil {
			return shown, err
		}
		_ = t.evaluate(l.ctx, "true", new(bool)) // returns once that is shown
	}
	t.current.Store(l)
	began := time.Now()
	if err := send(l.ctx, t.target, page.Navigate, page.NavigateParams{URL: v.URL}); err != nil {
		return shown, errors.Join(context.Cause(l.ctx), err)
	}
	hasText := func(p reading) bool {
		isHidden := p.Covered || p.Blank && p.TextInWindow // it may still be fading in
		return len(p.Text) >= v.MinText && !isHidden
	}
	if v.Login == nil {
		return t.settle(l, began, hasText)
	}
	shown, err = t.settle(l, began, func(p reading) bool { return p.Password })
	if err != nil || !t.submit(l, v.Login, shown.Text) {
		return shown, err
	}
	return t.settle(l, time.Now(), func(p reading) bool { return !p.Password && hasText(p) })
}

// settle waits until the network and the main thread are idle, and then reads the page.
func (t *tab) settle(l *load, began time.Time, hasContent func(reading) bool) (shown reading, err error) {
	var firstIdle time.Time
	for backoff.Sleep(l.ctx, pollTime) == nil {
		patient := !firstIdle.IsZero()
		var loaded bool
		asked := time.Now()
		err := t.evaluate(l.ctx, "__dodona.idle()", &loaded) // fails while the page navigates
		// An animation can keep the main thread busy forever.
		wasBusy := time.Since(asked) > pollTime && time.Since(began) < browser.PageTime/4
		if err != nil || wasBusy {
			l.touch()
		}
		// A slow machine also has longer pauses between the steps of a page.
		required := min(max(quietTime, time.Since(began)/5), contentTime)
		if patient {
			required = contentTime
		}
		isLate := time.Since(began) > browser.PageTime
		isQuiet := l.quietFor(patient) >= required
		if isQuiet && l.failWithheld() {
			continue
		}
		isIdle := isQuiet && loaded
		if !isIdle && !isLate {
			continue
		}
		if t.evaluate(l.ctx, "__dodona.read()", &shown) != nil {
			continue
		}
		shown.Blank = l.testBlank && t.isBlank(l.ctx)
		switch {
		case patient:
			shown.Waited = time.Since(firstIdle)
		case !isLate && !hasContent(shown):
			firstIdle = time.Now()
			continue
		}
		shown.Unfinished = !isIdle
		return shown, nil
	}
	return shown, context.Cause(l.ctx)
}

func (t *tab) evaluate(ctx context.Context, expression string, result any) error {
	reply, err := cdp.Call(ctx, t.target, runtime.Evaluate, runtime.EvaluateParams{Expression: expression, AwaitPromise: new(true), ReturnByValue: new(true)})
	if err != nil {
		return err
	}
	if reply.ExceptionDetails != nil || reply.Result == nil {
		return errors.New("the page cannot be read")
	}
	return json.Unmarshal(reply.Result.Value, result)
}

// submit fills in the login form as a user would, and reports whether the page has one.
func (t *tab) submit(l *load, login *browser.Login, formText string) bool {
	fill := func(field, text string) bool {
		var focused bool
		err := t.evaluate(l.ctx, `__dodona.focus("`+field+`")`, &focused)
		return err == nil && focused && send(l.ctx, t.target, input.InsertText, input.InsertTextParams{Text: text}) == nil
	}
	if send(l.ctx, t.target, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true}) != nil {
		return false
	}
	if login.User != "" {
		fill("user", login.User) // some forms have no such field
	}
	if !fill("password", login.Password) {
		return false
	}
	_ = backoff.Sleep(l.ctx, quietTime) // for a script that enables the button
	l.beginSubmit(formText)
	enter := input.DispatchKeyEventParams{Type: "keyDown", Key: "Enter", Code: "Enter", Text: "\r", WindowsVirtualKeyCode: 13}
	_ = send(l.ctx, t.target, input.DispatchKeyEvent, enter) // the page may be gone before the reply
	enter.Type, enter.Text = "keyUp", ""
	_ = send(l.ctx, t.target, input.DispatchKeyEvent, enter)
	return true
}
