package ingressrule

import (
	"net/http"
	"strings"
)

// IsGRPC reports whether an inbound request is a gRPC call. gRPC-Web is plain HTTP.
func IsGRPC(r *http.Request) bool {
	if r.ProtoMajor != 2 || r.Method != http.MethodPost {
		return false
	}
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}
