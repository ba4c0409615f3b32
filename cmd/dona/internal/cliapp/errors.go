package cliapp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"syscall"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Exit codes, which all Dodona programs share.
const (
	ExitOK          = 0
	ExitFailed      = 1   // the host rejected the call or is unavailable, or output failed
	ExitUsage       = 2   // the command line or the request is invalid
	ExitConfig      = 3   // an environment variable or a file is invalid
	ExitRefused     = 4   // a safety check failed, such as that of a data directory
	ExitUnverified  = 5   // verification failed
	ExitInterrupted = 130 // a signal canceled the command
)

// Exit codes of dona run and of watches.
const (
	ExitRolledBack  = 6  // dona run: the variant was rolled back or aborted
	ExitSuperseded  = 7  // a newer variant replaced the watched one before its verdict
	ExitApproval    = 8  // the rollout awaits approval
	ExitLost        = 9  // no host was available, so the result is unknown
	ExitWaitExpired = 10 // --max-wait expired
)

// ExitInconclusive means that dona compare found no page that works on the old version, or that
// dona attest verify cannot tell whether calls left a boundary.
const ExitInconclusive = 11

const (
	kindPipe = "PIPE"
	// KindReported suppresses the JSON error object, because stdout already has the result.
	KindReported = "TOLD"
)

// Error is an error with an exit code.
type Error struct {
	Exit    int
	Kind    string // for scripts: a gRPC code's name, USAGE, CONFIG, AWAY, ENDED, OUTPUT, INTERRUPTED
	Message string // one line that tells the user what to do

	Seq   uint64 // first audit entry that failed verification, or 0
	Cause string // why it failed

	reason protocol.Reason // of a rejected call
}

func (f *Error) Error() string { return f.Message }

// Is reports whether target is the reason for which a host rejected the call.
func (f *Error) Is(target error) bool { return target == f.reason }

// ChildExit is the exit code of another program, which a command returns as its own without a message.
type ChildExit int

func (c ChildExit) Error() string { return fmt.Sprint("exit status ", int(c)) }

// HasKind reports whether err is an Error of the given kind.
func HasKind(err error, kind string) bool {
	f, ok := errors.AsType[*Error](err)
	return ok && f.Kind == kind
}

// Usagef returns an error about the command line.
func Usagef(format string, args ...any) error {
	return &Error{Exit: ExitUsage, Kind: "USAGE", Message: fmt.Sprintf(format, args...)}
}

// Configf returns an error about a file or an environment variable.
func Configf(format string, args ...any) error {
	return &Error{Exit: ExitConfig, Kind: "CONFIG", Message: fmt.Sprintf(format, args...)}
}

// Failf returns the error of a failed operation.
func Failf(kind, format string, args ...any) error {
	return &Error{Exit: ExitFailed, Kind: kind, Message: fmt.Sprintf(format, args...)}
}

// FailAfterResultf is Failf for a command that has printed its result. With --json, no error
// object follows that result.
func (a *App) FailAfterResultf(kind, format string, args ...any) error {
	if a.JSON {
		kind = KindReported
	}
	return Failf(kind, format, args...)
}

// RPCError converts a gRPC error to an Error. An invalid request is a usage error; anything
// else is a failed operation.
func (c *Conn) RPCError(operation string, err error) error {
	if c.Ctx.Err() != nil {
		return c.Ctx.Err()
	}
	st, cause := status.Convert(err), protocol.ReasonOf(err)
	msg := operation + ": " + withFlagHint(st.Message())
	if cause == protocol.CutsOffCallers {
		return &Error{Exit: ExitRefused, Kind: "REFUSED", Message: msg, reason: cause}
	}
	switch st.Code() {
	case codes.InvalidArgument:
		return &Error{Exit: ExitUsage, Kind: "INVALID_ARGUMENT", Message: msg, reason: cause}
	case codes.DeadlineExceeded:
		return Failf("DEADLINE_EXCEEDED", "%s: request to %s timed out; check the host or increase --timeout", operation, c.Target)
	case codes.Unavailable:
		if why := c.unreachableAdvice(); why != "" {
			return Failf("AWAY", "%s: %s", operation, why)
		}
		if cause == protocol.StoreFull {
			return Failf("UNAVAILABLE", "%s; free or add space (see dona store info), then try again", msg)
		}
		if cause == protocol.Plugin {
			return Failf("UNAVAILABLE", "%s; try again when the plugin is running", msg)
		}
		return &Error{Exit: ExitFailed, Kind: "UNAVAILABLE", Message: msg + "; try again when the host is ready", reason: cause}
	case codes.Internal:
		if strings.Contains(msg, "without sending trailers") {
			msg += "; a change may have been applied even so. " + reverseProxyAdvice
		}
	case codes.Unimplemented:
		return Failf("UNIMPLEMENTED", "%s: the host at %s does not support this operation; check that this is its gRPC port and that it is not older than this CLI", operation, c.Target)
	}
	return &Error{Exit: ExitFailed, Kind: CodeName(st.Code()), Message: msg, reason: cause}
}

