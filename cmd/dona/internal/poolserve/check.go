package poolserve

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/builtin/probe/proxy"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/host/pool/source"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Working is a proxy that passed its check.
type Working struct {
	URL       string `json:"url"` // with the credentials from the list
	Protocol  string `json:"protocol"`
	Host      string `json:"host"`
	Port      uint16 `json:"port"`
	LatencyMs int64  `json:"latency_ms"`
}

// checked is the result for one proxy.
type checked struct {
	proxylist.Entry
	reply   *pluginv1.CheckReply
	latency time.Duration
}

// piped serves a list that can be read only once, so that its credentials stay off the disk.
type piped []byte

func (p piped) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(p))}, nil
}

// ReadList reads the list once, as a host does, but without an upstream's size limit.
func (s *Setup) ReadList(ctx context.Context, progress func(string)) ([]proxylist.Entry, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o := source.Options{
		Dir: s.listDir, Secrets: s.resolver(),
		Report:  func(st source.Status) { cancel(errors.New(withFlagHint(st.Problem))) },
		Changed: func(string, *source.List) { cancel(nil) },
	}
	if s.piped != nil {
		o.Client = &http.Client{Transport: s.piped}
	}
	keeper := source.NewKeeper(o)
	keeper.Keep(s.config)
	keeper.Run(proxycheck.WithWholeList(ctx))
	list := keeper.List(upstreamName)
	if list == nil {
		return nil, context.Cause(ctx)
	}
	status := &controlplanev1.SourceStatus{ReadAt: timestamppb.Now(), Layout: list.Layout, Accepted: uint32(len(list.Entries)), Rejected: uint32(len(list.Rejected) + list.Dropped)}
	for _, r := range list.Rejected {
		status.RejectedLines = append(status.RejectedLines, r.String())
	}
	for _, line := range render.Source(&controlplanev1.UpstreamAvailability{Upstream: upstreamName, Source: status}) {
		progress(withFlagHint(line))
	}
	return list.Entries, nil
}

func (s *Setup) resolver() *secret.Resolver {
	return secret.NewResolver("", func(name string) (string, bool) {
		if i := slices.IndexFunc(s.secrets, func(v hostSecret) bool { return v.variable == name }); i >= 0 {
			return s.secrets[i].value, true
		}
		return os.LookupEnv(name)
	})
}

// Check fetches Options.CheckURL, which must be set, through each proxy, and calls found for
// those that pass. It stops early if ctx ends or found fails.
func (s *Setup) Check(ctx context.Context, entries []proxylist.Entry, progress func(string), found func(Working) error) error {
	check, err := s.checker()
	if err != nil {
		return err
	}
	settings := s.config.Upstreams[0].Check
	concurrency := min(int(settings.MaxInFlight), maxChecks())
	return newSchedule(entries, settings.Adaptive, progress).run(ctx, concurrency, check, found)
}

// run performs the scheduled checks, and reports their progress and a summary.
func (s *schedule) run(ctx context.Context, concurrency int, check func(context.Context, proxylist.Entry) checked, found func(Working) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, tick := make(chan checked, concurrency), time.NewTicker(time.Second)
	defer tick.Stop()
	failures, working := map[string][]checked{}, 0
	for inFlight, done := 0, 0; done < s.total; {
		for ; inFlight < concurrency; inFlight++ {
			next, ok := s.start()
			if !ok {
				break
			}
			go func() {
				if backoff.Sleep(ctx, next.delay) == nil {
					results <- check(ctx, next.Entry)
				}
			}()
		}
		var final []checked
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			s.progress(fmt.Sprintf("checked %d of %d, %d working", done, s.total, working))
		case c := <-results:
			inFlight--
			final = s.finish(c)
		}
		done += len(final)
		for _, c := range final {
			if c.reply.Result != controlplanev1.HealthObservation_RESULT_SUCCESS {
				kind := c.cause() + c.hint()
				failures[kind] = append(failures[kind], c)
				continue
			}
			working++
			if err := found(c.working()); err != nil {
				return err
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(failures)) {
		first := failures[kind][0]
		s.progress(fmt.Sprintf("%d failed (%s), such as %s: %s (line %d)%s", len(failures[kind]), first.cause(), first.Address(), first.reply.Detail, first.Line, first.hint()))
	}
	s.progress(fmt.Sprintf("%d of %d proxies passed", working, s.total))
	return nil
}

// checker returns a function that runs the host's probe with the pool's settings.
func (s *Setup) checker() (func(context.Context, proxylist.Entry) checked, error) {
	u := s.config.Upstreams[0]
	var config proxy.Config
	text, err := json.Marshal(u.Check.ProbeConfig)
	if err := cmp.Or(err, json.Unmarshal(text, &config), config.Check()); err != nil {
		return nil, err
	}
	page := s.config.Routings[0].Targets[0]
	config.ExpectBody = page.ExpectBody
	agent, _ := u.Check.ProbeConfig["user_agent"].(string)
	return func(ctx context.Context, e proxylist.Entry) checked {
		ctx, cancel := context.WithTimeout(proxycheck.WithUserAgent(ctx, agent), s.checkTimeout)
		defer cancel()
		login, began := cmp.Or(e.Credential, s.proxyLogin), time.Now()
		reply := proxy.Probe{}.CheckWith(ctx, config, &pluginv1.CheckRequest{
			Level: controlplanev1.CheckLevel_CHECK_LEVEL_TARGET, Url: page.URL, Timeout: durationpb.New(s.checkTimeout),
			Proxy:      &controlplanev1.Proxy{Protocol: e.Protocol, ProtocolHint: !e.Scheme, Host: e.Host, Port: uint32(e.Port)},
			Credential: &controlplanev1.Credential{Username: login.Username(), Password: login.Password()},
		})
		if login.Password() != "" { // a proxy may echo it
			reply.Detail = strings.ReplaceAll(reply.Detail, login.Password(), "***")
		}
		return checked{e, reply, time.Since(began)}
	}, nil
}

// cause spells the error class as a host does.
func (c checked) cause() string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(c.reply.ErrorClass.String(), "ERROR_CLASS_"), "_", " "))
}

func (c checked) hint() string { return checkHint("("+c.cause()+") "+c.reply.Detail, c.Protocol) }

func (c checked) working() Working {
	protocol := strings.ToLower(strings.TrimPrefix(cmp.Or(c.reply.Protocol, c.Protocol).String(), "PROTOCOL_"))
	u := url.URL{Scheme: protocol, Host: c.Address()}
	if c.Credential.Username() != "" {
		u.User = url.UserPassword(c.Credential.Username(), c.Credential.Password())
	}
	return Working{u.String(), protocol, c.Host, c.Port, c.latency.Milliseconds()}
}
