package sidecar

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/tunnel"
)

const (
	maxCalls = 100

	// StreamGrace is how long a stream stays open after its variant is withdrawn, as in dona proxy.
	StreamGrace = 30 * time.Second
)

// CallOptions are a command line's settings for the local ports.
type CallOptions struct {
	Texts           []string
	DeadPeerTimeout time.Duration

	Calls []Call // set by Parse
}

// Parse validates the options. source is the flag or command that Texts follow. Without a command to
// run, there is no environment in which to pass an address.
func (o *CallOptions) Parse(source string, hasCommand bool) error {
	if o.DeadPeerTimeout < tunnel.MinDeadPeerTimeout || o.DeadPeerTimeout > tunnel.MaxDeadPeerTimeout {
		return fmt.Errorf("--dead-peer-timeout must be between %s and %s, got %s", tunnel.MinDeadPeerTimeout, tunnel.MaxDeadPeerTimeout, o.DeadPeerTimeout)
	}
	if len(o.Texts) > maxCalls {
		return fmt.Errorf("%s names %d services; the limit is %d", source, len(o.Texts), maxCalls)
	}
	for _, text := range o.Texts {
		call, err := ParseCall(text)
		switch {
		case err != nil:
			return fmt.Errorf("%s %w", source, err)
		case slices.ContainsFunc(o.Calls, func(other Call) bool { return other.Service == call.Service }):
			return fmt.Errorf("%s names %s twice", source, call.Service)
		case call.Address == "" && !hasCommand:
			return fmt.Errorf("without a command, %s requires a port, such as %[1]s %s=8001; a command must follow --", source, text)
		}
		o.Calls = append(o.Calls, call)
	}
	return nil
}
