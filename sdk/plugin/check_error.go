package plugin

import (
	"context"
	"errors"
	"net"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin/line"
	"github.com/dodona-project/dodona/sdk/worker/fault"
)

// CheckError converts a probe's network error to its reply, as the built-in probes do. The result
// is FAILURE if the target is at fault: it is unreachable or slow, or violates the protocol. It is
// INCONCLUSIVE if this machine or its name server is. ctx is the context of the check.
func CheckError(ctx context.Context, err error) *pluginv1.CheckReply {
	const inconclusive = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE
	result, class, text := controlplanev1.HealthObservation_RESULT_FAILURE, fault.Class(err), fault.Text(err)
	switch dns, isDNS := errors.AsType[*net.DNSError](err); {
	case errors.Is(ctx.Err(), context.Canceled):
		result, class, text = inconclusive, controlplanev1.ErrorClass_ERROR_CLASS_CANCELED, "the check was canceled"
	case isDNS:
		if class = controlplanev1.ErrorClass_ERROR_CLASS_DNS; !dns.IsNotFound {
			result = inconclusive
		}
	case ctx.Err() != nil, class == controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT:
		class, text = controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, "request timed out"
	case fault.Local(err):
		result, class, text = inconclusive, controlplanev1.ErrorClass_ERROR_CLASS_UNSPECIFIED, "the probe could not run the check: "+text
	}
	return &pluginv1.CheckReply{Result: result, ErrorClass: class, Detail: line.Of(text, 512)}
}