// CodeName formats FailedPrecondition as FAILED_PRECONDITION.
func CodeName(c codes.Code) string {
	var b strings.Builder
	for i, r := range c.String() {
		if i > 0 && r >= 'A' && r <= 'Z' {
			b.WriteByte('_')
		}
		b.WriteRune(r)
	}
	return strings.ToUpper(b.String())
}

// OutputError converts the error of a write to stdout. It returns nil for nil.
func OutputError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EPIPE):
		return Failf(kindPipe, "the output pipe is closed")
	}
	return Failf("OUTPUT", "cannot write output: %v", err)
}

// Finish reports how the command ended, flushes the output and returns the exit code. args is
// the command line.
func (a *App) Finish(ctx context.Context, err error, args []string) int {
	defer a.CloseQueues()
	if err = cmp.Or(err, OutputError(a.writeErr)); err == nil {
		return ExitOK
	}
	if code, ok := errors.AsType[ChildExit](err); ok {
		return int(code)
	}
	if ctx.Err() != nil {
		err = &Error{Exit: ExitInterrupted, Kind: "INTERRUPTED", Message: "interrupted"}
	}
	var f *Error
	if !errors.As(err, &f) {
		f = &Error{Exit: ExitUsage, Kind: "USAGE", Message: err.Error()}
	}
	if f.Exit == ExitFailed && f.Kind == kindPipe {
		return f.Exit // the reader has exited, as after "dona ... | head"
	}
	if a.JSON || wantsJSON(args) {
		if !(f.Exit == ExitInterrupted && a.wrote) && f.Kind != KindReported {
			a.writeError(f)
		}
	}
	fmt.Fprintf(a.Stderr, "dona: %s\n", render.Clean(f.Message))
	return f.Exit
}

// wantsJSON looks for --json in a command line whose parsing may have stopped early.
func wantsJSON(args []string) bool {
	for _, arg := range args {
		switch arg {
		case "--":
			return false
		case "--json", "--json=true":
			return true
		}
	}
	return false
}

// flagOfField maps request fields to the flags that set them. An index is "[]". init adds the
// rollout settings.
var flagOfField = map[string]string{
	"canary_variant":                   "canary",
	"stable_variant":                   "stable",
	"steps[]":                          "steps",
	"schedule[].basis_points":          "steps",
	"schedule[].seconds":               "steps",
	"hold_new_variants":                "hold-new-variants",
	"analysis[].min_value":             "min",
	"analysis[].max_value":             "max",
	"analysis[].timeout_ms":            "query-timeout",
	"analysis[].initial_delay_seconds": "initial-delay",
	"analysis[].failure_limit":         "failure-limit",
	"analysis[].when":                  "when",
	"analysis[].advisory":              "advisory",
	"analysis[].query":                 "query",
	"networks":                         "network",
	"networks[]":                       "network",
	"routes[].name":                    "route",
	"routes[].method":                  "route",
	"routes[].path_prefix":             "route",
	"analysis[].skip_steps":            "skip-steps",

	"analysis[].after_promotion_seconds": "after-promotion",
}

func init() {
	for _, s := range limits.RolloutSettings(&donav1.StartRolloutRequest{}) {
		if _, list := s.Value.(*[]string); list {
			flagOfField[s.Field+"[]"] = s.Flag
		} else if s.Field != "" {
			flagOfField[s.Field] = s.Flag
		}
	}
}

var fieldIndex = regexp.MustCompile(`\[\d+\]`)

// withFlagHint adds the flag to a host error that starts with a request field.
func withFlagHint(message string) string {
	field, _, _ := strings.Cut(strings.TrimPrefix(message, "canary."), " ")
	if flag := flagOfField[fieldIndex.ReplaceAllString(field, "[]")]; flag != "" {
		return message + " (see --" + flag + ")"
	}
	return message
}
