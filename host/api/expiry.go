package api

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// retryOnExpiry reports an expired connection to workers and checkers as UNAVAILABLE.
// Every connection outlives the certificate it was opened with, and these clients stop
// for good on UNAUTHENTICATED instead of reconnecting with the renewed one.
func retryOnExpiry(method string, err error) error {
	if !errors.Is(err, errExpired) {
		return err
	}
	switch service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/"); service {
	case controlplanev1.WorkerControlPlane_ServiceDesc.ServiceName, controlplanev1.CheckerControlPlane_ServiceDesc.ServiceName:
		return status.Error(codes.Unavailable, status.Convert(errExpired).Message())
	}
	return err
}

func unaryRetryOnExpiry(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	resp, err := next(ctx, req)
	return resp, retryOnExpiry(info.FullMethod, err)
}

func streamRetryOnExpiry(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return retryOnExpiry(info.FullMethod, next(srv, ss))
}
