// Package chromium opens the pages of a rehearsal in Chromium or Chrome. It speaks the DevTools
// protocol over a pipe, so the browser has no port, and exits when this process does.
package chromium

import (
	"context"
	"errors"
	"fmt"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
)

const (
	// startTime limits the start of the browser, and of a tab.
	startTime = time.Minute

	windowWidth  = 1280
	windowHeight = 800
)

// flags apply however the browser is started.
var flags = []string{
	"headless", "remote-debugging-pipe", "no-first-run", "mute-audio", "password-store=basic", "use-mock-keychain",
	"enable-logging=stderr", "log-level=3", // or it would log the console messages of pages

	// A request that is not intercepted fails, because no name or address resolves.
	"host-resolver-rules=MAP * ~NOTFOUND", "no-proxy-server", "block-new-web-contents",
	"force-webrtc-ip-handling-policy=disable_non_proxied_udp", "webrtc-ip-handling-policy=disable_non_proxied_udp",
	"disable-background-networking", "disable-component-update", "disable-sync", "disable-extensions", "disable-breakpad",

	// Every tab runs at full speed, in as few processes as possible.
	"disable-background-timer-throttling", "disable-backgrounding-occluded-windows", "disable-renderer-backgrounding",
	"disable-gpu", "disable-dev-shm-usage", "disable-site-isolation-trials", "force-prefers-reduced-motion",
	"disable-features=BackForwardCache,SpareRendererForSitePerProcess,LocalNetworkAccessChecks,HttpsUpgrades,MediaRouter,Translate",
	"enable-features=NetworkServiceInProcess2", "js-flags=--max-old-space-size=256 --optimize-for-size",
}

var errStopped = errors.New("the browser has crashed, or does not respond")

// A process is a running browser.
type process struct {
	ctx  context.Context
	stop func()
}

// start takes a context with an allocator, and a function that releases that.
func start(allocator context.Context, release func()) (browser.Browser, error) {
	// The library's messages may quote a page.
	ctx, cancel := chromedp.NewContext(allocator, chromedp.WithLogf(func(string, ...any) {}))
	p := &process{ctx: ctx, stop: release}
	timeout := time.AfterFunc(startTime, release)
	defer timeout.Stop()
	context.AfterFunc(allocator, cancel)
	if _, err := chromedp.Targets(ctx); err != nil {
		release()
		return nil, err
	}
	return p, nil
}

func (p *process) Close() { p.stop() }

// check returns an error unless the browser itself still responds.
func (p *process) check() error {
	ctx, cancel := context.WithTimeout(p.ctx, startTime/2)
	defer cancel()
	if _, err := chromedp.Targets(ctx); err != nil {
		return errStopped
	}
	return nil
}

func (p *process) NewTab() (browser.Tab, error) {
	t := &tab{process: p}
	t.ctx, t.close = chromedp.NewContext(p.ctx, chromedp.WithNewBrowserContext(), chromedp.WithListener(t.dispatch))
	timeout := time.AfterFunc(startTime, t.close)
	defer timeout.Stop()
	if err := t.prepare(); err != nil {
		t.close()
		return nil, fmt.Errorf("%w: %w", errStopped, err)
	}
	return t, nil
}

func (t *tab) prepare() error {
	if err := chromedp.Do(t.ctx); err != nil {
		return err
	}
	c := chromedp.FromContext(t.ctx)
	t.target = c.Target
	noDownloads := cdpbrowser.SetDownloadBehaviorParams{Behavior: cdpbrowser.SetDownloadBehaviorBehaviorDeny, BrowserContextID: c.BrowserContextID}
	window := emulation.SetDeviceMetricsOverrideParams{Width: windowWidth, Height: windowHeight, DeviceScaleFactor: 1}
	return errors.Join(
		// The library would copy every change of the document.
		t.target.Call(t.ctx, "CSS.disable", nil, nil),
		t.target.Call(t.ctx, "DOM.disable", nil, nil),
		send(t.ctx, c.Browser, cdpbrowser.SetDownloadBehavior, noDownloads),
		send(t.ctx, t.target, emulation.SetDeviceMetricsOverride, window),
		send(t.ctx, t.target, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: pageScript}),
		send(t.ctx, t.target, fetch.Enable, fetch.EnableParams{}),
	)
}

// send runs a command whose result is not required.
func send[P, R any](ctx context.Context, s cdp.Session, command cdp.Command[P, R], params P) error {
	return s.Call(ctx, command.Method, params, nil)
}
