package donagrpc_test

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

func TestCallWithoutDescriptorsIsUnroutable(t *testing.T) {
	for _, wait := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := donatest.NewNetwork(t, donatest.Canary(2))
			api := connect(t, n.Client, donagrpc.Config{}, grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
				return nil, &net.OpError{Op: "dial", Err: os.NewSyscallError("socket", syscall.EMFILE)}
			}))
			for range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				if _, err := api.UnaryCall(ctx, &grpc_testing.SimpleRequest{}, grpc.WaitForReady(wait)); err == nil {
					t.Error("the call succeeded")
				}
				cancel()
			}
			n.Expect("v2", "")
			if got := n.Unroutable(); got != 3 {
				t.Errorf("wait for ready = %v: %d of 3 calls were reported as unroutable", wait, got)
			}
		})
	}
}
