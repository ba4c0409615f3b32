// Package forward lets a probe reach the application behind a TCP endpoint's mTLS port. For one check,
// it gives the plugin a local address whose connections it forwards. Package host connects it to the
// health checks. The plugin never gets the key.
package forward

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/internal/tunnel"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/worker/fault"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	success      = controlplanev1.HealthObservation_RESULT_SUCCESS
	failure      = controlplanev1.HealthObservation_RESULT_FAILURE
	inconclusive = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE

	maxAddresses = 10 // of one name
)

// A Forwarder is safe for concurrent use.
type Forwarder struct {
	identities identities
}

// New returns a forwarder. issue is nil if the host issues no identities.
func New(issue IssueFunc) *Forwarder {
	return &Forwarder{identities: identities{issue: issue, all: map[string]*credential{}}}
}

// Check is a [probe.Forwarder].
func (f *Forwarder) Check(ctx context.Context, config *structpb.Struct, req *pluginv1.CheckRequest, check probe.CheckFunc) (probe.Observation, error) {
	own, err := f.identities.get(ctx, req.Service)
	if err != nil {
		return checkPort(ctx, req, check, fmt.Sprint("the host has no identity for the probe: ", err))
	}
	began := time.Now()
	port, err := open(ctx, config, req, own)
	took := time.Since(began)
	if errors.Is(err, tunnel.ErrRefused) {
		return checkPort(ctx, req, check, fmt.Sprint("the endpoint does not admit probes, so its dona may require an upgrade: ", err))
	}
	if err != nil {
		seen := observe(ctx, err)
		if seen.Result == inconclusive {
			f.identities.doubt(req.Service)
		}
		seen.Latency = took
		return seen, nil
	}
	local := proto.CloneOf(req)
	local.EndpointAddress, local.ForwardedTo = port.Address(), req.EndpointAddress
	local.Timeout = durationpb.New(max(req.Timeout.AsDuration()-took, probe.MinTimeout))
	seen, err := check(ctx, local)
	portErr := port.Close()
	if portErr != nil && seen.Result == failure {
		return unknown(portErr.Error()), err
	}
	return seen, err
}

// checkPort checks the mTLS port itself, as an external checker would. A failure says nothing about the
// application, but a success can restore an endpoint whose port was closed.
func checkPort(ctx context.Context, req *pluginv1.CheckRequest, check probe.CheckFunc, reason string) (probe.Observation, error) {
	seen, err := check(ctx, req)
	if seen.Result != success {
		return unknown(reason), err
	}
	seen.Detail = line.Of("only dona's port was checked, because "+reason, probe.MaxDetail)
	return seen, err
}

// open tries each address of the endpoint, with a share of the check's time.
func open(ctx context.Context, config *structpb.Struct, req *pluginv1.CheckRequest, own *credential) (*tunnel.Forward, error) {
	deadline := time.Now().Add(req.Timeout.AsDuration())
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	host, port, err := net.SplitHostPort(req.EndpointAddress)
	if err != nil {
		return nil, err
	}
	addresses, err := resolve(ctx, config, host)
	if err != nil {
		return nil, err
	}
	for i, address := range addresses {
		attempt, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(addresses)-i))
		var opened *tunnel.Forward
		opened, err = tunnel.OpenForward(attempt, net.JoinHostPort(address.Unmap().String(), port), mtls.ClientConfig(own, req.Service))
		if err != nil && attempt.Err() != nil {
			err = attempt.Err()
		}
		cancel()
		responded := errors.Is(err, tunnel.ErrRefused) || errors.Is(err, tunnel.ErrNoApplication)
		if err == nil || responded {
			return opened, err
		}
	}
	return nil, err
}

// resolve applies the address rules of the built-in probes, but permits loopback. A user's plugin has
// no option for that, and only a server with the service's identity receives more than a handshake.
func resolve(ctx context.Context, config *structpb.Struct, host string) ([]netip.Addr, error) {
	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	allowed := config.GetFields()["allow"].GetListValue().AsSlice()
	for _, address := range addresses {
		switch class := target.ClassOf(address); class {
		case target.LinkLocal, target.Metadata:
			if !slices.Contains(allowed, any(class.String())) {
				return nil, fmt.Errorf("%s is denied: it is a %s address", address.Unmap(), class)
			}
		case target.Multicast, target.Reserved:
			return nil, fmt.Errorf("%s is denied: it is a %s address", address.Unmap(), class)
		}
	}
	return addresses[:min(len(addresses), maxAddresses)], err
}

// observe blames the endpoint only if it or its application is unreachable. A certificate that one side
// rejects may be a fault of the hosts.
func observe(ctx context.Context, err error) probe.Observation {
	class := fault.Class(err)
	if errors.Is(err, tunnel.ErrNoApplication) {
		class = controlplanev1.ErrorClass_ERROR_CLASS_REFUSED
	}
	ownFault := fault.Local(err) || errors.Is(err, tunnel.ErrNoLocalPort) || ctx.Err() != nil
	unreachable := class != controlplanev1.ErrorClass_ERROR_CLASS_TLS && class != controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL
	if ownFault || !unreachable {
		return unknown(fmt.Sprint("the host cannot connect over mTLS: ", err))
	}
	return probe.Observation{Result: failure, ErrorClass: class, Detail: line.Of(fault.Text(err), probe.MaxDetail)}
}

func unknown(reason string) probe.Observation {
	return probe.Observation{Result: inconclusive, Detail: line.Of(reason, probe.MaxDetail)}
}
