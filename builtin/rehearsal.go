package builtin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/chromium"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/internal/reach"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

const (
	// thumbnailWidth lets two screenshots fit into the evidence.
	thumbnailWidth = 400
	// browserWait is how long a rehearsal waits for its turn before the host must repeat it.
	browserWait  = 3 * time.Minute
	browserRetry = 10 * time.Second

	installRemedy = "install chromium-headless-shell and run dona setup SERVICE --browser, or set the chart's host.browser.image, or use explore: links"
	crashRemedy   = "check the machine's free memory and the browser's log (journalctl -u 'dona-browser@*'), or use explore: links"
)

// browserTurn allows one browser at a time, which limits the memory of concurrent releases.
var browserTurn = make(chan struct{}, 1)

type rehearsalAnalysis struct{}

type rehearsalConfig struct {
	LoginSecret string `json:"login_secret,omitempty" jsonschema:"writeOnly=true,description=set by the host for explore_login"`
}

func (rehearsalAnalysis) Configure(context.Context, rehearsalConfig) error { return nil }

func (rehearsalAnalysis) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	dial, err := fetch.WithMTLS(dialEndpoint, req.GetService(), req.GetRehearsal())
	if err != nil {
		reply := rehearsal.Missing(err.Error())
		reply.State = req.State
		return reply, nil
	}
	o := rehearsal.Options{Transport: fetch.NewTransport(dial)}
	if rehearse.HasOwnSecret(req.GetQuery(), req.GetService()) {
		c, _ := plugin.Config[rehearsalConfig](ctx)
		o.Secret = c.LoginSecret
	}
	if !rehearse.RequiresBrowser(req.GetRehearsal()) || len(req.StableAddresses) == 0 {
		return rehearsal.Run(ctx, o, req).Reply, nil
	}
	reply := rehearseInBrowser(ctx, o, req)
	if reply.Evidence == nil { // it has not run
		reply.State = req.State
	}
	return reply, nil
}

func rehearseInBrowser(ctx context.Context, o rehearsal.Options, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	waiting, cancel := context.WithTimeout(ctx, browserWait)
	defer cancel()
	select {
	case browserTurn <- struct{}{}:
		defer func() { <-browserTurn }()
	case <-waiting.Done():
		return rehearsal.Missing("waiting for the browser, which another rehearsal is using")
	}
	started, err := startBrowser(ctx)
	if err != nil {
		return withRemedy(rehearsal.Missing(err.Error()), installRemedy)
	}
	defer debug.FreeOSMemory() // the plugin then idles until the next release
	defer started.Close()
	o.Browser, o.Public = started, fetch.NewPublicTransport()
	o.Pictures, o.PictureWidth = 1, thumbnailWidth
	result := rehearsal.Run(ctx, o, req)
	if result.BrowserFailed && result.Reply.Verdict == donav1.Verdict_VERDICT_MISSING {
		return withRemedy(result.Reply, crashRemedy)
	}
	return result.Reply
}

func withRemedy(reply *pluginv1.EvaluateReply, remedy string) *pluginv1.EvaluateReply {
	reply.Detail += "; " + remedy
	reply.RetryAfter = durationpb.New(browserRetry)
	return reply
}

// startBrowser prefers the isolated service. It never runs a browser without a sandbox as the user
// who can read the host's keys.
func startBrowser(ctx context.Context) (browser.Browser, error) {
	if _, err := os.Stat(browser.ServicePath); err == nil {
		return chromium.Connect(ctx, browser.ServicePath)
	}
	program, err := browser.Find()
	if err != nil {
		return nil, err
	}
	return chromium.Launch(ctx, program)
}

// dialEndpoint applies the address rules of the probes.
func dialEndpoint(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := reach.Dialer{Policy: reach.Allowing(nil)}.DialUnbounded(ctx, address)
	var denied *reach.Refusal
	if errors.As(err, &denied) && denied.Class != "" { // its advice is for a probe
		return nil, fmt.Errorf("%.80q is denied: set plugins.analysis.%s.env.%s to %s in the host's configuration", denied.What, rehearse.Provider, ProbeAllow, denied.Class)
	}
	return conn, err
}
