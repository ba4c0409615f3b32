// Package probe calls a probe plugin for one check of a proxy or an endpoint, and validates
// the response. The host's checker and proxy-checker call it once per attempt, and host/healthcheck
// decides on health.
//
// A fault of the plugin or the host never counts for or against the target. An unavailable
// plugin, a late or invalid response, and a success after the timeout are all INCONCLUSIVE.
package probe

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Bounds of a check.
const (
	MinTimeout = time.Millisecond
	MaxTimeout = plugins.CheckDeadline - Slack

	// Slack is how much longer than its timeout a check may be on its way: the
	// plugin answers that nothing came, instead of being late itself.
	Slack = time.Second

	MaxDetail       = 1 << 10 // bytes, one line
	MaxURL          = 2 << 10 // bytes
	MaxExpectStatus = 64      // codes of one request
)

// checkOptions are those of every call, made once.
var checkOptions = []grpc.CallOption{grpc.StaticMethod()}

// Caller carries calls to plugins; *plugins.Host is one.
type Caller interface {
	CallWithin(ctx context.Context, within time.Duration, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error)
	Validate(ctx context.Context, id plugins.ID, config *structpb.Struct) error
	Reject(id plugins.ID, reason, detail string) *plugins.AnswerError
}

// A Facade may be used concurrently.
type Facade struct {
	caller Caller
}

// New returns a facade over caller.
func New(caller Caller) *Facade { return &Facade{caller: caller} }

// An Observation is what one check saw.
type Observation struct {
	Result      controlplanev1.HealthObservation_Result // SUCCESS, FAILURE or INCONCLUSIVE, never UNSPECIFIED
	Latency     time.Duration                           // 0 to timeout + Slack; set with SUCCESS and FAILURE
	ErrorClass  controlplanev1.ErrorClass               // always set with FAILURE, never with SUCCESS
	Detail      string                                  // one line for people, never empty when inconclusive by an error
	EgressIP    netip.Addr                              // of an EGRESS check; the zero Addr without one
	Status      uint32                                  // HTTP status of the target, 100 to 599; 0 without one
	Protocol    controlplanev1.Proxy_Protocol           // detected by a successful check of a proxy with protocol_hint; else 0
	SiteFailure controlplanev1.SiteFailure              // of a failed EGRESS or TARGET check; else 0

	// Which plugin checked.
	Plugin  string
	Version string
	Digest  string // sha256:<hex>
}

// A RequestError says that a check cannot be asked for as it is; no plugin was
// called.
type RequestError struct {
	Field string // of the request
	Text  string // continues the field: "is 0s: allowed are …"
}

func (e *RequestError) Error() string { return "check request: " + e.Field + " " + e.Text }

// Check has a plugin make one check with a configuration; nil is none. The
// request has exactly one of proxy and endpoint_address, a level, and a timeout
// of MinTimeout to MaxTimeout; the plugin is waited for that long and Slack. The
// instance is made of the configuration; req.instance_id is ignored. req is not
// changed.
//
// An error always comes with an observation that is INCONCLUSIVE and says it.
// Errors: *RequestError and those of plugins.Host.Call; plugins.ErrAway in
// particular comes at once when the plugin is not ready.
func (f *Facade) Check(ctx context.Context, plugin string, config *structpb.Struct, req *pluginv1.CheckRequest) (Observation, error) {
	if err := checkRequest(req); err != nil {
		return inconclusive(plugin, err), err
	}
	call := func(ctx context.Context, req *pluginv1.CheckRequest) (Observation, error) {
		return f.call(ctx, plugin, config, req)
	}
	if forward := ForwarderOf(ctx); forward != nil {
		return forward(ctx, config, req, call)
	}
	return call(ctx, req)
}

