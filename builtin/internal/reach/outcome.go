package reach

import (
	"context"
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/internal/text/line"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
	"github.com/dodona-project/dodona/sdk/worker/fault"
)

const maxLine = 512 // bytes of a text for people

// Good is a success, with the HTTP status if there was one.
func Good(status int, detail string) *pluginv1.CheckReply {
	return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS, Status: uint32(status), Detail: line.Of(detail, maxLine)}
}

// Bad is a failure of the target.
func Bad(class controlplanev1.ErrorClass, format string, args ...any) *pluginv1.CheckReply {
	return &pluginv1.CheckReply{
		Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: class, Detail: line.Of(fmt.Sprintf(format, args...), maxLine),
	}
}

// Unclear says nothing about the target.
func Unclear(class controlplanev1.ErrorClass, format string, args ...any) *pluginv1.CheckReply {
	r := Bad(class, format, args...)
	r.Result = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE
	return r
}

// Failed is plugin.CheckError with the errors of this package.
func Failed(ctx context.Context, err error) *pluginv1.CheckReply {
	if refused, ok := errors.AsType[*Refusal](err); ok {
		return Unclear(controlplanev1.ErrorClass_ERROR_CLASS_POLICY, "%s", refused.Error())
	}
	if errors.Is(err, ErrTooMuch) && ctx.Err() == nil {
		return Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "%s", fault.Text(err))
	}
	return plugin.CheckError(ctx, err)
}
