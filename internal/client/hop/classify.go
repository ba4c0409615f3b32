package hop

import (
	"cmp"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/client/inflight"
)

// Classify implements dona.Classify, which documents it.
func Classify(resp *http.Response) (status int, failure bool) {
	if !hasGRPCStatus(resp) {
		return resp.StatusCode, resp.StatusCode >= http.StatusInternalServerError
	}
	code, err := strconv.ParseUint(cmp.Or(resp.Header.Get("Grpc-Status"), resp.Trailer.Get("Grpc-Status")), 10, 31)
	if err != nil {
		code = uint64(codes.Unknown)
	}
	return int(code), inflight.GRPCStatus(codes.Code(code)).Failure
}
