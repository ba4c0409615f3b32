package plugin

import (
	"context"
	"errors"
	"net"
	"regexp"
	"strings"
	"syscall"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/text/line"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/worker/fault"
)

// CheckError converts the error of a probe's connection or client library to its reply, as the
// built-in probes do. The result is INCONCLUSIVE if this machine or its name server is at fault.
// Any other error is a FAILURE, so return the probe's own errors from Check instead. ctx is the
// context of the check.
func CheckError(ctx context.Context, err error) *pluginv1.CheckReply {
	const inconclusive = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE
	result, class, text := controlplanev1.HealthObservation_RESULT_FAILURE, fault.Class(err), fault.Text(err)
	var httpStatus uint32
	if class == controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL {
		class, httpStatus = classOfStatus(err)
	}
	switch dns, isDNS := errors.AsType[*net.DNSError](err); {
	case errors.Is(ctx.Err(), context.Canceled):
		result, class, text = inconclusive, controlplanev1.ErrorClass_ERROR_CLASS_CANCELED, "the check was canceled"
	case isDNS:
		if class = controlplanev1.ErrorClass_ERROR_CLASS_DNS; !dns.IsNotFound {
			result = inconclusive
		}
	case ctx.Err() != nil, class == controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT:
		class, text = controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, "request timed out"
	case fault.Local(err), isLocalGRPCFault(err):
		result, class, text = inconclusive, controlplanev1.ErrorClass_ERROR_CLASS_UNSPECIFIED, "the probe could not run the check: "+text
	}
	return &pluginv1.CheckReply{Result: result, ErrorClass: class, Status: httpStatus, Detail: line.Of(withoutCredentials(text), 512)}
}

// The errors of HTTP, SQL and gRPC clients that have the server's status.
type (
	httpError interface {
		error
		StatusCode() int
	}
	sqlError interface {
		error
		SQLState() string
	}
	grpcError interface {
		error
		GRPCStatus() *status.Status
	}
)

// classOfStatus classifies an error without a network cause. It also returns the HTTP status, if any.
func classOfStatus(err error) (controlplanev1.ErrorClass, uint32) {
	if e, ok := errors.AsType[httpError](err); ok {
		if code := e.StatusCode(); code >= 300 && code <= 599 {
			return controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, uint32(code)
		}
	}
	if e, ok := errors.AsType[sqlError](err); ok {
		if e.SQLState() == "57014" { // query_canceled
			return controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, 0
		}
		return controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, 0
	}
	e, ok := errors.AsType[grpcError](err)
	switch {
	case !ok:
		return controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, 0
	case e.GRPCStatus().Code() == codes.DeadlineExceeded:
		return controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, 0
	case strings.Contains(e.Error(), syscall.ECONNREFUSED.Error()):
		return controlplanev1.ErrorClass_ERROR_CLASS_REFUSED, 0
	}
	return controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, 0
}

// isLocalGRPCFault reports whether this machine could not open a gRPC connection.
func isLocalGRPCFault(err error) bool {
	e, ok := errors.AsType[grpcError](err)
	return ok && localDialError.MatchString(e.Error())
}

var (
	// gRPC keeps only the text of a dial error.
	localDialError = regexp.MustCompile(`Error while dialing: .*(too many open files|network is unreachable|cannot assign requested address)`)
	userinfo       = regexp.MustCompile(`(://[^\s:/@'"]*:)[^\s'"]+@`)
	secret         = regexp.MustCompile(`(?i)((?:password|passwd|pwd|secret|token|key|signature)=)('[^']*'|[^\s&'"]+)`)
)

// withoutCredentials masks those of URLs and connection strings.
func withoutCredentials(text string) string {
	return secret.ReplaceAllString(userinfo.ReplaceAllString(text, "${1}***@"), "${1}***")
}
