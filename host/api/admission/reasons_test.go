package admission

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
)

type failingStore struct {
	store.Store
	err error
}

func (s failingStore) Update(context.Context, store.Durability, func(store.Tx) error) error {
	return s.err
}

func TestErrorsHaveAReason(t *testing.T) {
	audited := func(err error) error {
		return audit.Guard(failingStore{err: err}).Update(t.Context(), store.Hard, nil)
	}
	unconfirmed := errors.Join(store.ErrUnknown, store.ErrUnavailable)
	for want, errs := range map[protocol.Reason][]error{
		protocol.StaleCertificate: {ErrExpired, errUntrusted},
		protocol.StoreUnavailable: {errWaitingForStore, ErrStoreDown, store.ErrUnavailable, audited(store.ErrUnavailable)},
		protocol.StoreFull:        {store.ErrFull, audited(store.ErrFull)},
		protocol.StoreUnusable:    {audited(store.ErrForeign), audited(store.ErrReadOnly)},
		"audit":                   {audited(unconfirmed), audited(context.DeadlineExceeded)},
		"store":                   {errHeld},
		protocol.Revoked:          {ErrRevoked},
		"":                        {unconfirmed},
	} {
		for _, err := range errs {
			sent := status.Convert(rpcstatus.FromError(hclog.NewNullLogger(), "method", err))
			reworded := sent.Proto()
			reworded.Message = "other words"
			if got := protocol.ReasonOf(fmt.Errorf("wrapped: %w", status.ErrorProto(reworded))); got != want {
				t.Errorf("the details of %q give %q, want %q", sent.Message(), got, want)
			}
		}
	}
}
