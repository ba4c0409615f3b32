package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

type logLister interface {
	LogNames(ctx context.Context) ([]string, error)
}

// LogNames lists the logs of s in sorted order. s must be a store as it was opened
// or as Prioritized returns it; other wrappers give errors.ErrUnsupported.
func LogNames(ctx context.Context, s Store) ([]string, error) {
	switch s := s.(type) {
	case prioritized:
		return LogNames(ctx, s.Store)
	case logLister:
		names, err := s.LogNames(ctx)
		slices.Sort(names)
		return names, err
	}
	return nil, fmt.Errorf("store: list the logs of %T: %w", s, errors.ErrUnsupported)
}