func (f *Facade) call(ctx context.Context, plugin string, config *structpb.Struct, req *pluginv1.CheckRequest) (Observation, error) {
	id := plugins.ID{Kind: plugins.KindProbe, Name: plugin}
	fail := func(err error) (Observation, error) {
		err = fmt.Errorf("check %s by probe %s: %w", target(req), plugin, err)
		return inconclusive(plugin, err), err
	}
	in := plugins.InstanceFor("check", config)
	send := &pluginv1.CheckRequest{
		InstanceId: in.ID, Proxy: req.GetProxy(), EndpointAddress: req.GetEndpointAddress(), Credential: req.GetCredential(),
		Level: req.GetLevel(), Url: req.GetUrl(), Timeout: req.GetTimeout(), ExpectStatus: req.GetExpectStatus(),
		Service: req.GetService(), Variant: req.GetVariant(), Labels: req.GetLabels(), ForwardedTo: req.GetForwardedTo(),
	}
	ctx = plugins.WithSecrets(ctx, secrets(req.GetCredential())...)
	var reply *pluginv1.CheckReply
	var took time.Duration
	who, err := f.caller.CallWithin(ctx, req.GetTimeout().AsDuration()+Slack, id, in, "Check", func(ctx context.Context, conn grpc.ClientConnInterface) error {
		began := time.Now()
		reply = new(pluginv1.CheckReply)
		err := conn.Invoke(ctx, pluginv1.Probe_Check_FullMethodName, send, reply, checkOptions...)
		took = time.Since(began)
		return err
	})
	if err != nil {
		return fail(err)
	}
	reply.Detail, reply.EgressIp = who.Redact(plugins.HideSecrets(ctx, reply.Detail)), redactInvalidIP(who, reply.EgressIp)
	if send.Proxy == nil && len(send.ExpectStatus) == 0 && reply.Status >= 400 {
		// The configuration of an endpoint's probe can accept an error status, such as 401.
		for _, code := range config.GetFields()["expect_status"].GetListValue().GetValues() {
			send.ExpectStatus = append(send.ExpectStatus, uint32(code.GetNumberValue()))
		}
	}
	o, bad := check(send, reply, took)
	if bad != nil {
		return fail(f.caller.Reject(id, bad.reason, bad.detail))
	}
	if host, ok := f.caller.(*plugins.Host); ok {
		if o.Result == notConclusive {
			host.Failed(id, "inconclusive check of "+target(req)+": "+o.Detail)
		} else if o.Detail != strings.TrimSpace(reply.Detail) {
			host.Repaired(id, "detail is not one printable line of at most 1 KiB")
		}
	}
	o.Plugin, o.Version, o.Digest = who.Name, who.Version, who.Digest
	return o, nil
}

// Validate checks a configuration for the plugin. Errors: plugins.ErrUnknown,
// *plugins.ConfigError, and plugins.ErrAway when the plugin was never seen.
func (f *Facade) Validate(ctx context.Context, plugin string, config *structpb.Struct) error {
	return f.caller.Validate(ctx, plugins.ID{Kind: plugins.KindProbe, Name: plugin}, config)
}

func inconclusive(plugin string, err error) Observation {
	return Observation{Result: controlplanev1.HealthObservation_RESULT_INCONCLUSIVE, Detail: line.Of(err.Error(), MaxDetail), Plugin: plugin}
}

// secrets are what no log may show of a credential: the password, and how a proxy
// is told it (RFC 7617).
func secrets(c *controlplanev1.Credential) []string {
	if c.GetPassword() == "" {
		return nil
	}
	return []string{c.GetPassword(), base64.StdEncoding.EncodeToString([]byte(c.GetUsername() + ":" + c.GetPassword()))}
}

// target names what is checked, for errors; credentials are no part of it.
func target(req *pluginv1.CheckRequest) string {
	if p := req.GetProxy(); p != nil {
		return fmt.Sprintf("proxy %.64q", p.GetProxyId())
	}
	return fmt.Sprintf("endpoint %.64q", req.GetEndpointAddress())
}

// redactInvalidIP masks text that an error message is going to quote.
func redactInvalidIP(who plugins.Identity, text string) string {
	if text == "" {
		return ""
	}
	if _, err := netip.ParseAddr(text); err == nil {
		return text
	}
	return who.Redact(text)
}
