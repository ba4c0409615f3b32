package plugin_test

import (
	"net"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/sdk/plugin"
)

func TestCheckError(t *testing.T) {
	for cause, want := range map[error]string{
		syscall.EHOSTUNREACH: "RESULT_FAILURE", syscall.ECONNRESET: "RESULT_FAILURE", &net.DNSError{IsNotFound: true}: "RESULT_FAILURE",
		syscall.EMFILE: "RESULT_INCONCLUSIVE", &net.DNSError{IsTimeout: true}: "RESULT_INCONCLUSIVE",
	} {
		if got := plugin.CheckError(t.Context(), &net.OpError{Op: "dial", Err: cause}); got.Result.String() != want {
			t.Errorf("%v: got %v, want %s", cause, got, want)
		}
	}
}
