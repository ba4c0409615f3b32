package plugintest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/probe"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// lateLogWait lets a plugin log the errors of work that it did not wait for, such as a promise.
const lateLogWait = 250 * time.Millisecond

// Call starts a plugin and sends it whichever request matches its kind, with the
// configuration in evaluate.Query. It returns the reply as a host would interpret it,
// an *EvaluateReply or a *CheckReply, and the plugin's log.
func Call(ctx context.Context, t Target, evaluate *pluginv1.EvaluateRequest, check *pluginv1.CheckRequest) (reply proto.Message, log []string, err error) {
	if t, err = t.check(); err != nil {
		return nil, nil, err
	}
	s, err := open(ctx, t)
	if err != nil {
		return nil, startOutput(err), err
	}
	defer func() {
		if s.process != nil && !t.part {
			time.Sleep(lateLogWait)
		}
		s.close()
		log, _ = s.output()
	}()
	switch s.id.Kind {
	case plugins.KindAnalysis:
		ctx, cancel := context.WithTimeout(ctx, time.Duration(evaluate.GetQuery().GetTimeoutMs())*time.Millisecond+probe.Slack)
		defer cancel()
		raw := new(pluginv1.EvaluateReply)
		m, err := analysis.New(recorder{s, raw}).Evaluate(ctx, s.id.Name, evaluate)
		raw.Verdict, raw.Detail, raw.Evidence = m.Verdict, m.Detail, m.Evidence
		return raw, nil, err
	case plugins.KindProbe:
		if check.GetEndpointAddress() == "" && check.GetProxy() == nil {
			return nil, nil, errors.New("a probe requires the address of an endpoint")
		}
		o, err := probe.New(s).Check(ctx, s.id.Name, evaluate.GetQuery().GetConfig(), check)
		return &pluginv1.CheckReply{Result: o.Result, Latency: durationpb.New(o.Latency), ErrorClass: o.ErrorClass, Detail: o.Detail, Status: o.Status}, nil, err
	}
	return nil, nil, fmt.Errorf("%s is not an analysis or probe plugin", s.id)
}

// A recorder copies the reply of a call, because a MISSING measurement omits the value.
type recorder struct {
	*session
	reply proto.Message
}

func (r recorder) Call(ctx context.Context, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error) {
	return r.session.Call(ctx, id, in, method, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return do(ctx, recordingConn{conn, r.reply})
	})
}

type recordingConn struct {
	grpc.ClientConnInterface
	reply proto.Message
}

func (c recordingConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
	proto.Merge(c.reply, reply.(proto.Message))
	return err
}
